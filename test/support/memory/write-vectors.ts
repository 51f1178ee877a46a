/**
 * Writes vectors.json: the embeddings of the facts and questions, so that the recall test needs no model. It needs
 * `@huggingface/transformers`, installed as in docs/guide/memory.md.
 */
import { writeFileSync } from 'node:fs'
import { MemoryIndex } from '../../../packages/memory/memory-index.ts'
import { Embeddings } from '../../../packages/memory/node/embeddings.ts'
import { entryOf, keyOfText, memoryRecord, toIndexedMemory } from '../../../packages/memory/storage-layout.ts'
import { facts } from './questions.ts'

const index = new MemoryIndex()
const texts = new Set<string>()
for (const { about, text } of facts) {
  const key = keyOfText(text)
  const memory = toIndexedMemory(entryOf(about, key), memoryRecord({ about, key, value: { text } }))
  index.change({ ...memory, by: 'ada' })
  if ('meaning' in memory) texts.add(memory.meaning)
}
for (const { question } of facts) if (question !== undefined) texts.add(question).add(index.withoutNames(question))

const embeddings = new Embeddings({ model: 'Xenova/all-MiniLM-L6-v2' }, Date.now)
embeddings.local?.start()
const vectors = await embeddings.vectors([...texts], 'fact', new AbortController().signal)
embeddings.local?.close()
const encoded = vectors.map(({ buffer }) => Buffer.from(buffer).toString('base64'))
const byText = Object.fromEntries([...texts].map((text, at) => [text, encoded[at]]))
writeFileSync(new URL('vectors.json', import.meta.url), `${JSON.stringify(byText, undefined, 2)}\n`)
