import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { SkeinError } from '../base/errors.ts'
import { commitWhenCurrent, TransactionRun } from './transaction-run.ts'

beforeEach(() => void vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] }))
afterEach(() => void vi.useRealTimers())

/** Returns a transaction that reads `config` and changes one entry. It resolves with the number of its runs. */
function changer(): (key: string, think?: (runs: number) => unknown) => Promise<number> {
  const versions = new Map<string, string>()
  let commits = 0
  return (key, think) => {
    let runs = 0
    const work = async (run: TransactionRun): Promise<void> => {
      for (const read of ['config', key]) run.noteRead(read, versions.get(read) ?? '')
      await think?.(++runs)
      run.add({ key, type: 'record', op: 'set', args: {} })
    }
    const commit = async (run: TransactionRun): Promise<number> => {
      if (run.versions()?.[key] !== (versions.get(key) ?? ''))
        throw new SkeinError('version_mismatch', 'stale', { key })
      versions.set(key, String(++commits))
      return runs
    }
    return commitWhenCurrent(new TransactionRun(work), commit, { owner: versions, name: '' })
  }
}

test('each of 100 concurrent transactions on one entry runs at most twice, without a pause', async () => {
  const change = changer()
  const runs = await Promise.all(Array.from({ length: 100 }, () => change('hot', () => undefined)))
  expect([Math.max(...runs), vi.getTimerCount()]).toEqual([2, 0])
})

test.for([
  { firstRunMs: 0, delayMs: 250 },
  { firstRunMs: 60_000, delayMs: 0 },
])(
  'after a run of $firstRunMs ms, one that hangs delays only its rivals, by $delayMs ms',
  async ({ firstRunMs, delayMs }) => {
    const change = changer()
    const isHanging = Promise.withResolvers<void>()
    void change('hot', async (runs) => {
      if (runs === 1) return change('hot').then(() => vi.advanceTimersByTime(firstRunMs))
      isHanging.resolve()
      return Promise.withResolvers().promise
    })
    await isHanging.promise
    await change('other')
    const rival = change('hot', () => undefined)
    await vi.advanceTimersByTimeAsync(delayMs)
    expect(await rival).toBe(1)
  },
)

const callModel = (): Promise<unknown> => new Promise((resolve) => setTimeout(resolve, 2_000))

test('[OW15] each of 20 slow transactions on one entry runs at most twice', async () => {
  const change = changer()
  const runs = Promise.all(Array.from({ length: 20 }, () => change('hot', callModel)))
  for (let ms = 0; ms < 60_000; ms += 100) await vi.advanceTimersByTimeAsync(100)
  expect(Math.max(...(await runs))).toBe(2)
})

test('[OW15] quick transactions let a slow one through once they have cost it a further run', async () => {
  const change = changer()
  const runs = change('hot', callModel)
  for (let ms = 0; ms < 10_000; ms += 100) {
    void change('hot', () => undefined)
    await vi.advanceTimersByTimeAsync(100)
  }
  expect(await runs).toBe(3)
})
