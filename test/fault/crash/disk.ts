/**
 * Tracks which parts of a data directory are certainly on disk, and which are only in the page cache. Syncs are
 * observed where they leave JavaScript (`level` batches, FileHandle.sync, fsync). Those inside LevelDB are known from
 * its source: tables and the manifest are synced before anything refers to them, and a log is synced only by a synced
 * write to that log.
 */
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { open } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { Level } from 'level'
import { checksum32 } from '../../../src/base/encoding/murmur-hash.ts'

/** The content of the directory at one moment. */
export interface Capture {
  readonly label: string
  /** Logs with their bytes, in their order, and how many of those bytes are on the disk. */
  readonly logs: readonly { readonly name: string; readonly bytes: Uint8Array; readonly synced: number }[]
  /** Tables, manifest, CURRENT and format, whole. */
  readonly others: ReadonlyMap<string, Uint8Array>
  /**
   * The versions of the high-water mark file since its last sync, oldest first. Each page on disk may be from any of
   * them.
   */
  readonly marks: readonly Uint8Array[]
}

/** Watches one directory at a time in this process. */
export class DiskWatch {
  readonly dir: string
  /** Bytes of each log that are on the disk. */
  #synced = new Map<string, number>()
  #syncedBefore = new Map<string, number>()
  readonly #tables = new Map<string, Uint8Array>()
  #marks: Uint8Array[] = []
  #marksBefore: readonly Uint8Array[] = []

  private constructor(dir: string) {
    this.dir = dir
  }

  static async start(dir: string, scratch: string): Promise<DiskWatch> {
    await patch(scratch)
    return (current = new DiskWatch(dir))
  }

