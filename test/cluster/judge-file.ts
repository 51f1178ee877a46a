/**
 * Judges a history file in a thread of its own, so that the callers of the main thread go on working. The file may still
 * be growing: operations without an end count as unknown.
 */
import { once } from 'node:events'
import { createReadStream } from 'node:fs'
import { createInterface } from 'node:readline'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'
import { judge, type Expectations, type Judgement } from './checker.ts'
import type { Event, History } from './history.ts'

interface Job {
  readonly path: string
  /** The number of lines that were complete when the job began. */
  readonly count: number
  readonly expectations: Expectations
}

export async function judgeFile({ path, events }: History, expectations: Expectations): Promise<Judgement> {
  const job: Job = { path, count: events.length, expectations }
  const worker = new Worker(new URL(import.meta.url), { workerData: job })
  const [judgement] = (await once(worker, 'message')) as [Judgement]
  return judgement
}

if (!isMainThread) {
  const { path, count, expectations } = workerData as Job
  const events: Event[] = []
  for await (const line of createInterface(createReadStream(path))) {
    if (events.length < count) events.push(JSON.parse(line) as Event)
  }
  parentPort?.postMessage(judge(events, expectations), [])
}
