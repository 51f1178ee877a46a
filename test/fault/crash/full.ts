/**
 * A full disk, simulated by mounting a small file system. Writes must be rejected with `store_full`, reads must work,
 * acknowledged writes must survive, and the node must recover once space is freed.
 *
 * Each round first leaves a part of the reserve, in which deletions must be accepted and survive. It then fills the disk
 * without the node seeing it, as with a quota, so that the store meets the error itself.
 *
 * The redo log needs no new space, so it acknowledges writes until a checkpoint fails. In two rounds of three, the node
 * is then killed or closed, and must serve and back up those writes after a start on the disk that is still full.
 */
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, rmSync, statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { backup, openNode, restore, SkeinError, type SkeinNode } from '../../../src/index.ts'
import { prng } from '../../../src/base/prng.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import { listing } from './disk.ts'
import { Findings } from './findings.ts'
import { checkResponses, failure, inspect } from './inspect.ts'
import { count, type Counters, type Job, type Progress, type Report } from './jobs.ts'
import { Ledger, type Settlement } from './ledger.ts'
import { make, pad, Workload, type Operation } from './workload.ts'

/** Space for a database with two full write buffers, and for the reserve. */
const sizeMiB = 160
const mebibyte = 1024 * 1024
/** Generous: the node retries at least every 5 s. */
const timeoutMs = 60_000

const ends = ['killed', 'closed', 'kept running'] as const

export async function runFull(job: Job, progress: Progress): Promise<Report> {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) {
    return { figures: {}, violations: [], skipped: 'mounting a small file system takes root on Linux' }
  }
  const mount = join(job.dir, 'disk')
  mkdirSync(mount, { recursive: true })
  try {
    system('mount', ['-t', 'tmpfs', '-o', `size=${sizeMiB}m`, 'tmpfs', mount])
  } catch (error) {
    rmSync(job.dir, { recursive: true, force: true })
    return {
      figures: {},
      violations: [],
      skipped: `a tmpfs cannot be mounted here: ${(error as Error).message.split('\n').at(-2) ?? ''}`,
    }
  }
  // If this throws, the node is still open on that disk. The disk is removed at once and the node ends with the
  // process, so that no later error hides the first.
  const unmount = (): void => system('umount', ['--lazy', mount])
  process.once('exit', unmount)
  try {
    return await onSmallDisk(job, mount, progress)
  } finally {
    process.off('exit', unmount)
    unmount()
    rmSync(job.dir, { recursive: true, force: true })
  }
}

