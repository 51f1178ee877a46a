import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import {
  chmod,
  cp,
  mkdir,
  mkdtemp,
  readFile,
  readdir,
  rename,
  rm,
  stat,
  symlink,
  truncate,
  writeFile,
} from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import { Level } from 'level'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { SkeinError } from '../base/errors.ts'
import { prng } from '../base/prng.ts'
import { crc32c, maskCrc } from './crc32c.ts'
import { formatText, formatVersion } from './format-version.ts'
import { listLevelFiles, readLevelLog, snappyDecode, verifyLevelFiles } from './level-files.ts'
import { openLevelStore, type LevelStore, type LevelStoreOptions } from './level.ts'
import { readMark } from './high-water-mark.ts'
import type { Row } from './store-interface.ts'
import { codeOf, collect, commit, storeSuite } from '../../test/support/store/store.suite.ts'

const bytes = (...values: number[]): Uint8Array => Uint8Array.from(values)
let root: string
let created = 0
const freshDir = (): string => join(root, `d${created++}`)

beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), 'skein-store-'))
})
afterAll(async () => {
  await rm(root, { recursive: true, force: true })
})

storeSuite('level', async () => {
  let dir = freshDir()
  let store = await openLevelStore({ dir })
  return {
    store,
    cleanUp: () => store.close(),
    crash: async () => {
      dir = await crashCopy(dir)
      await store.close()
      store = await openLevelStore({ dir })
      return store
    },
    reopen: async () => {
      await store.close()
      store = await openLevelStore({ dir })
      return store
    },
  }
})

test('opening warns of a directory that other users can read', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows has other file permissions')
  const above = await mkdtemp(join(tmpdir(), 'skein-open-'))
  onTestFinished(() => rm(above, { recursive: true }))
  const dir = join(above, 'data')
  const warnings = async (modeAbove: number, mode: number): Promise<readonly string[]> => {
    await chmod(above, modeAbove)
    await chmod(dir, mode)
    await using store = await openLevelStore({ dir })
    return store.opening.warnings
  }
  await mkdir(dir)
  expect(await warnings(0o755, 0o755)).toEqual([`Other users of this host can read the data: chmod 700 ${dir}`])
  expect(await warnings(0o711, 0o711)).toHaveLength(1)
  expect(await warnings(0o700, 0o755)).toEqual([])
  expect(await warnings(0o755, 0o750)).toEqual([])
  expect(await warnings(0o755, 0o700)).toEqual([])
})

test('a batch that is never written creates no batch in the database', async () => {
  await using store = await openLevelStore({ dir: freshDir() })
  const taken = vi.spyOn(Level.prototype, 'batch')
  onTestFinished(() => taken.mockRestore())
  for (let i = 0; i < 5; i++) store.batch().put(bytes(1), bytes(i))
  expect(taken).not.toHaveBeenCalled()
  await commit(store, [[bytes(1), bytes(9)]])
  expect(taken).toHaveBeenCalledTimes(1)
})

test(
  'a scan whose reader is slow keeps its rows, but no table that a compaction has replaced',
  { tags: 'nightly' },
  async () => {
    const dir = freshDir()
    await using store = await openLevelStore({ dir, writeBufferBytes: 64 * 1024, compression: false })
    const rowsOf = (version: number): [Uint8Array, Uint8Array][] =>
      Array.from({ length: 2_000 }, (_, at) => [bytes(1, at >> 8, at), new Uint8Array(100).fill(version)])
    const tables = async (): Promise<string[]> =>
      (await readdir(join(dir, 'db'))).filter((name) => name.endsWith('.ldb'))
    await commit(store, rowsOf(0))
    await store.compact()
    const before = await tables()
    expect(before).not.toEqual([])

    const scan = store.range({ gte: bytes(1), lt: bytes(2) })
    const firstPage = (await scan.next()).value as readonly Row[]
    const remaining = async (): Promise<string[]> => (await tables()).filter((name) => before.includes(name))
    // LevelDB merges into a deep level only once the levels above have grown.
    for (let version = 1; version < 250 && (await remaining()).length > 0; version++) {
      const added = rowsOf(version).map(([key, value]) => [bytes(...key, version), value] as const)
      await commit(store, [...rowsOf(version), ...added])
    }
    expect(await remaining()).toEqual([])
    expect([...firstPage, ...(await collect(scan))].map(([, value]) => value[0])).toEqual(rowsOf(0).map(() => 0))
  },
)

test('a store whose files were deleted acknowledges no more writes, but can still be read', async () => {
  const dir = freshDir()
  await using store = await openLevelStore({ dir })
  await commit(store, [[bytes(1), bytes(1)]])
  await rm(dir, { recursive: true })
  const writeAgain = async (): Promise<string> => codeOf(() => commit(store, [[bytes(1), bytes(1)]]))
  await vi.waitFor(async () => expect(await writeAgain()).toBe('store_corrupt'), { timeout: 60_000, interval: 1100 })
  expect(await writeAgain()).toBe('store_corrupt')
  expect(store.get(bytes(1))).toEqual(bytes(1))
  await store.close()
  await expect(stat(dir)).rejects.toThrow('ENOENT')
})

