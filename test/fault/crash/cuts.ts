/**
 * Simulated power cuts. A script runs on the real store. After each commit and before each sync, the
 * directory's files are captured, with the extent to which each was synced. From each capture, the states that a power cut could leave are derived and
 * opened with `openNode`. Only bytes that were never synced are altered. Writes acknowledged at `disk` durability must
 * survive, the survivors must form a prefix, and failing to open is as much a violation as losing a write.
 */
import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { prng, type Prng } from '../../../src/base/prng.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openLevelStore } from '../../../src/store/level.ts'
import { redoLogBytes } from '../../../src/store/redo-log.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import { DiskWatch, layOut, removeOrphans, type Capture, type RedoWrite } from './disk.ts'
import { inspect } from './inspect.ts'
import { count, type Counters, type Job, type Progress, type Report, type Violation } from './jobs.ts'
import { Ledger } from './ledger.ts'
import { injectBelowStore, nodeOver, faultyStore } from './inject.ts'
import { make, pad, scratchDeletion, Workload, type Operation } from './workload.ts'

/** A captured state, with what the driver knew at that time. */
export interface Moment {
  readonly label: string
  readonly capture: Capture
  /** Operations issued by then. */
  readonly issued: number
  /** Those acknowledged at `disk` durability, or flushed. */
  readonly synced: ReadonlySet<string>
}

export interface Script {
  readonly ledger: Ledger
  readonly moments: readonly Moment[]
}

/** Small, so that one script uses several logs and compacts tables. LevelDB accepts no less. */
export const writeBufferBytes: number = 64 * 1024

const commitsPerCleanUp = 17

export const lastCommit = 'after the last commit'

export interface ScriptSettings {
  readonly dir: string
  /** For the files of the watcher. */
  readonly scratch: string
  readonly commits: number
  readonly chance: Prng
  readonly name: string
  readonly job: Job
}

/** Runs a script of commits. The directory stays as it is after closing. */
export async function runScript({ dir, scratch, commits, chance, name, job }: ScriptSettings): Promise<Script> {
  const watch = await DiskWatch.start(dir, scratch)
  const ledger = new Ledger()
  const moments: Moment[] = []
  const synced = new Set<string>()
  const prunes = chance.chance(0.3)
  const workload = new Workload(chance, name, { prunes: false, deletesSpaces: false, hasLargeEntry: true })
  const openIt = async (): Promise<[SkeinNode, Sessions]> => {
    const store = await openLevelStore({ dir, writeBufferBytes })
    const opened = await nodeOver(dir, faultyStore(store, job.inject))
    return [opened, await Sessions.open(opened)]
  }
  injectBelowStore(job.inject)
  let [node, sessions] = await openIt()
  let issued = 0
  const take = (label: string): void => {
    moments.push({ label, capture: watch.capture(), issued, synced: new Set(synced) })
  }
  const write = (operation: Operation): Promise<unknown> => {
    const called = `${name}.${++issued}`
    ledger.issue(called, operation)
    const { outcome, durable } = make(node, operation, called, sessions)
    ledger.made(called, outcome)
    workload.made(operation, outcome)
    return durable.then(() => {
      ledger.acknowledge(called)
      if (operation.kind === 'delete-space' || (operation.kind === 'write' && operation.durability === 'disk'))
        synced.add(called)
    })
  }
  const flush = async (): Promise<void> => {
    const items = [...ledger.items]
    await node.flush()
    for (const item of items) synced.add(item.name)
  }
  let commit = 1
  let flushing = Promise.resolve()
  let cleaning = Promise.resolve()
  take('after the first opening')
  watch.onSync = (what) => take(`during ${what}, in commit ${commit}`)
  try {
    for (; commit <= commits; commit++) {
      // Alternate with stretches of mostly `os` writes, so that many records are unsynced at once.
      const lazy = Math.floor(commit / 20) % 2 === 1
      const durability = chance.chance(lazy ? 0.1 : 0.5) ? 'disk' : 'os'
      const acknowledged: Promise<unknown>[] = []
      if (chance.chance(0.02)) acknowledged.push(write(scratchDeletion(node)))
      else if (prunes && chance.chance(0.03)) acknowledged.push(write({ kind: 'prune' }))
      if (chance.chance(0.2)) pad(node, chance)
      for (let burst = 1 + chance.below(6); burst > 0; burst--) {
        const operation = workload.next(node)
        acknowledged.push(write(operation.kind === 'write' ? { ...operation, durability } : operation))
      }
      // The next commits do not wait for this checkpoint.
      if (chance.chance(0.05)) flushing = flush()
      // Nor for this clean-up, so that some states have the tables of an unfinished merge.
      if (commit % commitsPerCleanUp === 0) cleaning = node.cleaner.run()
      await Promise.all(acknowledged)
      take(`after commit ${commit} (${durability})`)
      if (commit < commits && chance.chance(0.03)) {
        await Promise.all([flushing, cleaning])
        await node.close()
        take(`after the close that followed commit ${commit}`)
        ;[node, sessions] = await openIt()
        take(`after the opening that followed commit ${commit}`)
      }
    }
    await Promise.all([flushing, cleaning])
    // Leave some records that no checkpoint covers.
    for (const durability of ['os', 'disk', 'os'] as const) {
      const parts = [{ kind: 'set', key: 'register/last', value: `${name}.${issued}` }] as const
      await write({ kind: 'write', space: 'work', agent: 'ann', durability, parts })
    }
    take(lastCommit)
  } finally {
    await node.close()
    watch.stop()
  }
  take('after the last close')
  return { ledger, moments }
}

