/**
 * Keeps LevelDB away from the corrupt parts of its tables while it runs.
 *
 * LevelDB verifies no checksums when it reads or merges. A malformed block, such as one with a zeroed sector, makes it
 * abort the process or miss rows. Rejecting reads by their keys would not prevent that: an iterator reads beyond its
 * range, and LevelDB starts merges by itself. So a verification that finds such a block *masks* the table. It replaces the
 * file with a copy in which LevelDB itself rejects that block (`maskTable`), and reopens the database. Every read that
 * needs the block then fails with `store_corrupt`, and all others continue. The next start puts the original back.
 *
 * A corrupt block that is still well-formed, as after a flipped bit in a value, is not masked. The checksums of its rows
 * show which are wrong, a peer replaces those, and a compaction removes the table.
 *
 * While the file `suspect` exists, a start verifies all tables, however large the store is. It exists:
 *
 * | from | until |
 * | --- | --- |
 * | the masking of a table | a start finds all tables intact |
 * | a start that skips the tables | the node has loaded its rows, if the last stop was clean. Otherwise a corrupt table may have caused that stop, so until a verification finds none, or a clean stop |
 */
import { existsSync } from 'node:fs'
import { readdir, rename, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { ConcurrencyLimit } from '../base/async/semaphore.ts'
import { SkeinError } from '../base/errors.ts'
import { names, syncDirectory } from './data-directory-layout.ts'
import { maskTable, verifyLevelFiles, type FileCorruption, type LevelTable, type VerifyOptions } from './level-files.ts'

/** The original of a masked table has this after its name. LevelDB ignores such a file. */
const originalSuffix = '.corrupt'
/** A row that stays corrupt may be read again and again. It causes a verification at most this often. */
const minSuspicionIntervalMs = 60_000

export function isSuspect(dir: string): boolean {
  return existsSync(join(dir, names.suspect))
}

/** Never rejects, because a disk that takes no more files must keep neither a start nor a report from happening. */
export async function setSuspect(dir: string, isSet: boolean): Promise<void> {
  if (isSuspect(dir) === isSet) return
  const path = join(dir, names.suspect)
  await (isSet ? writeFile(path, '') : rm(path)).then(() => syncDirectory(dir)).catch(() => undefined)
}

/** Puts back the originals of masked tables. The caller must hold the lock, and the database must be closed. */
export async function unmaskTables(location: string): Promise<void> {
  for (const name of existsSync(location) ? await readdir(location) : []) {
    if (name.endsWith(originalSuffix))
      await rename(join(location, name), join(location, name.slice(0, -originalSuffix.length)))
  }
}

interface TablesHost {
  readonly dir: string
  /** Whether the path still holds this store's files. */
  ownsFiles(): boolean
  /** Runs `replace` while the database is closed. If that fails, the database stays closed, and calls throw `failure`. */
  whileClosed(replace: () => Promise<void>, failure: SkeinError): Promise<void>
}

export class CorruptTables {
  /** Names the first table that had to be masked. Only a quarantine or a restore repairs the store then. */
  failure: SkeinError | undefined
  /** The verification that a failed read has started. It never rejects. */
  suspicion: Promise<void> | undefined
  readonly #host: TablesHost
  readonly #location: string
  readonly #closing = new AbortController()
  /** Several verifications may run at once, and change files one at a time. */
  readonly #changes = new ConcurrencyLimit(1)
  #suspectedMs = -Infinity

  constructor(host: TablesHost) {
    this.#host = host
    this.#location = join(host.dir, names.db)
  }

  get #isOwner(): boolean {
    return !this.#closing.signal.aborted && this.#host.ownsFiles()
  }

  /** Verifies LevelDB's files, and masks each table that needs it as soon as it is found. */
  async verify(options: Pick<VerifyOptions, 'signal' | 'onFile' | 'pause'>): Promise<readonly FileCorruption[]> {
    const { corruptions } = await verifyLevelFiles(this.#location, {
      ...options,
      boundBytes: Infinity,
      live: true,
      signal: AbortSignal.any([this.#closing.signal, ...(options.signal ? [options.signal] : [])]),
      onCorruptTable: (table, corruption) => this.#changes.run(() => this.#mask(table, corruption)),
    })
    if (corruptions.length === 0) await this.trust()
    return corruptions
  }

  /** Lets the next start skip the tables, unless one is masked. */
  trust(): Promise<void> {
    return this.#changes.run(() => (this.#isOwner ? this.clearSuspect() : undefined))
  }

  /** Starts a verification because LevelDB has met corrupt data. */
  suspect(): void {
    if (this.failure !== undefined || this.suspicion !== undefined) return
    if (performance.now() - this.#suspectedMs < minSuspicionIntervalMs) return
    const end = (): void => {
      this.suspicion = undefined
      this.#suspectedMs = performance.now()
    }
    this.suspicion = this.verify({ pause: nextTurn }).then(end, end)
  }

  async #mask(table: LevelTable, { file, offset, message }: FileCorruption): Promise<void> {
    const { dir } = this.#host
    if (!this.#isOwner) return
    const copy = await maskTable(this.#location, table)
    if (copy === undefined) return
    await setSuspect(dir, true)
    const path = join(this.#location, file)
    this.failure ??= new SkeinError(
      'store_corrupt',
      `${path} is corrupt at ${offset}: ${message}. Restart the node with \`skein up --quarantine\` to resync it from its peers, or restore a backup.`,
      { dir, file: `${names.db}/${file}` },
    )
    await this.#host.whileClosed(async () => {
      // A merge has replaced the table meanwhile.
      if (!existsSync(path)) return
      if (!existsSync(path + originalSuffix)) await rename(path, path + originalSuffix)
      await writeFile(path, copy)
    }, this.failure)
  }

  /** Ends the verifications. That of a failed read finishes first, because the read may have ended a start. */
  async stop(): Promise<void> {
    await this.suspicion
    this.#closing.abort(new SkeinError('closed', `The store in ${this.#host.dir} is closed.`))
    await this.#changes.run(() => undefined)
  }

  /** Like `trust`, for a store that is closing and still holds its lock. */
  async clearSuspect(): Promise<void> {
    if (this.failure === undefined) await setSuspect(this.#host.dir, false)
  }
}