test.each(['in memory', 'in one table', 'in tables of several levels'])(
  '[PU4] after compacting, no file holds overwritten or removed values: %s',
  { tags: 'nightly' },
  async (where) => {
    const dir = freshDir()
    const text = (message: string): Uint8Array => new TextEncoder().encode(message)
    const [overwritten, removed, kept] = ['overwritten-7f3a9c', 'removed-51be20', 'kept-88d1e4']
    await using store = await openLevelStore({ dir, writeBufferBytes: 65_536 })
    const chance = prng(7)
    const filler = (): Uint8Array => Uint8Array.from({ length: 400 }, () => chance.below(256))
    const fill = async (rounds: number): Promise<void> => {
      for (let round = 0; round < rounds; round++) {
        await commit(
          store,
          Array.from({ length: 200 }, (_, at) => [bytes(8, at, chance.below(4)), filler()] as const),
        )
      }
    }
    if (where === 'in tables of several levels') await fill(30)
    await commit(store, [
      [bytes(8, 9), text(overwritten)],
      [bytes(8, 99, 9), text(removed)],
      [bytes(8, 199), text(kept)],
    ])
    if (where !== 'in memory') await fill(where === 'in one table' ? 2 : 40)
    await commit(store, [
      [bytes(8, 9), text('new')],
      [bytes(8, 99, 9), undefined],
    ])
    const inFiles = async (): Promise<string[]> => {
      let all = ''
      for (const entry of await readdir(dir, { recursive: true, withFileTypes: true })) {
        // LevelDB removes files in the background.
        if (entry.isFile()) all += await readFile(join(entry.parentPath, entry.name), 'latin1').catch(() => '')
      }
      return [overwritten, removed, kept].filter((message) => all.includes(message))
    }
    // A file may be merged away while the files are being read, so poll.
    await expect.poll(inFiles).toEqual([overwritten, removed, kept])
    await store.compact()
    await expect.poll(inFiles).toEqual([kept])
    expect(store.get(bytes(8, 199))).toEqual(text(kept))
    expect((await store.scrub()).corruptions).toEqual([])
  },
)

/** The bytes of every file in a directory except LevelDB's locks and info logs, by name. */
async function contents(dir: string): Promise<Map<string, string>> {
  const files = new Map<string, string>()
  for (const entry of await readdir(dir, { withFileTypes: true, recursive: true })) {
    if (!entry.isFile() || /^(LOCK|LOG|LOG\.old)$/.test(entry.name) || entry.parentPath.endsWith('lock')) continue
    const path = join(entry.parentPath, entry.name)
    files.set(path.slice(dir.length + 1), (await readFile(path)).toString('base64'))
  }
  return files
}

async function failureOf(run: () => Promise<unknown>): Promise<SkeinError> {
  try {
    await run()
  } catch (error) {
    expect(error).toBeInstanceOf(SkeinError)
    return error as SkeinError
  }
  throw new Error('it did not fail')
}

/** Copies the directory of an open store, which is what a power failure without losses would leave. */
async function crashCopy(dir: string): Promise<string> {
  const target = freshDir()
  await cp(dir, target, { recursive: true })
  return target
}

async function newestLog(dir: string): Promise<string> {
  const logs = (await listLevelFiles(join(dir, 'db'))).filter((file) => file.kind === 'log')
  return join(dir, 'db', (logs.at(-1) as { name: string }).name)
}

async function flip(path: string, offset: number, bit: number): Promise<void> {
  const file = await readFile(path)
  file[offset] = (file[offset] as number) ^ (1 << bit)
  await writeFile(path, file)
}

test('the checksum matches the CRC-32C test vectors, at every length and seed', () => {
  expect(crc32c(new TextEncoder().encode('123456789'))).toBe(0xe3069283)
  expect(crc32c(new Uint8Array(32))).toBe(0x8a9136aa)
  expect(crc32c(new Uint8Array(32).fill(0xff))).toBe(0x62a8ab43)
  expect(maskCrc(crc32c(new TextEncoder().encode('foo')))).not.toBe(crc32c(new TextEncoder().encode('foo')))
  const chance = prng(3)
  const text = Uint8Array.from({ length: 300 }, () => chance.below(256))
  for (let cut = 0; cut <= 300; cut += 7) {
    expect(crc32c(text, cut, 300, crc32c(text, 0, cut))).toBe(crc32c(text))
  }
})

test('snappy decodes literals, near and far copies and overlaps, and invalid input throws without allocating memory', () => {
  expect(snappyDecode(bytes(3, 0x08, 1, 2, 3))).toEqual(bytes(1, 2, 3))
  expect(snappyDecode(bytes(8, 0x04, 1, 2, 0x09, 2))).toEqual(bytes(1, 2, 1, 2, 1, 2, 1, 2))
  expect(() => snappyDecode(bytes(0xff, 0xff, 0xff, 0x7f, 0))).toThrow('declares too large a size')
  expect(() => snappyDecode(bytes(8, 0x04, 1, 2, 0x09, 3))).toThrow('outside')
  expect(() => snappyDecode(bytes(4, 0x04, 1, 2))).toThrow('too short')
})