// --- what a power cut may leave -------------------------------------------------------------------------------------

interface Cut {
  readonly name: string
  /**
   * Bytes of a log. The first `synced` are on the disk, and the others may have any content. Undefined if the file is
   * missing.
   */
  log(bytes: Uint8Array, synced: number, chance: Prng): Uint8Array | undefined
  /** What reaches the disk of the unsynced writes to the redo log. */
  redo(writes: readonly RedoWrite[], chance: Prng): readonly RedoWrite[]
}

function sectors(size: number): Cut {
  return {
    name: `lost sectors of ${size}`,
    log(bytes, synced, chance) {
      const left = bytes.slice()
      const share = chance.pick([0.1, 0.5, 0.9])
      for (let at = synced - (synced % size); at < left.length; at += size) {
        if (chance.chance(share)) left.fill(0, Math.max(at, synced), Math.min(at + size, left.length))
      }
      return left
    },
    // Each sector keeps the content that it had at some time since the last sync.
    redo(writes, chance) {
      const share = chance.pick([0.02, 0.1, 0.5, 0.9])
      const stale = new Set<number>()
      return inSectors(writes, size).filter(({ offset }) => {
        const sector = Math.floor(offset / size)
        if (chance.chance(share)) stale.add(sector)
        return !stale.has(sector)
      })
    },
  }
}

function inSectors(writes: readonly RedoWrite[], size: number): RedoWrite[] {
  const parts: RedoWrite[] = []
  for (const { offset, bytes } of writes) {
    for (let at = 0; at < bytes.length;) {
      const end = at + size - ((offset + at) % size)
      parts.push({ offset: offset + at, bytes: bytes.subarray(at, end) })
      at = end
    }
  }
  return parts
}

function torn(writes: readonly RedoWrite[], chance: Prng): readonly RedoWrite[] {
  const parts = inSectors(writes, 512)
  return parts.slice(0, chance.below(parts.length + 1))
}

const cuts: readonly Cut[] = [
  {
    name: 'all unsynced lost',
    log: (bytes, synced) => (synced === 0 ? undefined : bytes.slice(0, synced)),
    redo: () => [],
  },
  { name: 'all kept', log: (bytes) => bytes, redo: (writes) => writes },
  {
    name: 'torn',
    log: (bytes, synced, chance) => bytes.slice(0, synced + chance.below(bytes.length - synced + 1)),
    redo: torn,
  },
  { name: 'size without data', log: (bytes, synced) => bytes.slice().fill(0, synced), redo: torn },
  { name: 'only the redo log kept', log: (bytes, synced) => bytes.slice(0, synced), redo: (writes) => writes },
  { name: 'only the database kept', log: (bytes) => bytes, redo: () => [] },
  sectors(512),
  sectors(4096),
  {
    name: 'one bit flipped',
    // In the redo log that is corruption, which flips.ts covers.
    redo: torn,
    log(bytes, synced, chance) {
      if (bytes.length === synced) return bytes
      const left = bytes.slice()
      const at = synced + chance.below(bytes.length - synced)
      left[at] = (left[at] as number) ^ (1 << chance.below(8))
      return left
    },
  },
]

