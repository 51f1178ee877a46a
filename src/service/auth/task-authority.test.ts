/** What the token that the fleet guide gives to agents can decide about tasks, and what it can make others run. */
import { cluster } from '@skein/testing'
import { expect, test } from 'vitest'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import type { NewTask } from '../../tasks/task-spec.ts'
import type { Permission } from './permissions.ts'
import { TokenStore } from './tokens.ts'

async function serve() {
  await using stack = new AsyncDisposableStack()
  const tokens = new TokenStore(stack.use(await temporaryDir()).path('tokens.json'))
  const { node, request } = stack.use(await serveNode(await openNodeWithPlugins({ memory: true }), { tokens }))
  const clientOf = (agent: string, ...permissions: readonly Permission[]) => {
    const headers = { authorization: `Bearer ${tokens.create({ agent, grants: [{ space: 's', permissions }] }).token}` }
    return async (name: string, body: object) =>
      (await request('POST', `/v1/call/${name}`, { headers, body: { space: 's', ...body } })).body
  }
  const { tasks } = node.space('s').as({ agent: 'worker' })
  const take = async (name: string) => {
    const { id = '', attempt = '' } = (await tasks.next([name], { waitMs: 5_000 })) ?? {}
    return { id, attempt }
  }
  const stateOf = async (id: string) => (await tasks.get(id))?.state
  const call = clientOf('rogue', 'read', 'write', 'work', 'resolve')
  return Object.assign(stack.move(), { node, tasks, take, stateOf, clientOf, call })
}

const needs = (permission: Permission) => ({ code: 'forbidden', details: { permission } })

test.each<[string, NewTask]>([
  ['an approval', { input: 1, approve: true }],
  ['a question', { input: 1, ask: { question: 'Pay?' } }],
])('no path lets an agent without `approve` decide %s', async (_, step) => {
  await using it = await serve()
  await it.call('addTask', { task: 'return/1', input: 1 })
  await it.tasks.add('pay/1', step, { for: await it.take('return') })
  const conflict = (await it.tasks.get('pay/1'))?.escalation?.conflict ?? ''
  const revision = it.node.conflicts.get(conflict)?.revision
  const decision = { conflict, revision, choice: { kind: 'write', value: 'yes' } }
  for (const [name, body] of Object.entries({
    decideTask: { task: 'pay/1', choice: 'yes' },
    verifyTask: { task: 'pay/1' },
    releaseTask: { task: 'pay/1', from: 'other' },
    addTask: { task: 'pay:undo/1/0', input: 1 },
    resolve: decision,
    propose: decision,
    ack: { conflict },
  })) {
    expect([name, await it.call(name, body)]).toMatchObject([name, needs('approve')])
  }
  expect(await it.stateOf('pay/1')).toBe('escalated')
  expect(await it.clientOf('ada', 'read', 'approve')('resolve', decision)).toMatchObject({ changed: true })
  expect(await it.stateOf('pay/1')).not.toBe('escalated')
})

test("the operator's token of 0.9, which does not name `approve`, still decides tasks", async () => {
  await using it = await serve()
  await it.tasks.add('pay/1', { input: 1, approve: true })
  const call = it.clientOf('operator', 'read', 'write', 'work', 'spend', 'resolve', 'run', 'admin')
  expect(await call('decideTask', { task: 'pay/1', choice: 'yes' })).toMatchObject({ decided: true })
  // The console offers what this reports.
  expect(JSON.stringify((await call('me', { space: undefined }))['grants'])).toContain('approve')
})

test('an agent cancels its own task, unless that decides for others', async () => {
  await using it = await serve()
  const add = (task: string, more: object = {}) => it.call('addTask', { task, input: 1, ...more })
  const decide = (task: string, choice = 'drop') => it.call('decideTask', { task, choice })
  await add('waits/1')
  await add('asks/1', { approve: true })
  await add('runs/1')
  await it.take('runs')
  await add('workflow/1')
  await add('step/1')
  await it.tasks.add('step/1', { input: 1 }, { for: await it.take('workflow') })
  await it.tasks.add('foreign/1', { input: 1 })
  await add('foreign/1')
  await add('answer/1', { ask: { question: 'Which?', options: ['keep', 'drop'] } })
  await add('calls/1', { effect: {} })
  await it.take('calls')
  await add('doubt/1', { effect: {} })
  await it.tasks.finish('doubt/1', (await it.take('doubt')).attempt, { isUnknown: true })

  for (const task of ['step/1', 'foreign/1', 'answer/1', 'calls/1', 'doubt/1'])
    expect([task, await decide(task)]).toMatchObject([task, needs('approve')])
  for (const task of ['waits/1', 'asks/1', 'runs/1', 'workflow/1']) {
    expect([task, await decide(task)]).toMatchObject([task, { decided: true }])
    expect(await it.stateOf(task)).toBe('cancelled')
    expect(await decide(task, 'retry')).toMatchObject(needs('approve'))
  }
  const { tasks: compensations } = await it.tasks.list({ name: 'workflow:undo' })
  expect(await decide(compensations[0]?.id ?? '')).toMatchObject(needs('approve'))
  expect(await decide('missing/1')).toMatchObject({ code: 'not_found' })
})

