/** The escalations of the usability test: each carries enough information to be decided correctly. */
import { expect, test } from 'vitest'
import type { TaskView } from '../../../src/tasks/task-view.ts'
import { requesterOf } from '../../support/service/http/server.test-kit.ts'
import { openTenQuestions, rightAnswers } from './ten-questions.ts'

test('ten escalations from real faults each offer the correct decision, and recommend it where a lookup is conclusive', async () => {
  await using stage = await openTenQuestions()
  const ask = requesterOf(stage.url.replace(/\/$/, ''))
  const { tasks } = stage.node.space('cloud').as({ agent: 'reader' })
  const escalated = (await tasks.list({ state: 'escalated' })).tasks
  expect(escalated.map(({ id }) => id)).toHaveLength(10)
  expect((await stage.graded()).answered).toBe(0)
  const recommended: string[] = []
  for (const { id } of escalated) {
    const [, right = /^$/] = Object.entries(rightAnswers).find(([name]) => id.startsWith(name)) ?? []
    const { body } = await ask('POST', '/v1/tasks/cloud/verify', { body: { task: id } })
    const { choices = [] } = (body as unknown as TaskView).escalation ?? {}
    const [best] = choices
    if (best?.isRecommended === true && right.test(best.choice)) recommended.push(id)
    const choice = choices.length === 0 ? '0' : choices.find((option) => right.test(option.choice))?.choice
    expect(choice, id).toMatch(right)
    await tasks.decide(id, choice ?? '')
  }
  expect(recommended.sort()).toEqual(['mail/ada@example.com', 'refund/o-4417', 'subscribe/acme', 'subscribe/globex'])
  await expect.poll(() => stage.graded()).toMatchObject({ answered: 10, wrong: [] })
})
