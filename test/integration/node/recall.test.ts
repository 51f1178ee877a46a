/**
 * Recall of the memory search on fifty questions. The embeddings come from a real model; regenerate them when questions
 * change with test/support/memory/write-vectors.ts.
 */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { facts, withSharedMeaning, withSharedWords, type Fact } from '../../support/memory/questions.ts'
import { entryOf, toIndexedMemory, keyOfText, memoryRecord } from '../../../packages/memory/storage-layout.ts'
import { MemoryIndex } from '../../../packages/memory/memory-index.ts'
import { meanDirection } from '../../../packages/memory/embedding-search.ts'

const vectors = JSON.parse(
  readFileSync(new URL('../../support/memory/vectors.json', import.meta.url), 'utf8'),
) as Readonly<Record<string, string>>

function vectorOf(text: string): Int8Array {
  const vector = vectors[text]
  if (vector === undefined) throw new Error(`there is no vector for "${text}": see the first lines of this test`)
  return new Int8Array(Buffer.from(vector, 'base64'))
}

const idOf = ({ about, text }: Fact): string => entryOf(about, keyOfText(text))

const index = new MemoryIndex()
for (const [at, { about, text }] of facts.entries()) {
  const memory = toIndexedMemory(
    entryOf(about, keyOfText(text)),
    memoryRecord({ about, key: keyOfText(text), value: { text } }),
  )
  // Most memories of a space have one writer. Those of other writers must neither be demoted nor displace an answer.
  index.change({ ...memory, by: at % 5 === 0 ? 'bob' : 'ada' })
  if ('meaning' in memory) index.setVector(memory.key, vectorOf(memory.meaning))
}

/** Returns the questions whose answer is not among the top results. */
function missed(questions: readonly Fact[], limit: number, byMeaning: boolean): string[] {
  return questions.flatMap((fact) => {
    const question = fact.question ?? ''
    const vector = (): Int8Array => meanDirection([question, index.withoutNames(question)].map(vectorOf))
    const found = index.search(question, { limit, ...(byMeaning && { vector: vector() }) })
    return found.some(({ key }) => key === idOf(fact)) ? [] : [question]
  })
}

test('keyword search ranks first the answers that share words with the question', () => {
  expect(missed(withSharedWords, 1, false).length).toBeLessThanOrEqual(1)
})

test('hybrid search finds nearly all answers', () => {
  expect(missed(withSharedWords, 3, true).length).toBeLessThanOrEqual(1)
  expect(missed(withSharedMeaning, 10, true).length).toBeLessThanOrEqual(1)
  // Keyword search alone does not.
  expect(missed(withSharedMeaning, 10, false).length).toBeGreaterThan(10)
})