  /** A finished table never changes, and its number is not used again. So one copy serves many records. */
  #table(path: string): Uint8Array {
    const { size, mtimeMs } = fs.statSync(path)
    const version = `${path} ${size} ${mtimeMs}`
    let bytes = this.#tables.get(version)
    if (bytes === undefined) this.#tables.set(version, (bytes = read(path)))
    return bytes
  }

  get #db(): string {
    return join(this.dir, 'db')
  }

  /** Called before and after every write, so that no version of the mark goes unseen. */
  noteMark(): void {
    const bytes = readIfThere(join(this.dir, 'mark'))
    if (bytes === undefined) return
    const last = this.#marks.at(-1)
    if (last === undefined || !Buffer.from(last).equals(bytes)) this.#marks.push(bytes)
  }

  /** After a synced write, the newest log is on the disk up to its end. */
  syncedWrite(location: string): void {
    if (location !== this.#db) return
    const newest = logNames(this.#db).at(-1)
    if (newest !== undefined) this.syncedFile(join(this.#db, newest))
  }

  syncedFile(path: string): void {
    if (path === join(this.dir, 'mark')) {
      this.noteMark()
      this.#marks.splice(0, this.#marks.length - 1)
    } else if (dirname(path) === this.#db && path.endsWith('.log')) {
      this.#synced.set(basename(path), fs.statSync(path).size)
    }
  }

  /**
   * The state after a commit. If nothing was acknowledged yet, also the state during it: the same bytes, of which only
   * the earlier ones are synced.
   */
  capture(label: string): { readonly after: Capture; readonly during: Capture } {
    this.noteMark()
    for (;;) {
      const before = listing(this.#db)
      const logs: { name: string; bytes: Uint8Array }[] = []
      const others = new Map<string, Uint8Array>()
      try {
        for (const name of fs.readdirSync(this.#db).sort()) {
          const path = join(this.#db, name)
          if (name.endsWith('.log')) logs.push({ name, bytes: read(path) })
          else if (name.endsWith('.ldb')) others.set(`db/${name}`, this.#table(path))
          else if (name === 'CURRENT' || name.startsWith('MANIFEST')) others.set(`db/${name}`, read(path))
        }
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
        continue
      }
      // A compaction ran meanwhile, so this state never existed.
      if (listing(this.#db) !== before) continue
      others.set('format', read(join(this.dir, 'format')))
      // Synced before the first batch, and never written again.
      const identity = readIfThere(join(this.dir, 'identity.key'))
      if (identity !== undefined) others.set('identity.key', identity)
      const state = (kind: string, synced: ReadonlyMap<string, number>, marks: readonly Uint8Array[]): Capture => ({
        label: `${kind} ${label}`,
        others,
        marks,
        logs: logs.map((log) => ({ ...log, synced: Math.min(synced.get(log.name) ?? 0, log.bytes.length) })),
      })
      const during = state('during', this.#syncedBefore, this.#marksBefore)
      const after = state('after', this.#synced, [...this.#marks])
      this.#syncedBefore = new Map(this.#synced)
      this.#marksBefore = [...this.#marks]
      return { after, during }
    }
  }
}

let current: DiskWatch | undefined
let patched: Promise<void> | undefined

interface Chained {
  readonly db: { readonly location?: string }
  _write(options: { readonly sync: boolean }): Promise<void>
}

/** Installed once in a process. The calls are passed on and recorded. */
function patch(scratch: string): Promise<void> {
  return (patched ??= (async () => {
    const database = new Level(join(scratch, 'patched'))
    await database.open()
    const batch = database.batch()
    const chained = Object.getPrototypeOf(batch) as Chained
    await batch.close()
    await database.close()
    const write = Reflect.get(chained, '_write') as Chained['_write']
    chained._write = async function (this: Chained, options) {
      current?.noteMark()
      await write.call(this, options)
      if (options.sync && this.db.location !== undefined) current?.syncedWrite(this.db.location)
    }
    const { fsync, fsyncSync } = fs
    const pathOf = (file: number): string => fs.readlinkSync(`/proc/self/fd/${file}`)
    fs.fsyncSync = (file) => {
      fsyncSync(file)
      current?.syncedFile(pathOf(file))
    }
    const noted = (file: number, done: fs.NoParamCallback): void => {
      const path = pathOf(file)
      fsync(file, (error) => {
        if (error === null) current?.syncedFile(path)
        done(error)
      })
    }
    fs.fsync = Object.assign(noted, fsync)
    syncBuiltinESMExports()
    const handle = await open(join(scratch, 'handle'), 'w')
    const prototype = Object.getPrototypeOf(handle) as { sync(this: { fd: number }): Promise<void> }
    await handle.close()
    const sync = Reflect.get(prototype, 'sync') as typeof prototype.sync
    prototype.sync = async function () {
      const path = pathOf(this.fd)
      await sync.call(this)
      current?.syncedFile(path)
    }
  })())
}

function logNames(db: string): string[] {
  return fs
    .readdirSync(db)
    .filter((name) => name.endsWith('.log'))
    .sort()
}

function listing(db: string): string {
  return fs
    .readdirSync(db)
    .sort()
    .map((name) => {
      const facts = fs.statSync(join(db, name), { throwIfNoEntry: false })
      // LevelDB's own text log (LOG) does not matter.
      return name.startsWith('LOG') ? '' : `${name} ${facts?.size} ${facts?.mtimeMs} ${facts?.ino}`
    })
    .join('\n')
}

/** Copies the bytes: slices of a Buffer would all be views of one. */
function read(path: string): Uint8Array {
  return new Uint8Array(fs.readFileSync(path))
}

function readIfThere(path: string): Uint8Array | undefined {
  try {
    return read(path)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw error
  }
}

/** Writes a state into a directory. */
export function layOut(dir: string, { logs, others, marks }: Capture): void {
  fs.mkdirSync(join(dir, 'db'), { recursive: true })
  for (const [name, bytes] of others) fs.writeFileSync(join(dir, name), bytes)
  for (const { name, bytes } of logs) fs.writeFileSync(join(dir, 'db', name), bytes)
  const mark = marks.at(-1)
  if (mark !== undefined) fs.writeFileSync(join(dir, 'mark'), mark)
}

const slotBytes = 128
const magic = 0x4b4d4b53

/** Rewrites the high-water mark file as if the machine had rebooted, as it does after a power cut. */
export function ofAnotherBoot(mark: Uint8Array): Uint8Array {
  const bytes = mark.slice()
  for (const at of [0, 4096]) {
    if (bytes.length < at + slotBytes) continue
    const view = new DataView(bytes.buffer, bytes.byteOffset + at, slotBytes)
    if (view.getUint32(0, true) !== magic) continue
    bytes.fill(0xb0, at + 80, at + 96)
    view.setUint32(slotBytes - 4, checksum32(bytes, at, at + slotBytes - 4, magic), true)
  }
  return bytes
}
