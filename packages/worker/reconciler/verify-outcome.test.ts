/** Escalations that can be decided quickly: the current state, the risk, and the recommended choice first. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { createWorker, type ObservedResource, type ResourceAdapter } from '../index.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { bearerOf, writeTokenFile } from '../../../test/support/service/token-file.test-kit.ts'
import type { TaskView } from '../../../src/tasks/task-view.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'

test('[QU1] an escalation for an unknown outcome has a high duplicate risk in every API', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'operator' }))
  const worker = createWorker(it.node.space('cloud'))
  const run = async (): Promise<string> => Promise.reject(new Error('timeout'))
  const pay = worker.task('pay', { key: (order: string) => order, run, once: { receipt: (id) => id } })
  await expect(pay('o-1')).rejects.toMatchObject({ code: 'task_escalated' })
  const [conflict] = await Array.fromAsync(it.node.conflicts.list())
  expect(conflict).toMatchObject({ duplicateRisk: 'high', advice: 'Check the provider, then decide.' })
  const { body } = await it.request('GET', '/v1/tasks/cloud/pay%2Fo-1')
  expect((body as unknown as TaskView).escalation).toMatchObject({
    duplicateRisk: 'high',
    choices: [{ choice: 'done', takesReceipt: true }, { choice: 'repeat', isExternal: true }, { choice: 'drop' }],
  })
})

test('[QU2] verifying queries the provider, and recommends the matching choice', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'operator' }))
  const worker = createWorker(it.node.space('cloud'))
  const book = new Map<string, string>()
  const keys = new Map<string, string>()
  let isDown = true
  const mail = worker.task('mail', {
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
      visibilityDelayMs: 0,
    },
  })
  const observation = async (to: string): Promise<TaskView['escalation']> => {
    const { body } = await it.request('POST', '/v1/tasks/cloud/verify', { body: { task: `mail/${to}` } })
    return (body as unknown as TaskView).escalation
  }
  for (const to of ['ada', 'bob', 'cyd']) await expect(mail(to)).rejects.toMatchObject({ code: 'task_escalated' })
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  expect((await observation('cyd'))?.observation).toMatchObject({ summary: 'Querying the provider failed: 503' })
  isDown = false
  book.set('ada', 'm-1')
  expect(await observation('ada')).toMatchObject({
    observation: { summary: 'The provider has it: m-1.', receipt: 'm-1' },
    choices: [{ choice: 'done m-1', isRecommended: true }, { choice: 'repeat' }, { choice: 'drop' }],
  })
  expect(await observation('bob')).toMatchObject({
    observation: { summary: 'The provider does not have it.' },
    choices: [{ choice: 'repeat', isRecommended: true }, { choice: 'done' }, { choice: 'drop' }],
  })
  stop.abort()
  await working
})

test('[QU2] verifying an escalation about a resource shows its observed state, with a link', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'operator' }))
  const worker = createWorker(it.node.space('cloud'))
  const resources: ObservedResource[] = [{ id: 'vm-9', fields: { size: 'large' }, link: 'https://cloud.example/vm-9' }]
  const cloud: ResourceAdapter = {
    list: async function* () {
      yield* resources
    },
  }
  worker.reconciler('machine', { adapters: { cloud }, repair: ['unowned'], graceMs: 0, everyMs: 200 })
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  const escalated = async (): Promise<readonly TaskView[]> =>
    (await it.node.space('cloud').tasks.list({ state: 'escalated' })).tasks
  await expect.poll(escalated).toHaveLength(1)
  const [task] = (await escalated()).map(({ id }) => id)
  const { body } = await it.request('POST', '/v1/tasks/cloud/verify', { body: { task } })
  expect((body as unknown as TaskView).escalation).toMatchObject({
    observation: {
      state: { cloud: [{ id: 'vm-9', size: 'large', link: 'https://cloud.example/vm-9' }], wanted: null },
    },
  })
  stop.abort()
  await working
})

test('[W10] a caller whose grants change while the provider is queried does not get the answer', async () => {
  await using file = await writeTokenFile({ ada: ['read,approve:cloud'] })
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: file.tokens })
  const space = it.node.space('cloud')
  const run = async (): Promise<string> => Promise.reject(new Error('timeout'))
  const once = { receipt: (id: string) => id, find: async () => undefined, visibilityDelayMs: 0 }
  const mail = createWorker(space).task('mail', { key: (to: string) => to, attempts: 1, run, once })
  await expect(mail('bob')).rejects.toMatchObject({ code: 'task_escalated' })
  const response = it.request('POST', '/v1/tasks/cloud/verify', {
    headers: bearerOf('ada'),
    body: { task: 'mail/bob' },
  })
  const { id = '', attempt = '' } = (await space.tasks.next(['mail:find'], { waitMs: 5000 })) ?? {}

  file.grant({ ada: ['read:other'] })
  await sleep(1000)
  await space.tasks.finish(id, attempt, { result: { at: Date.now(), receipt: 'secret' } })
  expect((await response).body).toMatchObject({ code: 'aborted' })
})
