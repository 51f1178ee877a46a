/** One diskless job of the churn benchmark, and the worker process that runs such jobs on request. */
import { setTimeout as sleep } from 'node:timers/promises'
import { openNode, SkeinError, type SkeinNode, type SpaceHandle } from '../../../src/index.ts'

export const spaceName = 'shop'
export const budgetKey = 'tokens'
export const counterKey = 'jobs'
export const resultKey = (job: number): string => `result/${job}`

/** A job runs through these steps in order. A killed job ends right after one of them. */
export const jobSteps = ['joined', 'asked for rights', 'spent', 'wrote', 'confirmed'] as const

export interface Job {
  readonly number: number
  readonly join: readonly string[]
  readonly joinToken: string
  readonly killedAfter?: (typeof jobSteps)[number]
  /** Whether the job has a process of its own, which SIGKILL ends. Otherwise a killed job is halted in its worker. */
  readonly hasOwnProcess: boolean
}

export interface JobReport {
  readonly number: number
  /** The bytes that the node sent and received until it was in sync. */
  joinBytes: number
  /** The size of the job's first delta in the log. */
  firstWriteBytes: number
  hasSpent: boolean
  hasWritten: boolean
  isConfirmed: boolean
  error?: string
}

/** This timeout only ends a hang. */
const timeoutMs = 60_000

async function runJob({ number, join, joinToken, killedAfter, hasOwnProcess }: Job): Promise<JobReport> {
  const report: JobReport = {
    number,
    joinBytes: 0,
    firstWriteBytes: 0,
    hasSpent: false,
    hasWritten: false,
    isConfirmed: false,
  }
  let node: SkeinNode | undefined
  try {
    const applied = ({ own, body }: { readonly own: boolean; readonly body: Uint8Array }): void => {
      if (own) report.firstWriteBytes ||= body.length
    }
    node = await openNode({
      memory: true,
      join,
      joinToken,
      listen: [],
      joinTimeoutMs: timeoutMs,
      observer: { applied },
    })
    report.joinBytes = node.driver.traffic.sentBytes + node.driver.traffic.receivedBytes
    if (killedAfter !== 'joined') await work(node.space(spaceName), report, killedAfter)
  } catch (error) {
    report.error = error instanceof Error ? error.message : String(error)
  }
  // The process reports, and is killed with its node still open.
  if (hasOwnProcess) return report
  await (node !== undefined && killedAfter !== undefined ? halt(node) : node?.close())?.catch((error: unknown) => {
    report.error ??= String(error)
  })
  return report
}

async function work(space: SpaceHandle, report: JobReport, killedAfter: Job['killedAfter']): Promise<void> {
  const budget = space.budget(budgetKey)
  if (killedAfter === 'asked for rights') {
    report.hasSpent = trySpend(() => budget.spend(1))
    return sleep(1)
  }
  await budget.spend(1, { waitMs: timeoutMs })
  report.hasSpent = true
  // Let the write reach the socket, so that the kill races with its replication.
  if (killedAfter === 'spent') return sleep(1)
  const receipt = space.transact((tx) => {
    tx.register(resultKey(report.number)).set('done')
    tx.counter(counterKey).incr()
  })
  report.hasWritten = true
  if (killedAfter === 'wrote') return sleep(1)
  await receipt.reached({ peers: 1, timeoutMs })
  report.isConfirmed = true
}

/** Returns whether the spend succeeded. If it fails, the node requests rights from its peers. */
function trySpend(spend: () => unknown): boolean {
  try {
    spend()
    return true
  } catch (error) {
    if (error instanceof SkeinError && error.code === 'budget_exceeded') return false
    throw error
  }
}

/** Ends a node as SIGKILL would: its sockets close, and it sends nothing more. */
async function halt(node: SkeinNode): Promise<void> {
  node.replica.fail(new SkeinError('closed', 'the job was killed'))
  node.halt(node.replica.broken)
  await node.close().catch(() => undefined)
}

if (import.meta.main) {
  process.on('message', (job: Job) => {
    const onSent = (): void => void (job.hasOwnProcess && process.kill(process.pid, 'SIGKILL'))
    void runJob(job).then((report) => process.send?.(report, onSent))
  })
  process.on('disconnect', () => process.exit())
}