describe('the data directory', () => {
  test('a second opener gets store_locked, in this process and in another', async () => {
    const dir = freshDir()
    await using store = await openLevelStore({ dir })
    await commit(store, [[bytes(1), bytes(1)]])
    const failure = await failureOf(() => openLevelStore({ dir, onCorruption: 'quarantine' }))
    expect(failure.code).toBe('store_locked')
    expect(failure.message).toContain(dir)
    const script = `import { openLevelStore } from ${JSON.stringify(new URL('level.ts', import.meta.url).href)}
      await openLevelStore({ dir: ${JSON.stringify(dir)} }).catch((error) => console.log(error.code))`
    const output = execFileSync(process.execPath, ['--input-type=module-typescript', '-e', script], {
      encoding: 'utf8',
    })
    expect(output.trim()).toBe('store_locked')
    expect(store.get(bytes(1))).toEqual(bytes(1))
  })

  test('a second opener also gets store_locked under another name of the directory', async () => {
    const dir = freshDir()
    const link = freshDir()
    await using store = await openLevelStore({ dir })
    await symlink(dir, link)
    expect(await codeOf(() => openLevelStore({ dir: link }))).toBe('store_locked')
    await store.close()
    await using again = await openLevelStore({ dir: link })
    expect(again.opening.found).toBe('clean')
  })

  test('a process that has run out of file handles does not remove the lock of another', async () => {
    const dir = freshDir()
    await using _ = await openLevelStore({ dir })
    const lock = join(dir, 'lock', 'LOCK')
    const { ino } = await stat(lock)
    const error = new Error(`IO error: ${lock}: Too many open files`)
    const opening = vi.spyOn(Level.prototype, 'open').mockRejectedValueOnce(error)
    onTestFinished(() => opening.mockRestore())
    expect(await codeOf(() => openLevelStore({ dir }))).toBe('store_locked')
    expect((await stat(lock)).ino).toBe(ino)
  })

  test('a newer format, a foreign directory and a path below a file are rejected', async () => {
    const newer = freshDir()
    await mkdir(newer)
    await writeFile(join(newer, 'format'), formatText(formatVersion + 1, 'then'))
    expect(await codeOf(() => openLevelStore({ dir: newer, onCorruption: 'quarantine' }))).toBe('store_newer')
    const foreign = freshDir()
    await mkdir(foreign)
    await writeFile(join(foreign, 'notes.txt'), 'mine')
    expect(await codeOf(() => openLevelStore({ dir: foreign, onCorruption: 'quarantine' }))).toBe('store_foreign')
    expect(await readdir(foreign)).toEqual(['notes.txt'])
    const below = openLevelStore({ dir: join(foreign, 'notes.txt', 'deeper') })
    await expect(below).rejects.toThrow(/is a file/)
    await expect(below).rejects.toMatchObject({ code: 'store_permission' })
  })

  test('a new directory is accessible only to its user', async ({ skip }) => {
    skip(process.platform === 'win32', 'Windows has no POSIX file modes')
    const dir = join(freshDir(), 'data')
    await (await openLevelStore({ dir })).close()
    for (const path of [dir, dirname(dir)]) expect((await stat(path)).mode & 0o077).toBe(0)
  })

  test('the database does not hold on to the memory of large batches', async () => {
    const [attached, detached] = [
      vi.spyOn(Level.prototype, 'attachResource'),
      vi.spyOn(Level.prototype, 'detachResource'),
    ]
    onTestFinished(() => void vi.restoreAllMocks())
    const store = await openLevelStore({ dir: freshDir() })
    const held = (): number => attached.mock.calls.length - detached.mock.calls.length
    await commit(store, [[Uint8Array.of(1), new Uint8Array(1)]])
    const before = held()
    const value = new Uint8Array(2 ** 20)
    for (let round = 0; round < 3; round++) {
      await commit(
        store,
        Array.from({ length: 17 }, (_, at) => [Uint8Array.of(1, at), value] as const),
      )
    }
    expect(held()).toBeLessThanOrEqual(before)
    await store.close()
  })

  test('a creation that was interrupted at any step is completed at the next opening', async () => {
    const whole = freshDir()
    await (await openLevelStore({ dir: whole })).close()
    for (const step of [
      [],
      ['lock'],
      ['lock', 'format.new'],
      ['lock', 'format'],
      ['lock', 'format', 'redo'],
      ['lock', 'format', 'db'],
      ['lock', 'format', 'mark'],
    ]) {
      const dir = freshDir()
      await mkdir(dir)
      for (const name of step) {
        if (name === 'db') await mkdir(join(dir, 'db'))
        else if (name === 'format.new') await writeFile(join(dir, name), '{"prod')
        else await cp(join(whole, name), join(dir, name), { recursive: true })
      }
      await using store = await openLevelStore({ dir })
      await commit(store, [[bytes(1), bytes(1)]])
      expect(store.opening.lastBatch).toBe(0)
    }
  })
})

