import { expect, test } from 'vitest'
import { openFleet } from '../../../test/support/controller.test-kit.ts'
import { connect } from '../../client/index.ts'
import { conditionsPrefix, ranPrefix } from './agent-recorded-state.ts'
import { followCrashLoop } from './crash-loops.ts'
import type { WatchedEntries } from './watched-entry-cache.ts'

test('[DR7] the question about a crash loop is withdrawn only after the agent has run for ten minutes', async () => {
  await using fleet = await openFleet()
  await using client = await connect({ node: fleet.url })
  const space = client.space('cloud')
  const records = new Map<string, unknown>([['want/runtime-a/ada', { command: ['false'] }]])
  const entries = { read: (key: string) => records.get(key), changedAtMs: (_key) => 0 } as WatchedEntries
  const options = { space, entries, kind: 'runtime-a', owner: undefined }
  await space.tasks.add('start/ada', { input: null, notBefore: Date.now() + 3_600_000 })
  const restart = { task: 'start/ada', failure: '1', reason: 'it keeps exiting', atMs: Date.now() }
  records.set(`${ranPrefix}ada`, (await followCrashLoop(options, 'ada', restart))[0]?.[2])
  const stateAfter = async (minutes: number): Promise<unknown> => {
    const Running = { is: 'yes', reason: 'running', says: '', since: Date.now() - minutes * 60_000 }
    records.set(`${conditionsPrefix}ada`, { Running })
    await followCrashLoop(options, 'ada', undefined)
    return (await space.tasks.get('skein:crash-loop/ada/1'))?.state
  }
  expect([await stateAfter(9), await stateAfter(10)]).toEqual(['escalated', 'cancelled'])
})