async function onSmallDisk(job: Job, mount: string, progress: Progress): Promise<Report> {
  const chance = prng(job.seed)
  const figures: Counters = {}
  const findings = new Findings()
  const dir = join(mount, 'data')
  const ballast = join(mount, 'ballast')
  const ledger = new Ledger()
  let node = await openNode({ dir })
  let sessions = await Sessions.open(node)
  const newWorkload = (round: number): Workload =>
    new Workload(chance, `d${job.number}.${round}`, { prunes: false, deletesSpaces: false })
  let workload = newWorkload(0)
  let written = 0
  let isStopping = false
  const pending: Promise<void>[] = []
  /** Makes one write. Returns the error code if it was rejected. */
  const write = (operation: Operation = workload.next(node)): string | undefined => {
    const name = `d${job.number}.${++written}`
    ledger.issue(name, operation)
    const { outcome, durable } = make(node, operation, name, sessions)
    ledger.made(name, outcome)
    workload.made(operation, outcome)
    pending.push(
      durable.then(
        () => ledger.acknowledge(name),
        (error: unknown) => {
          if (!isStopping) findings.add('full', `${name} was given up: ${String(error)}`)
        },
      ),
    )
    return outcome.error
  }
  const acknowledged = (): number => ledger.items.filter((item) => item.acknowledged && item.outcome?.dot).length
  /** Checks the state that a kill would leave now, in a copy on a disk with space. */
  const inspectCopy = async (): Promise<Settlement | undefined> => {
    const copy = join(job.dir, 'copy')
    copyAll(dir, copy)
    const items = new Set(ledger.items.filter((item) => item.acknowledged))
    const inspection = await inspect({ dir: copy, ledger, isAcknowledged: (item) => items.has(item) })
    findings.addAll(inspection.findings)
    count(figures, 'acknowledged writes checked', inspection.settlement?.acknowledged ?? 0)
    rmSync(copy, { recursive: true, force: true })
    return inspection.settlement
  }
  const reaches = async (state: string): Promise<boolean> => {
    const deadline = performance.now() + timeoutMs
    while (node.status().state !== state && performance.now() < deadline) await sleep(5)
    return node.status().state === state
  }
  const deleteInReserve = async (problem: (message: string) => void): Promise<void> => {
    const writer = { kind: 'write', space: 'work', agent: 'ann', durability: 'disk', hasKey: true } as const
    const key = 'counter/reserve'
    write({ ...writer, parts: [{ kind: 'incr', key, amount: 1 }] })
    fill(ballast, mount, 8 * mebibyte)
    if (!(await reaches('full'))) problem('the node does not report that only its reserve is left')
    findings.addAll(readWhileFull(node))
    const error = write({ ...writer, parts: [{ kind: 'delete', key }] })
    if (error !== undefined) problem(`a deletion within the reserve failed with ${error}`)
    for (let i = 0; i < 100; i++) write()
    await Promise.all(pending.splice(0))
    await inspectCopy()
    rmSync(ballast)
    if (!(await reaches('open'))) problem('the node rejects writes although its reserve is free again')
    // This waits for the clean-up that the node has begun, which would free space after the disk is filled again.
    await node.cleaner.run()
  }
  // `readWhileFull` needs these registers, which the random workload may not write before the disk first fills.
  const trio = ['a', 'b', 'c'].map((letter) => ({ kind: 'set', key: `register/tx-${letter}`, value: 'first' }) as const)
  write({ kind: 'write', space: 'work', agent: 'ann', durability: 'disk', hasKey: true, parts: trio })
  for (let round = 1; round <= job.points && findings.list.length === 0; round++) {
    const end = ends[(round - 1) % ends.length] as (typeof ends)[number]
    const problem = (message: string): void => findings.add('full', `round ${round} (${end}): ${message}`)
    for (let i = 0; i < 100; i++) write()
    await deleteInReserve(problem)
    // An expiry or a full redo log needs a checkpoint at once. The first round, which may be the only one, has neither.
    if (round === 1) await sleep(600)
    else pad(node, chance)
    await Promise.all(pending.splice(0))
    await node.flush()
    node.store.diskSpace = () => undefined
    fill(ballast, mount, chance.chance(0.5) ? 0 : chance.below(48 * 1024))
    // Values expire meanwhile, and their deletion is due again after the restart.
    if (round % 2 === 0) await sleep(700)
    const before = acknowledged()
    // The workload soon makes a change that needs a checkpoint, so begin with writes that the redo log can hold.
    for (let left = 1 + chance.below(20); left > 0; left--) {
      const parts = [{ kind: 'incr', key: 'counter/full', amount: 1 }] as const
      write({ kind: 'write', space: 'work', agent: 'ann', durability: 'disk', hasKey: true, parts })
      await Promise.race([pending.at(-1), sleep(100)])
    }
    let rejected: string | undefined
    const deadline = Date.now() + timeoutMs
    while (rejected !== 'store_full' && Date.now() < deadline) {
      rejected = write()
      if (chance.chance(0.02)) pad(node, chance)
      await sleep(1)
    }
    if (rejected !== 'store_full')
      problem(`no write was rejected with store_full on a full disk (last: ${rejected ?? 'accepted'})`)
    count(figures, 'disks filled')
    count(figures, 'acknowledged on a full disk', acknowledged() - before)
    try {
      findings.addAll(readWhileFull(node))
    } catch (error) {
      problem(`reading on a full disk: ${String(error)}`)
    }
    if (end === 'kept running') await inspectCopy()
    else {
      const killed = join(job.dir, 'killed')
      if (end === 'killed') copyAll(dir, killed)
      const known = new Set(ledger.items.filter((item) => item.acknowledged))
      isStopping = true
      await node.close()
      await Promise.all(pending.splice(0))
      isStopping = false
      if (end === 'killed') {
        for (const item of ledger.items) item.acknowledged = known.has(item)
        for (const path of [ballast, dir]) rmSync(path, { recursive: true })
        copyAll(killed, dir)
        rmSync(killed, { recursive: true })
      }
      fill(ballast, mount, 0)
      const settlement = await inspectCopy()
      if (settlement === undefined) break
      try {
        node = await openNode({ dir })
        findings.addAll(await settlement.model.compare(node))
        findings.addAll(await checkResponses(node, ledger, settlement))
        const file = join(job.dir, `backup-${round}`)
        await backup(node, file)
        await restore(file, `${file}.restored`)
        await using restored = await openNode({ dir: `${file}.restored` })
        findings.addAll(await settlement.model.compare(restored))
        findings.addAll(readWhileFull(node))
        sessions = await Sessions.open(node)
      } catch (error) {
        findings.addAll([failure(`round ${round}: starting on a full disk`, error)])
        break
      }
      count(figures, `${end} on a full disk`)
      ledger.fold(settlement)
      workload = newWorkload(round)
    }
    rmSync(ballast)
    delete node.store.diskSpace
    const freedAt = performance.now()
    if (!(await reaches('open'))) {
      problem(`${timeoutMs} ms after space was freed it is still ${node.status().state}`)
      break
    }
    figures['slowest recovery ms'] = Math.max(
      figures['slowest recovery ms'] ?? 0,
      Math.round(performance.now() - freedAt),
    )
    await Promise.all(pending.splice(0))
    if (write() === 'store_full') problem('the node reports that it is open, but rejects writes')
    await Promise.all(pending.splice(0))
    await inspectCopy()
    progress({ 'disks filled': 1 })
  }
  await node.close()
  const violations = findings.list.map((finding) => ({
    ...finding,
    phase: job.phase,
    job: job.number,
    point: `a tmpfs of ${sizeMiB} MiB`,
  }))
  return { figures, violations }
}