describe('crashes', () => {
  test('a killed process loses no acknowledged batch', { tags: 'nightly' }, async () => {
    const dir = freshDir()
    const script = `import { openLevelStore } from ${JSON.stringify(new URL('level.ts', import.meta.url).href)}
      const store = await openLevelStore({ dir: ${JSON.stringify(dir)}, writeBufferBytes: 65536 })
      for (let n = 1; ; n++) {
        const batch = store.batch()
        for (let i = 0; i < 5; i++) batch.put(Uint8Array.of(1, i, n >> 8, n & 255), new Uint8Array(90).fill(n))
        await store.write(batch)
        console.log(n)
      }`
    const child = spawn(process.execPath, ['--input-type=module-typescript', '-e', script], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    let output = ''
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      output += text
      if (output.length > 3000) child.kill('SIGKILL')
    })
    await once(child, 'close')
    const last = Number(output.trimEnd().split('\n').at(-1))
    expect(last).toBeGreaterThan(500)
    await using store = await openLevelStore({ dir })
    expect(store.opening).toMatchObject({ found: 'unclean', warnings: [] })
    expect(store.lastBatch).toBeGreaterThanOrEqual(last)
    for (let n = 1; n <= last; n++) {
      for (let i = 0; i < 5; i++) expect(store.get(bytes(1, i, n >> 8, n & 255))?.[89]).toBe(n & 255)
    }
  })

  test('a lost tail is corruption', async () => {
    const dir = freshDir()
    await using store = await openLevelStore({ dir })
    await commit(store, [[bytes(1), bytes(1)]])
    const { size } = await stat(await newestLog(dir))
    await commit(store, [[bytes(2), bytes(2)]])
    const copy = await crashCopy(dir)
    await truncate(await newestLog(copy), size)
    const failure = await failureOf(() => openLevelStore({ dir: copy }))
    expect(failure.code).toBe('store_corrupt')
    expect(failure.details['mayBeLost']).toMatchObject({ from: 2, to: 2 })
  })

  test('a database that is missing whole batches is detected by the high-water mark, without any broken record', async () => {
    const dir = freshDir()
    const store = await openLevelStore({ dir })
    await commit(store, [[bytes(1), bytes(1)]])
    const earlier = await crashCopy(dir)
    await commit(store, [[bytes(2), bytes(2)]])
    await store.close()
    await rm(join(dir, 'db'), { recursive: true })
    await rename(join(earlier, 'db'), join(dir, 'db'))
    const failure = await failureOf(() => openLevelStore({ dir }))
    expect(failure.code).toBe('store_corrupt')
    expect(failure.message).toContain('batches 2 to 2')
  })

  test('a database with another batch under the acknowledged number is detected', async () => {
    const dir = freshDir()
    await (await openLevelStore({ dir })).close()
    const other = await crashCopy(dir)
    for (const [at, value] of [
      [dir, 1],
      [other, 2],
    ] as const) {
      await using store = await openLevelStore({ dir: at })
      await commit(store, [[bytes(1), bytes(value)]])
    }
    await cp(join(other, 'mark'), join(dir, 'mark'))
    const failure = await failureOf(() => openLevelStore({ dir }))
    expect(failure.code).toBe('store_corrupt')
    expect(failure.message).toContain('is not the one that was acknowledged')
  })

  test(
    'a batch that is missing in the middle is detected, within the window and long after it',
    { tags: 'nightly' },
    async () => {
      for (const later of [3, 1500]) {
        const dir = freshDir()
        const store = await openLevelStore({ dir })
        for (let i = 0; i < 1100; i++) await commit(store, [[bytes(1, i >> 8, i & 255), bytes(1)]])
        await store.close()
        const before = await crashCopy(dir)
        const rest = await openLevelStore({ dir })
        for (let i = 0; i <= later; i++) await commit(rest, [[bytes(2, i >> 8, i & 255), bytes(2)]])
        await rest.close()
        // Simulate what LevelDB makes of a corrupt stretch of its log: batch 1101 never happened, but those after it
        // did. Each of them wrote its rows and its batch row, and deleted the batch row that left the window.
        const options = { keyEncoding: 'view', valueEncoding: 'view' } as const
        await using whole = new Level<Uint8Array, Uint8Array>(join(dir, 'db'), options)
        await using holed = new Level<Uint8Array, Uint8Array>(join(before, 'db'), options)
        const batchRow = (n: number): Uint8Array => bytes(0xff, 1, 0, 0, 0, 0, 0, 0, n >> 8, n & 255)
        for await (const [key, value] of whole.iterator({ gte: bytes(2, 0, 1), lt: bytes(3) }))
          await holed.put(key, value)
        for await (const [key, value] of whole.iterator({ gte: batchRow(1102) })) await holed.put(key, value)
        for (let n = 1102; n <= 1101 + later; n++) await holed.del(batchRow(n - 1024))
        await whole.close()
        await holed.close()
        await cp(join(dir, 'mark'), join(before, 'mark'))
        const failure = await failureOf(() => openLevelStore({ dir: before }))
        expect(failure.code).toBe('store_corrupt')
        expect(failure.message).toContain(later === 3 ? 'chain of batches' : 'should have been deleted')
      }
    },
  )

  test('a store with an unreadable high-water mark opens with a warning', async () => {
    const dir = freshDir()
    const store = await openLevelStore({ dir })
    await commit(store, [[bytes(1), bytes(1)]])
    await store.close()
    expect(readMark(join(dir, 'mark')).condition).toBe('whole')
    await writeFile(join(dir, 'mark'), new Uint8Array(5000))
    const again = await openLevelStore({ dir })
    expect(again.opening.warnings).toHaveLength(1)
    expect(again.opening.warnings[0]).toContain('mark')
    expect(again.get(bytes(1))).toEqual(bytes(1))
    await again.close()
    await using third = await openLevelStore({ dir })
    expect(third.opening).toMatchObject({ found: 'clean', warnings: [] })
  })
})

