/** The writer in a process of a fleet: on a fixed schedule, or as fast as the system accepts writes. */
import { nowUs, untilUs } from './clock.ts'
import type { Keys, Note, Pace, Burst, Written } from './control.ts'
import { Histogram } from '../../packages/cli/bench/histogram.ts'
import { stamped } from './stamp.ts'
import type { OpenNode } from './system.ts'

/** Writes per event-loop tick in a burst, so that sockets are served in between. */
export const writesPerTick = 64
/**
 * The rate is measured once a second. A burst is aborted if, at the best of the last few rates, it would take this many
 * times its time limit.
 */
const rateWindowUs = 1_000_000
const ratesKept = 3
const abortFactor = 3

export function keyOf({ of, name, count }: Keys, writer: number, seq: number): string {
  return of === 'own' ? `${name}-${writer}-${seq % count}` : `${name}-${seq % count}`
}

class Tally {
  written = 0
  rejected = 0
  reason = ''
  pending = 0
  acknowledgedUs = 0
  readonly startedUs = nowUs()
  readonly #acknowledging = new Histogram()
  readonly #reportsAcks: boolean
  #wake: (() => void) | undefined

  constructor(reportsAcks = false) {
    this.#reportsAcks = reportsAcks
  }

  begun(seq: number, atUs: number, done: void | Promise<void>): void {
    this.written++
    if (done === undefined) return this.#acknowledged(seq, atUs)
    this.pending++
    done.then(
      () => this.#settled(() => this.#acknowledged(seq, atUs)),
      (error: unknown) => this.#settled(() => this.failed(error)),
    )
  }

  failed(error: unknown): void {
    this.rejected++
    if (this.reason === '') this.reason = error instanceof Error ? error.message : String(error)
  }

  get settled(): number {
    return this.written - this.pending
  }

  async below(pending: number): Promise<void> {
    while (this.pending >= pending) await new Promise<void>((resolve) => (this.#wake = resolve))
  }

  #acknowledged(seq: number, atUs: number): void {
    const now = nowUs()
    const note: Note = { acknowledged: seq }
    if (this.#reportsAcks) process.send?.(note)
    this.acknowledgedUs = now
    this.#acknowledging.record(now - atUs)
  }

  #settled(note: () => void): void {
    note()
    this.pending--
    this.#wake?.()
  }

  async result(): Promise<Written> {
    await this.below(1)
    const { written, rejected, reason, startedUs, acknowledgedUs } = this
    return { written, rejected, reason, startedUs, acknowledgedUs, acknowledging: this.#acknowledging.data() }
  }
}

interface Due {
  readonly seq: number
  readonly key: string
  readonly dueUs: number
  readonly value: (writtenUs: number) => string
}

type Write = (key: string, value: string) => void | Promise<void>

function writeOne(write: Write, tally: Tally, { seq, key, dueUs, value }: Due): void {
  const writtenUs = nowUs()
  try {
    tally.begun(seq, dueUs, write(key, value(writtenUs)))
  } catch (error) {
    tally.failed(error)
  }
}

export async function pace(node: OpenNode, writer: number, command: Pace): Promise<Written> {
  const { phase, firstUs, periodUs, count, keys, valueBytes, exactly, reportsAcks, isJson } = command
  const { json } = node
  if (isJson === true && json === undefined) throw new Error('this system has no JSON documents')
  const write: Write =
    isJson === true
      ? (key, value) => json?.set([`writer-${writer}`, key], value)
      : (key, value) => node.write(key, value)
  const tally = new Tally(reportsAcks)
  const everyUs = keys.count * periodUs
  for (let seq = 0; seq < count; seq++) {
    const dueUs = firstUs + seq * periodUs
    const earlier = Math.floor(seq / keys.count)
    if (nowUs() < dueUs) await untilUs(dueUs, exactly)
    writeOne(write, tally, {
      seq,
      key: keyOf(keys, writer, seq),
      dueUs,
      value: (writtenUs) => stamped({ phase, writer, seq, dueUs, writtenUs, earlier, everyUs }, valueBytes),
    })
  }
  return tally.result()
}

export async function burst(node: OpenNode, writer: number, command: Burst): Promise<Written> {
  const { phase, count, keys, valueBytes, window, startUs, withinMs } = command
  if (keys.of === 'shared') await node.lastWriteWins?.(`${keys.name}-`)
  await untilUs(startUs, true)
  const write: Write = (key, value) => node.write(key, value)
  const tally = new Tally()
  let checkedUs = startUs
  let settled = 0
  /** The latest rates, in writes per microsecond. A writer that is stuck adds none, and is ended by the time limit. */
  let latestRates: number[] = []
  for (let seq = 0; seq < count; seq++) {
    const dueUs = nowUs()
    writeOne(write, tally, {
      seq,
      key: keyOf(keys, writer, seq),
      dueUs,
      value: (writtenUs) => stamped({ phase, writer, seq, dueUs, writtenUs, earlier: 0, everyUs: 0 }, valueBytes),
    })
    if (seq % writesPerTick === writesPerTick - 1) await new Promise((resolve) => setImmediate(resolve))
    await tally.below(window)
    const atUs = nowUs()
    if (atUs - checkedUs < rateWindowUs || tally.settled === settled) continue
    latestRates = [...latestRates, (tally.settled - settled) / (atUs - checkedUs)].slice(-ratesKept)
    checkedUs = atUs
    settled = tally.settled
    const leftMs = (count - settled) / Math.max(...latestRates) / 1000
    if (latestRates.length === ratesKept && leftMs > abortFactor * withinMs) {
      const done = `${settled.toLocaleString('en')} of ${count.toLocaleString('en')} writes`
      throw new Error(`given up, with ${done} after ${Math.round((atUs - startUs) / 1e6)} s`)
    }
  }
  return tally.result()
}
