/** The questions that a reader is tested with: each says enough to be answered. */
import { expect, test } from 'vitest'
import type { TaskView } from '../../../src/tasks/view.ts'
import { askerOf } from '../../support/service/http/server.test-kit.ts'
import { openTenQuestions, rightAnswers } from './ten-questions.ts'

test('ten questions from real faults: what is there now, the right answer with its consequence, and the mark', async () => {
  await using stage = await openTenQuestions()
  const ask = askerOf(stage.url.replace(/\/$/, ''))
  const { tasks } = stage.node.space('cloud').as({ agent: 'reader' })
  const asking = (await tasks.list({ state: 'asking' })).tasks
  expect(asking.map(({ id }) => id)).toHaveLength(10)
  expect((await stage.graded()).answered).toBe(0)
  const recommended: string[] = []
  for (const { id } of asking) {
    const [, right = /^$/] = Object.entries(rightAnswers).find(([name]) => id.startsWith(name)) ?? []
    const { body } = await ask('POST', '/v1/tasks/cloud/look', { body: { task: id } })
    const { answers = [] } = (body as unknown as TaskView).question ?? {}
    const [best] = answers
    if (best?.isRecommended === true && right.test(best.answer)) recommended.push(id)
    const answer = answers.length === 0 ? '0' : answers.find((one) => right.test(one.answer))?.answer
    expect(answer, id).toMatch(right)
    await tasks.answer(id, answer ?? '')
  }
  expect(recommended.sort()).toEqual(['mail/ada@example.com', 'refund/o-4417', 'subscribe/acme', 'subscribe/globex'])
  await expect.poll(() => stage.graded()).toMatchObject({ answered: 10, wrong: [] })
})