/**
 * Creates several tables, a log with several blocks, and overwritten and deleted rows. Returns the expected round of
 * each key.
 */
async function sample(dir: string, clean: boolean): Promise<Map<number, number | undefined>> {
  const model = new Map<number, number | undefined>()
  const chance = prng(5)
  let store = await openLevelStore({ dir, writeBufferBytes: 64 * 1024 })
  for (let round = 0; round < 80; round++) {
    if (round === 30) {
      await store.close()
      store = await openLevelStore({ dir, writeBufferBytes: 64 * 1024 })
    }
    const rows: [Uint8Array, Uint8Array | undefined][] = []
    for (let i = 0; i < 12; i++) {
      const at = chance.below(300)
      const isDeletion = chance.chance(0.1)
      rows.push([keyOf(at), isDeletion ? undefined : valueFor(at, round)])
      model.set(at, isDeletion ? undefined : round)
    }
    await commit(store, rows)
  }
  await commit(store, [[keyOf(0), valueFor(0, 99)]])
  model.set(0, 99)
  if (clean) await store.close()
  else {
    const copy = await crashCopy(dir)
    await store.close()
    await rm(dir, { recursive: true })
    await rename(copy, dir)
  }
  return model
}

const keyOf = (at: number): Uint8Array => bytes(1 + (at % 3), at >> 8, at & 255, 7)

function valueFor(at: number, round: number): Uint8Array {
  const value = new Uint8Array(40 + ((at * 37 + round * 11) % 240))
  const chance = prng(at * 1000 + round)
  for (let i = 0; i < value.length; i++) value[i] = i % 3 === 0 ? 32 : chance.below(256)
  return value
}

type Verdict = 'right' | 'open' | 'read' | 'reported' | 'wrong'

/**
 * Opens a corrupt directory and reads every key. The result is right everywhere, rejected, or silently wrong, which
 * must never happen.
 */
async function judge(
  dir: string,
  model: ReadonlyMap<number, number | undefined>,
  options: Partial<LevelStoreOptions> = {},
): Promise<Verdict> {
  let store: LevelStore
  try {
    store = await openLevelStore({ dir, ...options })
  } catch (error) {
    return error instanceof SkeinError && error.code === 'store_corrupt' ? 'open' : 'wrong'
  }
  try {
    let verdict: Verdict = 'right'
    for (const [at, round] of model) {
      try {
        const value = store.get(keyOf(at))
        const expected = round === undefined ? undefined : valueFor(at, round)
        const isRight =
          value === undefined || expected === undefined ? value === expected : Buffer.compare(value, expected) === 0
        if (!isRight) return 'wrong'
      } catch (error) {
        if (!(error instanceof SkeinError) || error.code !== 'store_corrupt') return 'wrong'
        verdict = 'read'
      }
    }
    return verdict === 'right' && store.opening.warnings.length > 0 ? 'reported' : verdict
  } finally {
    await store.close()
  }
}

