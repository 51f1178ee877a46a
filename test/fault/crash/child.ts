/**
 * The process that gets killed. It opens a node and runs several concurrent writers. On file descriptor 3 it reports
 * each operation before executing it, then its immediate result and its acknowledgement, one JSON line each. Lines are
 * written synchronously, so the driver receives everything reported before the kill.
 */
import { writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { openNode, SkeinError } from '../../../src/index.ts'
import { prng } from '../../../src/base/prng.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import type { InjectedFault } from './jobs.ts'
import { openWithFault } from './inject.ts'
import { largeWrite, make, pad, scratchDeletion, Workload, type Operation, type Outcome } from './workload.ts'

export interface ChildOptions {
  readonly dir: string
  /** The name of this run. Its operations are named `RUN.1`, `RUN.2` and so on. */
  readonly runName: string
  readonly seed: number
  readonly prunes: boolean
  readonly deletesSpaces: boolean
  /** An operation that is executed once, after a delay, to trigger the kill. */
  readonly special?: 'prune' | 'delete-space' | 'delete-large' | 'clean-up'
  /** Closes cleanly after this time. Otherwise it writes until it is killed. */
  readonly closeAfterMs?: number
  readonly inject?: InjectedFault
}

export type Line =
  | { readonly is: 'opening' | 'closing' | 'closed' | 'special' }
  | { readonly is: 'open'; readonly origin: string }
  | { readonly is: 'issue'; readonly name: string; readonly operation: Operation }
  | { readonly is: 'made'; readonly name: string; readonly outcome: Outcome }
  | { readonly is: 'acknowledged'; readonly name: string }
  | { readonly is: 'rejected'; readonly name: string; readonly code: string }

const reportTo = 3
const writers = 5
/** With this many writers, the next commit accumulates during a checkpoint. */
const crowd = 24
const turnsOfCrowd = 6
/** Enough data for the checks, yet little enough to check often. */
const maxOperations = 700
/** Bounds the lifetime of an orphaned process. */
const maxLifetimeMs = 20_000

function report(line: Line): void {
  const bytes = Buffer.from(`${JSON.stringify(line)}\n`)
  for (let at = 0; at < bytes.length;) {
    try {
      at += writeSync(reportTo, bytes, at)
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') throw error
    }
  }
}

async function main(orders: ChildOptions): Promise<void> {
  const { dir, runName, seed, prunes, deletesSpaces, special, closeAfterMs, inject } = orders
  setTimeout(() => process.exit(3), maxLifetimeMs).unref()
  report({ is: 'opening' })
  const options = { dir, cacheBytes: 128 * 1024 }
  const node = inject === undefined ? await openNode(options) : await openWithFault(dir, inject)
  report({ is: 'open', origin: node.status().origin })
  const sessions = await Sessions.open(node)
  const chance = prng(seed)
  const workload = new Workload(chance, runName, { prunes, deletesSpaces, hasLargeEntry: true })
  let count = 0
  let stopping = false

  const write = (operation: Operation): Promise<void> => {
    const name = `${runName}.${++count}`
    report({ is: 'issue', name, operation })
    if (chance.chance(0.03)) pad(node, chance)
    const { outcome, durable } = make(node, operation, name, sessions)
    report({ is: 'made', name, outcome })
    workload.made(operation, outcome)
    return durable.then(
      () => report({ is: 'acknowledged', name }),
      (error: unknown) => {
        if (!(error instanceof SkeinError)) throw error
        report({ is: 'rejected', name, code: error.code })
      },
    )
  }

  const writer = async (): Promise<void> => {
    for (;;) {
      if (stopping || count >= maxOperations) return
      let last = Promise.resolve()
      for (let burst = chance.chance(0.1) ? 2 + chance.below(12) : 1; burst > 0; burst--)
        last = write(workload.next(node))
      if (chance.chance(0.8)) await last
      await sleep(chance.below(4))
    }
  }

  const inCrowd = async (): Promise<void> => {
    for (let turn = 0; turn < turnsOfCrowd; turn++) {
      if (stopping || count >= maxOperations) return
      await write(workload.next(node))
    }
  }

  const crowds = async (): Promise<void> => {
    for (;;) {
      if (stopping || count >= maxOperations) return
      await Promise.all(Array.from({ length: crowd }, inCrowd))
      await sleep(chance.below(40))
    }
  }

  const writing = chance.chance(0.5) ? [crowds()] : Array.from({ length: writers }, writer)
  if (special === 'delete-large') {
    await write(largeWrite('append', runName))
    await node.flush()
    report({ is: 'special' })
    await write(largeWrite('delete', runName))
  } else if (special === 'clean-up') {
    report({ is: 'special' })
    // One follows another, so that the kill always interrupts one.
    for (;;) {
      await node.flush()
      await node.cleaner.run()
    }
  } else if (special !== undefined) {
    await sleep(20 + chance.below(100))
    report({ is: 'special' })
    await write(special === 'prune' ? { kind: 'prune' } : scratchDeletion(node))
  }
  if (closeAfterMs === undefined) await sleep(maxLifetimeMs)
  else await sleep(closeAfterMs)
  stopping = true
  report({ is: 'closing' })
  // Waiting writers get the error `closed`, or their acknowledgement.
  await node.close()
  await Promise.all(writing)
  report({ is: 'closed' })
}

await main(JSON.parse(process.argv[2] as string) as ChildOptions)
