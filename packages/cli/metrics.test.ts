// @module-tag nightly
/** After a small fleet has worked, every metric of the table has a value: none is promised that nobody fills. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { loadMetricTable, metricPrefix } from './telemetry/metrics.ts'
import type { Daemon } from '../../test/support/cli/cli.test-kit.ts'
import { requestText, workingFleet } from '../../test/support/cli/fleet.test-kit.ts'
import { features } from '../../src/open/features.ts'

const metricTable = await loadMetricTable(features())

/** What a scrape of it answers, by the name of the series without its labels. */
async function scraped(node: Daemon): Promise<ReadonlyMap<string, number>> {
  const values = new Map<string, number>()
  for (const [, name = '', value] of (await requestText(node, '/metrics')).matchAll(/^(\w+)(?:\{.*\})? (\S+)$/gm)) {
    values.set(name, Math.max(Number(value), values.get(name) ?? 0))
  }
  return values
}

/** Their series exist only while an agent fails, and with an arbiter. */
const ofOthers: readonly string[] = ['task_breakers', 'arbiter_up', 'exclusive_tasks_waiting']

function unfilled(values: ReadonlyMap<string, number>): string[] {
  return Object.entries(metricTable)
    .filter(([name, { kind }]) => {
      const value = values.get(`${metricPrefix}${name}${kind === 'histogram' ? '_count' : ''}`)
      return value === undefined || (kind === 'histogram' && value === 0)
    })
    .map(([name]) => name)
    .filter((name) => !ofOthers.includes(name))
}

test('a fleet that works fills every metric', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-metrics-'))
  try {
    await using fleet = await workingFleet(dir)
    const { one, two } = fleet
    const watching = await fetch(`${one.ready.http}/v1/watch?space=tasks`)
    // A document client connects, and is disconnected for a malformed message.
    const editor = new WebSocket(`${one.ready.http.replace('http', 'ws')}/v1/yjs/tasks/notes`)
    editor.addEventListener('open', () => editor.send(Uint8Array.of(0, 2, 200)))
    let values: ReadonlyMap<string, number> = new Map()
    const missing = async (): Promise<string[]> => {
      await fleet.work()
      values = await scraped(one)
      return unfilled(values)
    }
    await expect.poll(missing, { timeout: 90_000 }).toEqual([])
    const at = (name: string): number => values.get(metricPrefix + name) ?? 0
    expect(at('watchers')).toBe(1)
    expect(at('links')).toBe(1)
    expect(at('last_backup_timestamp_seconds')).toBeGreaterThan(Date.now() / 1000 - 600)
    expect(at('certificate_expiry_timestamp_seconds')).toBeGreaterThan(Date.now() / 1000)
    expect(at('store_bytes')).toBeGreaterThan(1000)
    expect(at('deltas_total')).toBeGreaterThan(0)
    expect(at('integrity_events_total')).toBe(0)
    expect(Math.abs(at('clock_skew_seconds'))).toBeLessThan(60)
    await watching.body?.cancel()
    // A host that dies is no peer that sends rubbish.
    await two.stop('SIGKILL')
    while ((await scraped(one)).get('skein_links') !== 0) await new Promise((resolve) => setTimeout(resolve, 20))
    expect((await scraped(one)).get('skein_peer_faults_total')).toBe(0)
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
})
