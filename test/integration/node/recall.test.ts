/**
 * Whether the memory finds the answers to fifty questions. The vectors are those of a real model:
 * `UPDATE_VECTORS=1 npm run bench -- recall --only 'own questions'` writes them anew when questions change.
 */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { facts, withSharedMeaning, withSharedWords, type Fact } from '../../../bench/integrations/recall/questions.ts'
import { entryOf, toIndexedMemory, keyOfText, memoryRecord } from '../../../packages/memory/layout.ts'
import { MemoryIndex } from '../../../packages/memory/memory-index.ts'
import { meanDirection } from '../../../packages/memory/vectors.ts'

const vectors = JSON.parse(
  readFileSync(new URL('../../../bench/integrations/recall/vectors.json', import.meta.url), 'utf8'),
) as Readonly<Record<string, string>>

function vectorOf(text: string): Int8Array {
  const vector = vectors[text]
  if (vector === undefined) throw new Error(`there is no vector for "${text}": see the first lines of this test`)
  return new Int8Array(Buffer.from(vector, 'base64'))
}

const idOf = ({ about, text }: Fact): string => entryOf(about, keyOfText(text))

const index = new MemoryIndex()
for (const [at, { about, text }] of facts.entries()) {
  const one = toIndexedMemory(
    entryOf(about, keyOfText(text)),
    memoryRecord({ about, key: keyOfText(text), value: { text } }),
  )
  // Most memories of a space have one writer, and the others must not lose their place, or take that of an answer.
  index.change({ ...one, by: at % 5 === 0 ? 'bob' : 'ada' })
  if ('meaning' in one) index.setVector(one.key, vectorOf(one.meaning))
}

/** The questions whose answer is not among the first memories. */
function missed(asked: readonly Fact[], limit: number, byMeaning: boolean): string[] {
  return asked.flatMap((fact) => {
    const question = fact.question ?? ''
    const vector = (): Int8Array => meanDirection([question, index.withoutNames(question)].map(vectorOf))
    const found = index.search(question, { limit, ...(byMeaning && { vector: vector() }) })
    return found.some(({ key }) => key === idOf(fact)) ? [] : [question]
  })
}

test('words find the answers that share some with the question first', () => {
  expect(missed(withSharedWords, 1, false).length).toBeLessThanOrEqual(1)
})

test('words and vectors together find nearly all answers', () => {
  expect(missed(withSharedWords, 3, true).length).toBeLessThanOrEqual(1)
  expect(missed(withSharedMeaning, 10, true).length).toBeLessThanOrEqual(1)
  // Words alone would not.
  expect(missed(withSharedMeaning, 10, false).length).toBeGreaterThan(10)
})