/** Each page of the high-water mark file may hold any version since its last sync. */
function cutMark(marks: readonly Uint8Array[], chance: Prng): Uint8Array[] {
  if (marks.length === 0) return []
  const mark = (chance.pick(marks) as Uint8Array).slice()
  const other = chance.pick(marks)
  if (chance.chance(0.5) && other.length === mark.length) mark.set(other.subarray(4096), 4096)
  return [mark]
}

function derive(capture: Capture, cut: Cut, chance: Prng): Capture {
  const logs: { name: string; bytes: Uint8Array; synced: number }[] = []
  for (const log of capture.logs) {
    const bytes = cut.log(log.bytes, log.synced, chance)
    if (bytes !== undefined) logs.push({ ...log, bytes })
  }
  const { writes, synced } = capture.redo
  const redo = { writes: [...writes.slice(0, synced), ...cut.redo(writes.slice(synced), chance)], synced }
  return { ...capture, logs, redo, marks: cutMark(capture.marks, chance) }
}

/** Names what is not on the disk yet. */
function atRisk({ logs, redo }: Capture): string[] {
  const writes = redo.writes.slice(redo.synced)
  // A record has a marker at both ends, and an erase is far longer than any run of zeros in a record.
  const isErase = ({ bytes }: RedoWrite): boolean => bytes.length > 32 && bytes[0] === 0 && bytes.at(-1) === 0
  const appends = writes.filter((write) => !isErase(write))
  return Object.entries({
    'a checkpoint': logs.some(({ bytes, synced }) => bytes.length > synced),
    'an append': appends.length > 0,
    'an erase': appends.length < writes.length,
    'a wrap-around': appends.some(({ offset, bytes }) => offset + bytes.length === redoLogBytes),
  }).flatMap(([name, isAtRisk]) => (isAtRisk ? [name] : []))
}

/** A commit gives about two states, so that each state is tested about once. */
const commitsOf = (points: number): number => Math.min(250, Math.max(20, Math.floor(0.5 * points)))

export async function runCuts(job: Job, progress: Progress): Promise<Report> {
  const chance = prng(job.seed)
  const figures: Counters = {}
  const violations: Violation[] = []
  const scratch = join(job.dir, 'scratch')
  mkdirSync(scratch, { recursive: true })
  const settings = { dir: join(job.dir, 'data'), scratch, commits: commitsOf(job.points), name: `c${job.number}`, job }
  const { ledger, moments } = await runScript({ ...settings, chance: chance.fork(1) })
  count(figures, 'commits of scripts', settings.commits)
  for (let point = 1; point <= job.points; point++) {
    // Take the captures in order, and apply a random kind of power cut to each.
    const moment = moments[Math.floor(((point - 1) / job.points) * moments.length)] as Moment
    const unsynced = atRisk(moment.capture)
    const isOpen = unsynced.length > 0
    const cut = isOpen ? chance.pick(cuts) : (cuts[1] as Cut)
    const dir = join(job.dir, `cut-${point}`)
    const derived = derive(moment.capture, cut, chance)
    layOut(dir, derived)
    if (point % 2 === 0) count(figures, 'orphan tables removed after cuts', await removeOrphans(dir))
    const { findings, settlement } = await inspect({
      dir,
      ledger,
      count: moment.issued,
      isAcknowledged: ({ name }) => moment.synced.has(name),
    })
    count(figures, 'cuts')
    count(figures, isOpen ? `cut: ${cut.name}` : 'cut: nothing was unsynced')
    for (const name of unsynced) count(figures, `cut during ${name}`)
    count(figures, 'acknowledged writes checked', settlement?.acknowledged ?? 0)
    progress({ cuts: 1 })
    rmSync(dir, { recursive: true, force: true })
    if (findings.length === 0) continue
    // Lay the state out again, because opening has modified the first copy.
    const kept = `${dir}-evidence`
    layOut(kept, derived)
    const where = `cut ${point}: ${cut.name}, ${moment.label} (unsynced: ${unsynced.join(', ') || 'nothing'})`
    for (const finding of findings)
      violations.push({ ...finding, phase: job.phase, job: job.number, point: where, kept })
  }
  for (const used of violations.length === 0 ? [job.dir] : [scratch, settings.dir])
    rmSync(used, { recursive: true, force: true })
  return { figures, violations }
}
