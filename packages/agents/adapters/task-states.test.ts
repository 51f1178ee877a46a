import type { Fields } from '../../../src/base/encoding/value.ts'
import { expect, test } from 'vitest'
import { openNode } from '../../../src/open/open.ts'
import { createWorker } from '../../worker/worker.ts'
import { taskStates } from './task-states.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

test('a ticket follows its task from escalation to completion', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('support')
  await space.tasks.add('reply/t-1', { input: null, ask: { question: 'May it be repaid?', options: ['yes', 'no'] } })
  const ticket: ObservedResource = { id: '#1', desiredId: 't-1', fields: { label: 'running' } }
  const tickets = new Map([['t-1', ticket]])
  const worker = createWorker(space)
  const reconciler = worker.reconciler('ticket', {
    adapters: {
      tasks: taskStates({ tasks: space.tasks, name: 'reply' }),
      desk: {
        list: async function* () {
          yield* tickets.values()
        },
        update: async (found: ObservedResource, fields: Fields) =>
          void tickets.set('t-1', { ...found, fields: { ...found.fields, ...fields } }),
        visibilityDelayMs: 0,
      },
    },
    authority: { exists: 'tasks', label: 'tasks' },
    repair: ['missing', 'different', 'unlinked'],
    graceMs: 0,
    everyMs: 100,
  })
  expect((await reconciler.plan('t-1')).resourceCount).toBe(1)
  const stop = new AbortController()
  const working = worker.work({ concurrency: 2, signal: stop.signal })
  const label = (): unknown => tickets.get('t-1')?.fields['label']
  await expect.poll(label).toBe('escalated')
  await space.tasks.decide('reply/t-1', 'yes')
  await expect.poll(label).toBe('complete')
  stop.abort()
  await working
})