describe('each guard on its own', () => {
  test('in a log, a bad record before others is corruption, a bad last record is torn, and every flipped bit is detected', async () => {
    const dir = freshDir()
    await using store = await openLevelStore({ dir })
    for (let n = 0; n < 12; n++) await commit(store, [[bytes(1, n), new Uint8Array(n === 6 ? 40_000 : 200).fill(n)]])
    const log = await readFile(await newestLog(dir))
    expect(readLevelLog('log', log)).toEqual({ records: 12 })
    let lastRecord = 0
    for (let cut = log.length - 1; readLevelLog('log', log.subarray(0, cut)).records === 11; cut--) {
      lastRecord = cut
      const { torn, damage } = readLevelLog('log', log.subarray(0, cut))
      expect(damage).toBeUndefined()
      expect(torn === undefined ? cut : torn.offset + torn.lostBytes).toBe(cut)
    }
    const chance = prng(8)
    for (let i = 0; i < 400; i++) {
      const at = i < 40 ? log.length - 1 - i * 7 : chance.below(log.length)
      log[at] = (log[at] as number) ^ (1 << (i % 8))
      const { damage, torn } = readLevelLog('log', log)
      // Only the padding at the end of a block may change, because nothing reads it.
      const isFiller = at % 32768 > 32768 - 7 && damage === undefined && torn === undefined
      if (!isFiller)
        expect([at, at < lastRecord ? damage?.message.includes('follow') : torn !== undefined]).toEqual([at, true])
      log[at] = log[at] ^ (1 << (i % 8))
    }
  })

  test('a truncated table and a missing one are reported by name', async () => {
    const dir = freshDir()
    await sample(dir, true)
    const table = (await listLevelFiles(join(dir, 'db'))).find(({ kind }) => kind === 'table') as {
      name: string
      sizeBytes: number
    }
    for (const length of [table.sizeBytes - 1, 20, 0]) {
      await truncate(join(dir, 'db', table.name), length)
      const { corruptions } = await verifyLevelFiles(join(dir, 'db'), { boundBytes: 0 })
      expect(corruptions).toMatchObject([
        { file: table.name, message: `the table should have ${table.sizeBytes} bytes` },
      ])
    }
    await rm(join(dir, 'db', table.name))
    const { corruptions } = await verifyLevelFiles(join(dir, 'db'), { boundBytes: 0 })
    expect(corruptions).toMatchObject([{ file: table.name, message: 'the table is missing' }])
  })

  test('a torn record after a clean close is corruption, even if the high-water mark misses nothing', async () => {
    const dir = freshDir()
    await (await openLevelStore({ dir })).close()
    await writeFile(await newestLog(dir), bytes(1, 2, 3, 4, 5, 0, 1, 8))
    expect(await codeOf(() => openLevelStore({ dir }))).toBe('store_corrupt')
  })

  test('a flipped bit in the format file is never taken for a newer version or a foreign directory', async () => {
    const dir = freshDir()
    await (await openLevelStore({ dir })).close()
    const format = await readFile(join(dir, 'format'))
    for (let at = 0; at < format.length; at++) {
      await flip(join(dir, 'format'), at, at % 7)
      expect([at, await codeOf(() => openLevelStore({ dir }))]).toEqual([at, 'store_corrupt'])
      await writeFile(join(dir, 'format'), format)
    }
    await flip(join(dir, 'format'), 0, 0)
    await expect(openLevelStore({ dir })).rejects.toThrow(/ checksum mismatch\. \w/)
  })

  test('a missing batch row, and one that does not continue the previous one, break the chain', async () => {
    const dirs = [freshDir(), freshDir()]
    for (const dir of dirs) {
      await using store = await openLevelStore({ dir })
      for (let n = 1; n <= 5; n++)
        await commit(store, [
          [bytes(1), bytes(n)],
          [bytes(2), bytes(dirs.indexOf(dir))],
        ])
    }
    const [dir, other] = dirs as [string, string]
    const row = bytes(0xff, 1, 0, 0, 0, 0, 0, 0, 0, 3)
    const options = { keyEncoding: 'view', valueEncoding: 'view' } as const
    await using source = new Level<Uint8Array, Uint8Array>(join(other, 'db'), options)
    for (const [value, words] of [
      [await source.get(row), 'does not chain from'],
      [undefined, 'batches 3 to 3 are missing'],
    ] as const) {
      const raw = new Level<Uint8Array, Uint8Array>(join(dir, 'db'), options)
      await (value === undefined ? raw.del(row) : raw.put(row, value))
      await raw.close()
      expect((await failureOf(() => openLevelStore({ dir }))).message).toContain(words)
    }
  })
})

