/** What crashes and corruption leave of the redo log. store.suite.ts has the rest of its contract. */
import fs, { copyFileSync, mkdtempSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { flipBit } from '../../test/fault/crash/harm.ts'
import { append, codeOf, commit } from '../../test/support/store/store.suite.ts'
import { openLevelStore } from './level.ts'
import { createRedoLog, readRedoLog, RedoLog, redoLogBytes, type RedoTail } from './redo-log.ts'

const sectorBytes = 512
const salt = 7
const key = Uint8Array.of(1)
const record = (byte: number, length: number): Uint8Array => new Uint8Array(length).fill(byte)
/** Short enough for the output of a failed test. */
const named = (records: readonly Uint8Array[]): string[] => records.map((bytes) => `${bytes[0]}*${bytes.length}`)

let dir: string
let path: string

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), 'skein-redo-'))
  path = join(dir, 'redo')
  onTestFinished(() => rmSync(dir, { recursive: true }))
})

afterEach(() => {
  vi.restoreAllMocks()
  syncBuiltinESMExports()
})

async function tailFrom(position: number): Promise<RedoTail> {
  const tail = await readRedoLog(path, position, salt)
  if (typeof tail === 'string') throw new Error(tail)
  return tail
}

async function reopen(position: number): Promise<RedoLog> {
  const log = new RedoLog(path, await tailFrom(position))
  onTestFinished(() => log.close())
  return log
}

/** Returns an erased log that is covered up to this position. */
async function logAt(position: number): Promise<RedoLog> {
  await createRedoLog(path)
  const log = await reopen(position)
  await log.erase()
  return log
}

/** Gives the file each state that a power failure can leave: any of the sectors that changed since `synced` are lost. */
function* powerFailures(synced: Buffer): Generator<void> {
  const cached = readFileSync(path)
  const sector = (bytes: Buffer, at: number): Buffer => bytes.subarray(at, at + sectorBytes)
  const changed: number[] = []
  for (let at = 0; at < redoLogBytes; at += sectorBytes)
    if (!sector(synced, at).equals(sector(cached, at))) changed.push(at)
  expect(changed.length).toBeGreaterThan(3)
  const file = fs.openSync(path, 'r+')
  for (let kept = 0; kept < 2 ** changed.length; kept++) {
    for (const [bit, at] of changed.entries())
      fs.writeSync(file, (kept >> bit) & 1 ? cached : synced, at, sectorBytes, at)
    yield
  }
  fs.closeSync(file)
}

test('records wrap around the end of the file, wherever it splits them', async () => {
  for (const bytesLeft of [1, 5, 19, 20, 21, 30, 31, 32]) {
    const from = 2 ** 32 - bytesLeft
    const log = await logAt(from)
    const records = [record(1, 10), record(2, 10)]
    for (const bytes of records) expect(log.append(bytes)).toBe(true)
    expect(await tailFrom(from)).toMatchObject({ records, end: log.end })
  }
})

test('a full log refuses records, and keeps all that it has, until they are covered and erased', async () => {
  const log = await logAt(1000)
  expect(log.append(record(1, redoLogBytes))).toBe(false)
  for (let lap = 1; lap <= 3; lap++) {
    const from = log.end
    const records: Uint8Array[] = []
    for (const length of [100_000, 1000, 0]) while (log.append(record(lap, length))) records.push(record(lap, length))
    expect(log.end - from).toBeGreaterThan(redoLogBytes - 64)
    expect(named((await tailFrom(from)).records)).toEqual(named(records))
    log.cover(log.end)
    expect(log.append(record(9, 100))).toBe(false)
    expect((await tailFrom(log.end)).records).toEqual([])
    await log.erase()
  }
})

test.each([0, 500, redoLogBytes - 1100])(
  'a power failure leaves the synced records and a prefix of the others, from position %i',
  async (from) => {
    const log = await logAt(from)
    const records = [record(1, 470), record(2, 600), record(3, 5), record(0, 1100), record(5, 700)]
    log.append(records[0] as Uint8Array)
    expect(await log.sync()).toBe(true)
    const synced = readFileSync(path)
    for (const bytes of records.slice(1)) log.append(bytes)
    const lengths = new Set<number>()
    for (const _ of powerFailures(synced)) {
      const kept = named((await tailFrom(from)).records)
      expect(kept).toEqual(named(records).slice(0, kept.length))
      lengths.add(kept.length)
    }
    expect([Math.min(...lengths), Math.max(...lengths)]).toEqual([1, records.length])
  },
)

test('a power failure in the middle of an erase does the same', async () => {
  const log = await logAt(redoLogBytes - 700)
  for (const byte of [8, 9]) log.append(record(byte, 600))
  const from = log.end
  const records = [record(1, 100), record(2, 500), record(3, 500)]
  log.append(records[0] as Uint8Array)
  await log.sync()
  const synced = readFileSync(path)
  log.cover(from)
  for (const bytes of records.slice(1)) log.append(bytes)
  await log.erase()
  for (const _ of powerFailures(synced)) {
    const kept = named((await tailFrom(from)).records)
    expect(kept).toEqual(named(records).slice(0, Math.max(1, kept.length)))
  }
})

test('a record that followed a lost one does not return after the next crash', async () => {
  const log = await logAt(0)
  log.append(record(1, 2000))
  log.append(record(2, 10))
  writeFileSync(path, readFileSync(path).fill(0, 512, 1024))
  const again = await reopen(0)
  await expect.poll(() => again.append(record(3, 2000))).toBe(true)
  expect(named((await tailFrom(0)).records)).toEqual(['3*2000'])
})

