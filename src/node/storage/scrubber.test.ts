import { readFile, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { openLevelStore } from '../../store/level.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { nextTurn } from '../driver/group-commit.ts'
import { openComposed } from '../../open/features.ts'
import type { NodeConfig } from '../config.ts'

let epochs = 0

const config: Omit<NodeConfig, 'store'> = {
  agent: 'agent-7',
  durability: 'os',
  retention: { retentionMs: 1e12, retentionBytes: 1e12 },
  cacheBytes: 1e6,
  node: 'aaaaaaaaaaaaaaaa',
  randomId: () => (++epochs).toString(16).padStart(16, '0'),
  now: Date.now,
}

/** Flips a bit in the first occurrence of the value in a table file. */
async function corrupt(db: string, value: string): Promise<void> {
  for (const name of (await readdir(db)).filter((one) => one.endsWith('.ldb'))) {
    const table = await readFile(join(db, name))
    const at = table.indexOf(value)
    if (at < 0) continue
    table[at] = (table[at] as number) ^ 1
    return writeFile(join(db, name), table)
  }
  throw new Error('the value is in no table')
}

test('[N8] tables that were not verified at startup are scrubbed soon after, and corruption is reported', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  const value = 'precious '.repeat(1000)
  {
    await using store = await openLevelStore({ dir, compression: false })
    await using node = await openComposed({ ...config, store })
    await node.space('s').register('k').set(value).durable
  }
  // Reopening flushes LevelDB's write-ahead log into a table.
  await (await openLevelStore({ dir, compression: false })).close()
  await corrupt(join(dir, 'db'), value)

  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  onTestFinished(() => void vi.useRealTimers())
  await using store = await openLevelStore({ dir, compression: false, verifyBytes: 0 })
  const scrubbed = vi.fn()
  await using node = await openComposed({ ...config, store, observer: { scrubbed } })
  expect(node.status().lastScrub).toBeUndefined()
  vi.advanceTimersByTime(60_000)
  vi.useRealTimers()
  while (node.status().lastScrub === undefined) await nextTurn()
  expect(node.status().lastScrub).toMatchObject({ damages: 1 })
  expect(scrubbed).toHaveBeenCalledWith(expect.objectContaining({ complete: true }))
})
