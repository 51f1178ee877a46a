/** Without the masks, LevelDB aborts the process of most of these tests. */
import { cpSync, existsSync, readdirSync, readFileSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { seeds } from '../../test/support/random-runs.ts'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { codeOf, collect, commit } from '../../test/support/store/store.suite.ts'
import { prng } from '../base/prng.ts'
import { openLevelStore, type LevelStore, type LevelStoreOptions } from './level.ts'
import { allRows } from './store-interface.ts'

const rowCount = 3_000
const keyOf = (at: number): Uint8Array => Uint8Array.of(1, at >> 8, at)
const valueOf = (at: number): Uint8Array => new TextEncoder().encode(`the value of row ${at}`)
const large = { verifyBytes: 0 }

interface Sample {
  readonly dir: string
  readonly store: LevelStore
  /** The path of its only table, and that table as it was written. */
  readonly table: string
  readonly intact: Buffer
}

async function sample(options: Partial<LevelStoreOptions> = {}): Promise<Sample> {
  const folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  const store = await openLevelStore({ dir, compression: false, ...options })
  onTestFinished(() => store.close().then(() => folder[Symbol.asyncDispose]()))
  await commit(
    store,
    Array.from({ length: rowCount }, (_, at) => [keyOf(at), valueOf(at)] as const),
  )
  await store.compact()
  const [name = ''] = readdirSync(join(dir, 'db')).filter((each) => each.endsWith('.ldb'))
  const table = join(dir, 'db', name)
  return { dir, store, table, intact: readFileSync(table) }
}

function overwrite(path: string, content: Uint8Array): void {
  writeFileSync(path, content, { flag: 'r+' })
}

/** Zeroes some rows from this one on. */
function zeroRows({ table, intact }: Sample, at: number = rowCount / 2): void {
  const offset = intact.indexOf(valueOf(at))
  overwrite(table, readFileSync(table).fill(0, offset + 5, offset + 512))
}

/** Counts the rows that can be read, each of which must be right. */
async function countReadable(store: LevelStore): Promise<number> {
  let count = 0
  for (let at = 0; at < rowCount; at++) {
    const code = await codeOf(() => expect(store.get(keyOf(at))).toEqual(valueOf(at)))
    if (code === 'none') count++
    else expect(code).toBe('store_corrupt')
  }
  return count
}

function crashCopy(dir: string): string {
  cpSync(dir, `${dir}-copy`, { recursive: true })
  return `${dir}-copy`
}

test('[N8] after a scrub, reads of a zeroed block fail with the file and the remedy, and other calls succeed', async () => {
  const damaged = await sample()
  const { store, table } = damaged
  zeroRows(damaged)
  expect((await store.scrub()).corruptions[0]?.file).toMatch(/\.ldb$/)
  expect(store.corruptFile?.message).toContain(table)
  expect(() => store.get(keyOf(rowCount / 2 + 1))).toThrow(/\.ldb is corrupt.*--quarantine/)
  for (const isReversed of [false, true])
    await expect(collect(store.range({ ...allRows, isReversed }))).rejects.toBe(store.corruptFile)
  await expect(store.compact()).rejects.toBe(store.corruptFile)
  expect(await countReadable(store)).toBeGreaterThan(0.9 * rowCount)
  expect(await collect(store.range({ gte: keyOf(0), lt: keyOf(100) }))).toHaveLength(100)
  await commit(store, [[Uint8Array.of(2), valueOf(2)]])
})

test(
  '[N8] a merge that LevelDB starts by itself fails at a masked block, and loses no write',
  { tags: 'nightly' },
  async () => {
    const damaged = await sample({ writeBufferBytes: 64 * 1024 })
    const { store } = damaged
    zeroRows(damaged)
    await store.scrub()
    const filler = new Uint8Array(100_000)
    const keyNear = (at: number): Uint8Array => Uint8Array.of(...keyOf((at * 701) % rowCount), 1)
    let written = 0
    const write = (): Promise<void> => commit(store, [[keyNear(written), filler]])
    while (written < 250 && (await codeOf(write)) === 'none') written++
    expect(written).toBeLessThan(250)
    for (let at = 0; at < written; at++) expect(store.get(keyNear(at))).toHaveLength(filler.length)
  },
)

test('[N8] a compaction verifies the tables before it merges them', async () => {
  const damaged = await sample()
  await commit(damaged.store, [[keyOf(0), valueOf(0)]])
  zeroRows(damaged)
  await expect(damaged.store.compact()).rejects.toThrow(damaged.table)
})

test('[N8] a scan that follows a failed read waits for a verification', async () => {
  const damaged = await sample()
  const { store, table, intact } = damaged
  overwrite(table, intact.with(intact.indexOf(valueOf(10)), 0))
  zeroRows(damaged)
  expect(await codeOf(() => store.get(keyOf(10)))).toBe('store_corrupt')
  expect(await codeOf(() => collect(store.range({ ...allRows, isLenient: true })))).toBe('busy')
  expect(store.corruptFile).toBeDefined()
})

test('[N8] a zeroed filter hides no row, and a corrupt index or a truncation fails all reads of its table', async () => {
  const outcomes = []
  for (const part of ['filter', 'index', 'end'] as const) {
    const { store, table, intact } = await sample()
    const filterEnd = intact.lastIndexOf('filter.leveldb')
    if (part === 'end') truncateSync(table, intact.length >> 1)
    else if (part === 'index') overwrite(table, intact.fill(0, intact.length - 300, intact.length - 200))
    else overwrite(table, intact.fill(0, filterEnd - 2_000, filterEnd - 1_000))
    await store.scrub()
    outcomes.push(await countReadable(store))
  }
  expect(outcomes).toEqual([rowCount, 0, 0])
})

test('[N8] a flipped bit in a value masks nothing, and a large store still starts, so that its row can be replaced', async () => {
  const { dir, store, table, intact } = await sample()
  overwrite(table, intact.with(intact.indexOf(valueOf(10)), 0))
  expect((await store.scrub()).corruptions).toHaveLength(2)
  expect(await countReadable(store)).toBe(rowCount - 1)
  await store.close()
  await using again = await openLevelStore({ dir, ...large })
  await commit(again, [[keyOf(10), valueOf(10)]])
  await again.compact()
  expect((await again.scrub()).corruptions).toEqual([])
})

test('[N8] a large store remembers a corrupt table, and a quarantine keeps that table as it was found', async () => {
  const damaged = await sample()
  const { dir, store, table } = damaged
  zeroRows(damaged)
  const found = readFileSync(table)
  await store.scrub()
  await store.close()
  await expect(openLevelStore({ dir, ...large })).rejects.toThrow(/\d+\.ldb at \d+: checksum mismatch/)
  await using fresh = await openLevelStore({ dir, ...large, onCorruption: 'quarantine' })
  expect(readFileSync(table.replace(dir, fresh.opening.quarantined?.path ?? '')).equals(found)).toBe(true)
})

test('[N8] after a start of a large store has failed at a read, the next one names the table', async () => {
  const damaged = await sample()
  const { dir, store, table, intact } = damaged
  await store.close()
  overwrite(table, intact.with(intact.indexOf(valueOf(10)), 0))
  zeroRows(damaged)
  {
    await using failing = await openLevelStore({ dir, ...large })
    expect(() => failing.get(keyOf(10))).toThrow('Checksum mismatch')
  }
  await expect(openLevelStore({ dir, ...large })).rejects.toThrow(/\d+\.ldb at \d+/)
})

test('[N8] a store starts with all its rows if the disk only misread a table', async () => {
  const damaged = await sample()
  const { dir, store, table, intact } = damaged
  zeroRows(damaged)
  await store.scrub()
  await store.close()
  overwrite(`${table}.corrupt`, intact)
  await using again = await openLevelStore({ dir, ...large })
  expect(await countReadable(again)).toBe(rowCount)
  expect(existsSync(join(dir, 'suspect'))).toBe(false)
})

test.each([
  [['crash'], false],
  [['crash while loading'], true],
  [['crash', 'crash'], true],
  [['crash', 'scrub and crash'], false],
  [['crash', 'close', 'crash'], false],
  [['crash', 'crash', 'crash'], false],
])('[N8] whether a large store verifies its tables at the start after %j: %s', async (stops, isVerified) => {
  const first = await sample()
  await first.store.close()
  let { dir } = first
  for (const stop of stops) {
    await using running = await openLevelStore({ dir, ...large })
    if (stop !== 'crash while loading') await running.loaded()
    if (stop === 'scrub and crash') await running.scrub({ isTablesOnly: true })
    if (stop !== 'close') dir = crashCopy(dir)
  }
  await using last = await openLevelStore({ dir, ...large })
  expect(last.opening.hasUnread !== true).toBe(isVerified)
})

test.each(seeds(20, 1_000))(
  '[N8] no call aborts after a scrub, whatever bytes have changed (seed %i)',
  async (seed) => {
    const chance = prng(seed)
    const { store, table, intact } = await sample({ compression: chance.chance(0.5) })
    for (let left = 1 + chance.below(3); left > 0; left--) {
      const at = chance.below(intact.length)
      if (chance.chance(0.8)) intact[at] = (intact[at] as number) ^ (1 << chance.below(8))
      else intact.fill(chance.pick([0, 1, 0xff]), at, Math.min(intact.length, at + chance.pick([2, 8, 512])))
    }
    overwrite(table, intact)
    await store.scrub()
    const codes = new Set<string>()
    for (let at = 0; at < rowCount; at += 3) codes.add(await codeOf(() => store.get(keyOf(at))))
    for (const isReversed of [false, true])
      codes.add(await codeOf(() => collect(store.range({ ...allRows, isReversed, isLenient: true }))))
    codes.add(await codeOf(() => commit(store, [[keyOf(0), valueOf(0)]])))
    codes.add(await codeOf(() => store.compact()))
    expect(['none', 'store_corrupt', 'store_failed']).toEqual(expect.arrayContaining([...codes]))
  },
)