describe('corruption', () => {
  for (const clean of [true, false]) {
    test(
      `no flipped bit and no truncation leads to silently wrong reads, after a ${clean ? 'clean close' : 'crash'}`,
      { tags: 'nightly' },
      async () => {
        const dir = freshDir()
        const model = await sample(dir, clean)
        const files = [...(await contents(dir)).keys()]
        expect(files.filter((file) => file.endsWith('.ldb')).length).toBeGreaterThan(1)
        expect(files.filter((file) => file.endsWith('.log')).length).toBeGreaterThan(0)
        expect(await judge(await crashCopy(dir), model)).toBe('right')
        const chance = prng(clean ? 21 : 22)
        const tally: Record<Verdict, number> = { right: 0, open: 0, read: 0, reported: 0, wrong: 0 }
        const wrong: string[] = []
        const attempt = async (message: string, file: string, change: (bytes: Buffer) => Buffer): Promise<void> => {
          const copy = freshDir()
          await mkdir(join(copy, 'db'), { recursive: true })
          for (const name of files) if (name !== file) await symlinkOrCopy(join(dir, name), join(copy, name))
          await writeFile(join(copy, file), change(await readFile(join(dir, file))))
          const verdict = await judge(copy, model)
          tally[verdict]++
          if (verdict === 'wrong') wrong.push(`${file} ${message}`)
          await rm(copy, { recursive: true })
        }
        for (const file of files) {
          const size = (await readFile(join(dir, file))).length
          const flips = Math.min(11, size)
          for (let i = 0; i < flips; i++) {
            const offset =
              i < 3 ? size - 1 - i * 5 : Math.floor(((i - 3 + chance.below(100) / 100) / (flips - 3)) * size)
            const at = Math.max(0, Math.min(size - 1, offset))
            const bit = chance.below(8)
            await attempt(`bit ${bit} of ${at}`, file, (all) => {
              all[at] = (all[at] as number) ^ (1 << bit)
              return all
            })
          }
          for (let i = size > 0 ? 0 : 4; i < 4; i++) {
            const length = i === 0 ? 0 : i === 1 ? size - 1 : chance.below(size)
            await attempt(`cut at ${length}`, file, (all) => all.subarray(0, length))
          }
        }
        expect(wrong).toEqual([])
        expect(tally.open).toBeGreaterThan(40)
      },
    )
  }

  test('failing on a corrupt store writes nothing, and quarantine keeps every byte and starts empty', async () => {
    const dir = freshDir()
    await sample(dir, true)
    const table = (await listLevelFiles(join(dir, 'db'))).find((file) => file.kind === 'table') as { name: string }
    await flip(join(dir, 'db', table.name), 100, 3)
    const before = await contents(dir)
    const failure = await failureOf(() => openLevelStore({ dir }))
    expect(failure.code).toBe('store_corrupt')
    expect(failure.message).toContain(table.name)
    expect(failure.message).toContain('batches 1 to 81')
    expect(await contents(dir)).toEqual(before)
    await using store = await openLevelStore({ dir, onCorruption: 'quarantine' })
    expect(store.opening).toMatchObject({
      found: 'fresh',
      lastBatch: 0,
      quarantined: { mayBeLost: { from: 1, to: 81 } },
    })
    const aside = store.opening.quarantined as { path: string }
    expect(aside.path.startsWith(`${dir}.damaged-`)).toBe(true)
    expect(await contents(aside.path)).toEqual(before)
    expect((await readdir(root)).filter((name) => name.startsWith(`${basename(dir)}.`))).toEqual([basename(aside.path)])
    await commit(store, [[bytes(1), bytes(1)]])
  })

  test('tables that are too large to verify at opening: a read of the corruption throws, the scrub reports the keys, and the rest is readable', async () => {
    const dir = freshDir()
    const model = await sample(dir, true)
    // Flip a bit within a live value, which is found by its bytes, since the values do not compress.
    let corruptFile = ''
    for (const { name, kind } of await listLevelFiles(join(dir, 'db'))) {
      if (kind !== 'table') continue
      const table = await readFile(join(dir, 'db', name))
      for (const [at, round] of model) {
        const found = round === undefined ? -1 : table.indexOf(valueFor(at, round).subarray(4, 36))
        if (found === -1 || corruptFile === name) continue
        await flip(join(dir, 'db', name), found + 12, 2)
        corruptFile = name
      }
    }
    expect(await judge(await crashCopy(dir), model)).toBe('open')
    expect(await judge(dir, model, { verifyBytes: 0 })).toBe('read')
    await using store = await openLevelStore({ dir, verifyBytes: 0 })
    const report = await store.scrub()
    expect(report.complete).toBe(true)
    // The corruption is in the file, or in the row if a compaction has already copied it under a new checksum of
    // LevelDB's.
    expect(
      report.corruptions.some(
        ({ file, lastKey }) => (file ?? `db/${corruptFile}`) === `db/${corruptFile}` && lastKey !== undefined,
      ),
    ).toBe(true)
    const stopped = await store.scrub({ signal: AbortSignal.abort() })
    expect(stopped.complete).toBe(false)
  })

  test.each([false, true])('a scan fails before it passes an unreadable block (reversed: %s)', async (isReversed) => {
    const dir = freshDir()
    await using store = await openLevelStore({ dir })
    const keys = Array.from({ length: 10_000 }, (_, at) => bytes(1, at >> 8, at))
    await commit(
      store,
      keys.map((key) => [key, new Uint8Array(100)] as const),
    )
    await store.compact()
    const [table = ''] = (await readdir(join(dir, 'db'))).filter((name) => name.endsWith('.ldb'))
    const path = join(dir, 'db', table)
    const content = readFileSync(path)
    writeFileSync(path, content.fill(0xff, content.length >> 1, (content.length >> 1) + 2_000), { flag: 'r+' })

    const listed: Uint8Array[] = []
    const scan = async (): Promise<void> => {
      for await (const page of store.range({ gte: bytes(1), lt: bytes(2), isReversed }))
        listed.push(...page.map(([key]) => key))
    }
    expect(await codeOf(scan)).toBe('store_corrupt')
    expect(listed).toEqual((isReversed ? keys.toReversed() : keys).slice(0, listed.length))
  })

  test('a wrong value that LevelDB would return is rejected by our own checksum', async () => {
    const dir = freshDir()
    const store = await openLevelStore({ dir })
    await commit(store, [
      [bytes(1), bytes(1, 2, 3)],
      [bytes(2), bytes(4, 5, 6)],
    ])
    await store.close()
    const raw = new Level<Uint8Array, Uint8Array>(join(dir, 'db'), { keyEncoding: 'view', valueEncoding: 'view' })
    const stored = (await raw.get(bytes(1))) as Uint8Array
    await raw.put(bytes(3), stored)
    stored[0] = (stored[0] as number) ^ 1
    await raw.put(bytes(1), stored)
    await raw.close()
    await using again = await openLevelStore({ dir })
    for (const key of [bytes(1), bytes(3)]) {
      const failure = await failureOf(async () => again.get(key))
      expect(failure).toMatchObject({ code: 'store_corrupt', details: { key } })
    }
    expect(again.get(bytes(2))).toEqual(bytes(4, 5, 6))
    expect(await codeOf(() => collect(again.range({ gte: bytes(0), lt: bytes(9) })))).toBe('store_corrupt')
    const { corruptions } = await again.scrub()
    expect(corruptions.map(({ firstKey }) => firstKey?.[0])).toEqual([1, 3])
  })
})