test('a lost sector is corruption if a later record knew it to be synced', async () => {
  const log = await logAt(0)
  log.append(record(1, 2000))
  await log.sync()
  log.append(record(2, 10))
  writeFileSync(path, readFileSync(path).fill(0, 512, 1024))
  await expect(tailFrom(0)).rejects.toThrow('broken record at 0')
})

test(
  'every flipped bit in a record is corruption, even in the last one, and beside a sector of zeros',
  { tags: 'nightly' },
  async () => {
    const from = redoLogBytes - 30
    const log = await logAt(from)
    for (const bytes of [record(1, 1), record(0, 1)]) log.append(bytes)
    const small = log.end
    log.append(record(0, 1200))
    const undetected: string[] = []
    for (let position = from; position < log.end; position += position < small ? 1 : 61) {
      for (let bit = 0; bit < 8; bit++) {
        flipBit(path, position % redoLogBytes, bit)
        if (typeof (await readRedoLog(path, from, salt)) !== 'string') undetected.push(`${position - from}.${bit}`)
        flipBit(path, position % redoLogBytes, bit)
      }
    }
    expect(undetected).toEqual([])
  },
)

test('a flipped bit outside the records is harmless', async () => {
  const log = await logAt(100)
  log.append(record(1, 1))
  for (let position = log.end; position < log.end + 40; position++) {
    flipBit(path, position, position % 8)
    expect(await tailFrom(100)).toMatchObject({ records: [record(1, 1)], isErased: false })
    flipBit(path, position, position % 8)
  }
})

test('a value cannot pose as a record without knowing the salt', async () => {
  // A record for the offset 1000 of the second lap, which claims that everything before it was synced.
  const forge = async (guess: number): Promise<Uint8Array> => {
    await createRedoLog(path)
    const log = new RedoLog(path, { ...(await tailFrom(redoLogBytes + 1000)), salt: guess })
    log.append(record(1, 1))
    await log.close()
    return readFileSync(path).subarray(0, 2000)
  }
  for (const guess of [salt, 0]) {
    const value = await forge(guess)
    const log = await logAt(0)
    log.append(value.subarray(20))
    expect(typeof (await readRedoLog(path, log.end, salt))).toBe(guess === salt ? 'string' : 'object')
  }
})

test.each(['write', 'sync', 'sync of an erase'])(
  'after a failed %s, no record is accepted until a batch covers the earlier ones',
  async (step) => {
    const log = await logAt(0)
    log.append(record(1, 10))
    const first = log.end
    log.cover(first)
    const error = new Error('EIO')
    const fail = (): never => {
      throw error
    }
    if (step === 'write') vi.spyOn(fs, 'writeSync').mockImplementationOnce(fail)
    if (step === 'sync') vi.spyOn(fs, 'fdatasyncSync').mockImplementationOnce(fail)
    if (step !== 'write') vi.spyOn(fs, 'fdatasync').mockImplementationOnce((_, done) => done(error))
    syncBuiltinESMExports()
    expect(log.append(record(2, 10))).toBe(step !== 'write')
    if (step === 'sync of an erase') await expect(log.erase()).rejects.toBe(error)
    // A second sync would succeed, although the operating system has dropped the record.
    for (let attempt = 0; attempt < 2; attempt++) expect(await log.sync()).toBe(false)
    vi.restoreAllMocks()
    syncBuiltinESMExports()
    log.cover(first)
    expect(log.append(record(3, 10))).toBe(false)
    const from = log.end
    log.cover(from)
    expect([log.append(record(4, 10)), await log.sync()]).toEqual([true, true])
    expect((await tailFrom(from)).records).toEqual([record(4, 10)])
  },
)

test('a store whose redo log is truncated, missing or that of another store is corrupt', async () => {
  const [own, other] = [join(dir, 'own'), join(dir, 'other')]
  for (const at of [own, other]) {
    await using store = await openLevelStore({ dir: at })
    await append(store, record(1, 10))
  }
  const redo = join(own, 'redo')
  for (const harm of [
    () => truncateSync(redo, redoLogBytes - 1),
    () => truncateSync(redo, 0),
    () => rmSync(redo),
    () => copyFileSync(join(other, 'redo'), redo),
  ]) {
    harm()
    expect(await codeOf(() => openLevelStore({ dir: own }))).toBe('store_corrupt')
  }
})

test('a store notices that only its redo log was rolled back', async ({ skip }) => {
  skip(process.platform !== 'linux', 'only Linux has /dev/shm')
  const appended = async (): Promise<Uint8Array | undefined> => {
    await using store = await openLevelStore({ dir, hasPeers: true })
    await commit(store, [[key, key]])
    store.takeRecords()
    await append(store, key)
    return store.continuity
  }
  const first = await appended()
  const earlier = readFileSync(path)
  expect(await appended()).toEqual(first)
  writeFileSync(path, earlier)
  expect(await appended()).not.toEqual(first)
})

test('[PU4] after compacting, the redo log has no covered record', async () => {
  await using store = await openLevelStore({ dir })
  await append(store, Buffer.from('covered-7f3a9c'))
  await commit(store, [[key, key]])
  await append(store, Buffer.from('live-88d1e4'))
  const inFile = (): string[] => readFileSync(path, 'latin1').match(/(covered|live)-\w{6}/g) ?? []
  expect(inFile()).toEqual(['covered-7f3a9c', 'live-88d1e4'])
  await store.compact()
  expect(inFile()).toEqual(['live-88d1e4'])
})
