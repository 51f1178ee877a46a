/**
 * Writes vectors.json: the embeddings of the facts and questions, so that the recall test needs no model. Run it from a
 * directory in which `@huggingface/transformers` is installed.
 */
import { writeFileSync } from 'node:fs'
import { quantize } from '../../../packages/memory/embedding-search.ts'
import { MemoryIndex } from '../../../packages/memory/memory-index.ts'
import { LocalModel } from '../../../packages/memory/node/local-model.ts'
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

const model = new LocalModel('Xenova/all-MiniLM-L6-v2')
const vectors = await model.embed([...texts])
model.close()
const encoded = vectors.map((vector) => Buffer.from(quantize(Float32Array.from(vector)).buffer).toString('base64'))
const byText = Object.fromEntries([...texts].map((text, at) => [text, encoded[at]]))
writeFileSync(new URL('vectors.json', import.meta.url), `${JSON.stringify(byText, undefined, 2)}\n`)