test('a batch that arrived although its write failed is recognised and not applied twice', async () => {
  const dir = freshDir()
  await using store = await openLevelStore({ dir })
  await commit(store, [[bytes(1), bytes(1)]])
  const elsewhere = new Level(freshDir())
  await elsewhere.open()
  const chained = elsewhere.batch()
  const prototype = Object.getPrototypeOf(chained) as { _write: (this: unknown, options: object) => Promise<void> }
  await chained.close()
  await elsewhere.close()
  const original = prototype._write
  const failAfter = (arrives: boolean): void => {
    prototype._write = async function (options) {
      prototype._write = original
      if (arrives) await original.call(this, options)
      throw new Error('IO error: 000005.log: Input/output error')
    }
  }
  for (const [round, arrives] of [true, false, true].entries()) {
    failAfter(arrives)
    const batch = store.batch()
    batch.put(bytes(2, round), bytes(2))
    expect(await codeOf(() => store.write(batch))).toBe('store_failed')
    expect(store.status).toBe('failing')
    expect(store.lastBatch).toBe(1 + round)
    const retry = store.write(batch)
    // Only in this window can reads not be served, and then they say so.
    const seen = new Set<string>()
    const watching = setInterval(() => void codeOf(() => store.get(bytes(1))).then((code) => seen.add(code)), 0)
    await retry
    clearInterval(watching)
    expect([...seen].filter((code) => code !== 'none' && code !== 'busy')).toEqual([])
    expect(store.status).toBe('open')
    expect(store.lastBatch).toBe(2 + round)
    expect(store.get(bytes(2, round))).toEqual(bytes(2))
  }
})

test('the files of a live store verify while it is writing', async () => {
  const dir = freshDir()
  await using store = await openLevelStore({ dir, writeBufferBytes: 64 * 1024 })
  const progress = { isDone: false }
  const writing = (async () => {
    for (let n = 0; n < 300; n++) await commit(store, [[bytes(1, n & 255), new Uint8Array(900).fill(n)]])
    progress.isDone = true
  })()
  while (!progress.isDone) {
    expect((await store.scrub()).corruptions).toEqual([])
    const report = await verifyLevelFiles(join(dir, 'db'), { boundBytes: Infinity, live: true })
    expect(report.corruptions).toEqual([])
  }
  await writing
})

test('a table that was still being written when the files of a live store were listed is not corruption', async () => {
  const dir = freshDir()
  {
    await using store = await openLevelStore({ dir, writeBufferBytes: 64 * 1024 })
    for (let n = 0; n < 200; n++) await commit(store, [[bytes(1, n), new Uint8Array(900).fill(n)]])
    await store.compact()
  }
  const files = await listLevelFiles(join(dir, 'db'))
  const name = join(dir, 'db', files.find(({ kind }) => kind === 'table')?.name ?? '')
  const whole = readFileSync(name)
  writeFileSync(name, '')
  const options = { boundBytes: Infinity, live: true, onFile: () => writeFileSync(name, whole) }
  const { corruptions, checkedFiles } = await verifyLevelFiles(join(dir, 'db'), options)
  expect(corruptions).toEqual([])
  expect(checkedFiles).toBeGreaterThan(2)
})

async function symlinkOrCopy(from: string, to: string): Promise<void> {
  // Tables are never changed in place. Files that LevelDB appends to or replaces are copied.
  if (from.endsWith('.ldb')) await symlink(from, to)
  else await cp(from, to)
}
