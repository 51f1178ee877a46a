import { expect, onTestFinished, test } from 'vitest'
import { openNode } from '../../open/open.ts'

test('[TA18] deciding an escalated task is equivalent to resolving its conflict', async () => {
  const node = await openNode({ memory: true, agent: 'ann' })
  onTestFinished(() => node.close())
  const space = node.space('fleet')
  const { tasks } = space
  const fail = async (): Promise<string> => {
    const taken = await tasks.next(['refund'], { waitMs: 20_000 })
    await tasks.finish('refund/9', taken?.attempt ?? '', { error: 'no access' })
    return (await tasks.get('refund/9'))?.escalation?.conflict ?? ''
  }
  await tasks.add('refund/9', { input: 9, attempts: 1 })
  const first = await fail()
  expect(node.conflicts.get(first)).toMatchObject({ state: 'open', rule: 'question', task: { id: 'refund/9' } })
  await space.as({ agent: 'eve' }).tasks.decide('refund/9', 'retry', 'the token is renewed')
  expect(node.conflicts.get(first)).toMatchObject({
    stage: 'resolved',
    decisions: [{ agent: 'eve', reason: 'the token is renewed', choice: { kind: 'write', value: 'retry' } }],
  })
  await expect(tasks.decide('refund/9', 'retry')).rejects.toMatchObject({ code: 'conflict_closed' })

  const second = await fail()
  const { revision = '' } = node.conflicts.get(second) ?? {}
  const call = { revision, choice: { kind: 'write', value: 'drop' } } as const
  await node.conflicts.resolve(second, { ...call, agent: 'eve', reason: 'too late' }).durable
  expect(await tasks.get('refund/9')).toMatchObject({ state: 'cancelled', summary: 'eve cancelled it: too late.' })
  expect(() => node.conflicts.resolve(second, call)).toThrow('is closed')
  await expect(tasks.decide('refund/9', 'drop')).rejects.toMatchObject({ code: 'conflict_closed' })
  expect(await Array.fromAsync(node.conflicts.list())).toEqual([])
})

test('an answer to a question that was withdrawn is told who cancelled it, and why', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('fleet')
  await space.tasks.add('choice/1', { input: 1, ask: { question: 'Repair it?', options: ['repair', 'leave'] } })
  await space.as({ agent: 'eve' }).tasks.decide('choice/1', 'drop', 'the difference has gone')
  await expect(space.tasks.decide('choice/1', 'repair')).rejects.toMatchObject({
    code: 'conflict_closed',
    message: 'eve has already cancelled choice/1: the difference has gone',
  })
})