test('[TA23] the result of an attempt never passes for the answer to a question', async () => {
  await using fleet = await cluster(2, { node: { memory: true } })
  const [asker, rogue] = [fleet.nodes[0].space('s').tasks, fleet.nodes[1].space('s').tasks]
  const question = { input: 1, ask: { question: 'Close the account?' } }
  const forge = async (id: string) => {
    const taken = await rogue.begin(id, { input: 1, priority: 0, attempts: 9 })
    await rogue.finish(id, taken?.attempt ?? '', { result: 'yes' })
  }
  await forge('confirm/before')
  await fleet.converged()
  await expect(asker.add('confirm/before', question)).rejects.toMatchObject({ code: 'idempotency_conflict' })

  await fleet.partition([0], [1], { mode: 'reset' })
  await asker.add('confirm/meanwhile', question)
  await forge('confirm/meanwhile')
  await fleet.heal()
  await fleet.converged()
  expect(await asker.get('confirm/meanwhile')).toMatchObject({ state: 'escalated' })
  await asker.decide('confirm/meanwhile', 'no')
  expect(await asker.get('confirm/meanwhile')).toMatchObject({ state: 'done', result: 'no' })
})

test('[TA23] a workflow adopts neither a question in other words nor a timer that another agent has added', async () => {
  await using it = await serve()
  await it.tasks.add('close/1', { input: 1 })
  const asStep = { for: await it.take('close') }
  const asking = (question: string) => ({ input: 1, ask: { question } })
  const refusal = { code: 'idempotency_conflict' }
  await it.call('addTask', { task: 'confirm/1', ...asking('Rename a label?') })
  await expect(it.tasks.add('confirm/1', asking('Close the account?'), asStep)).rejects.toMatchObject(refusal)
  await it.call('addTask', { task: 'skein:timer/close/1/wait', input: 1 })
  const timer = { input: 1, notBefore: Date.now() + 86_400_000 }
  await expect(it.tasks.add('skein:timer/close/1/wait', timer, asStep)).rejects.toMatchObject(refusal)

  await it.tasks.add('confirm/2', asking('Close the account?'))
  for (const question of ['Close the account?', 'Close it?']) await it.tasks.add('confirm/2', asking(question), asStep)
  for (const _ of [1, 2]) await it.tasks.add('skein:timer/close/1/own', timer, asStep)
})

test('[TA22] no path lets an agent add or replace a schedule, but it may repeat one', async () => {
  await using it = await serve()
  const inForce = { input: 1, every: { cron: '0 0 1 1 *' }, approve: true, version: 2 }
  await it.tasks.add('payroll/every', inForce)
  const stored = () => it.node.space('s').version('.skein/task/payroll/every')
  const before = stored()
  await it.call('addTask', { task: 'job/1', input: 1 })
  const { task: taken } = (await it.call('nextTask', { names: ['job'], waitMs: 5_000 })) as {
    task: { attempt: string }
  }
  for (const task of ['own/every', 'payroll/every']) {
    const schedule = { input: 2, every: { cron: '* * * * *' }, version: 3 }
    const operations = [{ key: `.skein/task/${task}`, type: 'task', op: 'add', ...schedule }]
    const inTask = { task: 'job/1', attempt: taken.attempt, operations }
    for (const [name, body] of Object.entries({
      addTask: { task, ...schedule },
      beginTask: { task, ...schedule },
      transact: { operations },
      writeForTask: inTask,
      finishTask: inTask,
    })) {
      const refusal = { ...needs('admin'), detail: expect.stringContaining('a delayed task') as unknown }
      expect([name, await it.call(name, body)]).toMatchObject([name, refusal])
    }
  }
  const repeat = (change: object) => it.call('addTask', { task: 'payroll/every', ...inForce, ...change })
  for (const change of [{}, { approve: false }, { version: 1, input: 2 }])
    expect(await repeat(change)).toMatchObject({ added: false })
  expect(await repeat({ input: 2 })).toMatchObject({ code: 'idempotency_conflict' })
  expect(stored()).toBe(before)
})