/** Copies the state that a kill would leave. If LevelDB changes its files meanwhile, everything is copied again. */
function copyAll(from: string, to: string): void {
  const db = join(from, 'db')
  for (let left = 100; left > 0; left--) {
    const before = listing(db)
    try {
      cpSync(from, to, { recursive: true })
      if (listing(db) === before) return
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    }
    rmSync(to, { recursive: true, force: true })
  }
  throw new Error(`${db} kept changing while it was copied`)
}

function system(command: string, args: readonly string[]): void {
  execFileSync(command, args, { stdio: 'pipe' })
}

/** Fills the disk up to `left` bytes. */
function fill(path: string, mount: string, left: number): void {
  writeFileSync(path, '', { flag: 'a' })
  const { bavail, bsize } = statfsSync(mount)
  let need = bavail * bsize - left
  const chunk = new Uint8Array(mebibyte)
  while (need > 0) {
    writeFileSync(path, chunk.subarray(0, Math.min(need, chunk.length)), { flag: 'a' })
    need -= chunk.length
  }
}

/** Checks that reads work and that writes are rejected. */
function readWhileFull(node: SkeinNode): Findings['list'] {
  const findings = new Findings()
  const trio = ['a', 'b', 'c'].map((letter) => node.space('work').register(`register/tx-${letter}`).get().value)
  if (trio[0] === undefined || new Set(trio).size > 1) findings.add('whole', `on a full disk: ${JSON.stringify(trio)}`)
  let code = 'none'
  try {
    node.space('work').register('register/refused').set(1)
  } catch (error) {
    code = error instanceof SkeinError ? error.code : String(error)
  }
  if (code !== 'store_full') findings.add('full', `a write on a full disk failed with ${code}`)
  return findings.list
}
