/**
 * Tracks which parts of a data directory are certainly on disk, and which are only in the page cache. Syncs are
 * observed where they leave JavaScript (`level` batches, fsync, fdatasync), and so are the writes to the redo log. Those inside LevelDB are known from
 * its source: tables and the manifest are synced before anything refers to them, and a log is synced only by a synced
 * write to that log.
 */
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { Level } from 'level'
import { listOrphanTables, removeOrphanTables } from '../../../src/store/level-files.ts'
import { redoLogBytes } from '../../../src/store/redo-log.ts'

export interface RedoWrite {
  readonly offset: number
  readonly bytes: Uint8Array
}

/** The content of the directory at one moment. */
export interface Capture {
  /** Logs with their bytes, in their order, and how many of those bytes are on the disk. */
  readonly logs: readonly { readonly name: string; readonly bytes: Uint8Array; readonly synced: number }[]
  /** Tables, manifest, CURRENT and format, whole. */
  readonly others: ReadonlyMap<string, Uint8Array>
  /**
   * The versions of the high-water mark file since its last sync, oldest first. Each page on disk may be from any of
   * them.
   */
  readonly marks: readonly Uint8Array[]
  /** All writes to the redo log since its creation, and how many of them are on the disk. */
  readonly redo: { readonly writes: readonly RedoWrite[]; readonly synced: number }
}

/** Watches one directory at a time in this process. */
export class DiskWatch {
  readonly dir: string
  /** Bytes of each log that are on the disk. */
  readonly #synced = new Map<string, number>()
  readonly #tables = new Map<string, Uint8Array>()
  readonly #marks: Uint8Array[] = []
  readonly #redoWrites: RedoWrite[] = []
  #redoSynced = 0
  /** Called just before a sync takes effect, which is when a power cut can take the most. */
  onSync: ((what: 'a checkpoint' | 'a sync of the redo log') => void) | undefined

  private constructor(dir: string) {
    this.dir = dir
  }

  static async start(dir: string, scratch: string): Promise<DiskWatch> {
    await patch(scratch)
    return (current = new DiskWatch(dir))
  }

  stop(): void {
    current = undefined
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

  /**
   * Call it when a synced write begins, and call the result when it has succeeded. The log that has grown is then
   * on the disk up to its end. It need not be the newest, because a compaction starts new logs.
   */
  writing(location: string | undefined): () => void {
    if (location !== this.#db) return () => undefined
    const before = new Map(logSizes(this.#db))
    return () => {
      this.onSync?.('a checkpoint')
      for (const [name, size] of logSizes(this.#db)) if (size > (before.get(name) ?? 0)) this.#synced.set(name, size)
    }
  }

  wrote(file: number, bytes: Uint8Array, offset: number): void {
    if (pathOf(file) === join(this.dir, 'redo')) this.#redoWrites.push({ offset, bytes: new Uint8Array(bytes) })
  }

  /** Call it when a sync begins, and call the result when the sync has succeeded. */
  syncing(file: number): () => void {
    const path = pathOf(file)
    if (path === join(this.dir, 'mark')) {
      this.noteMark()
      const oldest = this.#marks.at(-1) as Uint8Array
      return () => void this.#marks.splice(0, this.#marks.indexOf(oldest))
    }
    const { length } = this.#redoWrites
    return () => {
      if (path !== join(this.dir, 'redo') || length <= this.#redoSynced) return
      this.onSync?.('a sync of the redo log')
      this.#redoSynced = length
    }
  }

  capture(): Capture {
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
      return {
        others,
        marks: [...this.#marks],
        logs: logs.map((log) => ({ ...log, synced: Math.min(this.#synced.get(log.name) ?? 0, log.bytes.length) })),
        redo: { writes: [...this.#redoWrites], synced: this.#redoSynced },
      }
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
      const written = options.sync ? current?.writing(this.db.location) : undefined
      await write.call(this, options)
      written?.()
    }
    for (const name of ['fsync', 'fdatasync'] as const) {
      const [sync, syncNow] = [fs[name], fs[`${name}Sync`]]
      const noted = (file: number, done: fs.NoParamCallback): void => {
        const synced = current?.syncing(file)
        sync(file, (error) => {
          if (error === null) synced?.()
          done(error)
        })
      }
      fs[name] = noted as typeof sync
      fs[`${name}Sync`] = (file) => {
        const synced = current?.syncing(file)
        syncNow(file)
        synced?.()
      }
    }
    const wrote = ([file, bytes, start, length, offset]: readonly unknown[]): void => {
      if (bytes instanceof Uint8Array && typeof offset === 'number')
        current?.wrote(file as number, bytes.subarray(start as number).subarray(0, length as number), offset)
    }
    fs.writeSync = new Proxy(fs.writeSync, {
      apply(target, self, args: unknown[]) {
        const written: unknown = Reflect.apply(target, self, args)
        wrote(args)
        return written
      },
    })
    fs.write = new Proxy(fs.write, {
      apply(target, self, args: unknown[]) {
        const done = args.pop() as (error: unknown, ...results: unknown[]) => void
        const noted: typeof done = (error, ...results) => {
          if (error === null) wrote(args)
          done(error, ...results)
        }
        Reflect.apply(target, self, [...args, noted])
      },
    })
    syncBuiltinESMExports()
  })())
}

function pathOf(file: number): string {
  return fs.readlinkSync(`/proc/self/fd/${file}`)
}

function logSizes(db: string): [name: string, size: number][] {
  return fs
    .readdirSync(db)
    .filter((name) => name.endsWith('.log'))
    .map((name) => [name, fs.statSync(join(db, name), { throwIfNoEntry: false })?.size ?? 0])
}

/** Describes LevelDB's files. It differs whenever one of them has changed. */
export function listing(db: string): string {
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
export function layOut(dir: string, { logs, others, marks, redo }: Capture): void {
  fs.mkdirSync(join(dir, 'db'), { recursive: true })
  for (const [name, bytes] of others) fs.writeFileSync(join(dir, name), bytes)
  for (const { name, bytes } of logs) fs.writeFileSync(join(dir, 'db', name), bytes)
  const mark = marks.at(-1)
  if (mark !== undefined) fs.writeFileSync(join(dir, 'mark'), mark)
  const ring = new Uint8Array(redoLogBytes)
  for (const { offset, bytes } of redo.writes) ring.set(bytes, offset)
  fs.writeFileSync(join(dir, 'redo'), ring)
}

/** Removes the tables that a start on a full disk would remove, and returns their number. */
export async function removeOrphans(dir: string): Promise<number> {
  const { length } = await listOrphanTables(join(dir, 'db'))
  await removeOrphanTables(join(dir, 'db'))
  return length
}
