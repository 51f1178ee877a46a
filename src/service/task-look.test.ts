/** Questions that can be answered in seconds: what is there now, the risk, and the recommended answer first. */
import { expect, test } from 'vitest'
import { openWorld, type Found, type System } from '../../packages/world/index.ts'
import { served } from '../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../node/open/open.ts'
import type { TaskView } from '../tasks/view.ts'

test('[QU1] a question about an unknown outcome has a high risk, on all ways to it (Q-04)', async () => {
  await using it = await served(await openNode({ memory: true, agent: 'operator' }))
  const world = openWorld(it.node.space('cloud'))
  const run = async (): Promise<string> => Promise.reject(new Error('timeout'))
  const pay = world.task('pay', { key: (order: string) => order, run, once: { receipt: (id) => id } })
  await expect(pay('o-1')).rejects.toMatchObject({ code: 'task_asks' })
  const [conflict] = await Array.fromAsync(it.node.conflicts.list())
  expect(conflict).toMatchObject({ duplicateRisk: 'high', advice: 'Look for it at the provider, then answer.' })
  const { body } = await it.ask('GET', '/v1/tasks/cloud/pay%2Fo-1')
  expect((body as unknown as TaskView).question).toMatchObject({
    duplicateRisk: 'high',
    answers: [{ answer: 'done', takesReceipt: true }, { answer: 'repeat', acts: true }, { answer: 'drop' }],
  })
})

test('[QU2] the provider is asked for the thing, and the answer that fits comes first (Q-02, Q-05)', async () => {
  await using it = await served(await openNode({ memory: true, agent: 'operator' }))
  const world = openWorld(it.node.space('cloud'))
  const book = new Map<string, string>()
  const keys = new Map<string, string>()
  let isDown = true
  const mail = world.task('mail', {
    key: (to: string) => to,
    attempts: 1,
    run: async (to, { idempotencyKey }): Promise<string> => {
      keys.set(to, idempotencyKey)
      throw new Error('timeout')
    },
    once: {
      receipt: (id) => id,
      find: async (to, { idempotencyKey }) => {
        if (isDown && keys.has(to)) throw new Error('503')
        return keys.get(to) === idempotencyKey ? book.get(to) : undefined
      },
      findAfterMs: 0,
    },
  })
  const look = async (to: string): Promise<TaskView['question']> => {
    const { body } = await it.ask('POST', '/v1/tasks/cloud/look', { body: { task: `mail/${to}` } })
    return (body as unknown as TaskView).question
  }
  for (const to of ['ada', 'bob', 'cyd']) await expect(mail(to)).rejects.toMatchObject({ code: 'task_asks' })
  const stop = new AbortController()
  const working = world.work({ signal: stop.signal })
  expect((await look('cyd'))?.look).toMatchObject({ says: 'The provider could not be asked: 503' })
  isDown = false
  book.set('ada', 'm-1')
  expect(await look('ada')).toMatchObject({
    look: { says: 'The provider has it: m-1.', receipt: 'm-1' },
    answers: [{ answer: 'done m-1', isRecommended: true }, { answer: 'repeat' }, { answer: 'drop' }],
  })
  expect(await look('bob')).toMatchObject({
    look: { says: 'The provider does not have it.' },
    answers: [{ answer: 'repeat', isRecommended: true }, { answer: 'done' }, { answer: 'drop' }],
  })
  stop.abort()
  await working
})

test('[QU2] a question about a thing shows it as its systems do, with a link (Q-02, Q-06)', async () => {
  await using it = await served(await openNode({ memory: true, agent: 'operator' }))
  const world = openWorld(it.node.space('cloud'))
  const things: Found[] = [{ id: 'vm-9', fields: { size: 'large' }, link: 'https://cloud.example/vm-9' }]
  const cloud: System = {
    list: async function* () {
      yield* things
    },
  }
  world.reconciler('machine', { systems: { cloud }, repair: ['unowned'], graceMs: 0, everyMs: 200 })
  const stop = new AbortController()
  const working = world.work({ signal: stop.signal })
  const asking = async (): Promise<readonly TaskView[]> =>
    (await it.node.space('cloud').tasks.list({ state: 'asking' })).tasks
  await expect.poll(asking).toHaveLength(1)
  const [task] = (await asking()).map(({ id }) => id)
  const { body } = await it.ask('POST', '/v1/tasks/cloud/look', { body: { task } })
  expect((body as unknown as TaskView).question).toMatchObject({
    look: { shows: { cloud: [{ id: 'vm-9', size: 'large', link: 'https://cloud.example/vm-9' }], wanted: null } },
  })
  stop.abort()
  await working
})
