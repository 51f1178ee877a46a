/** What all checks share: the operations of a history, and the form of a finding. */
import type { Check } from '../guarantees.ts'
import type { Event, Invoked, Listing, Outcome, Result } from '../history.ts'

/** An operation: its invocation and its end. `node` and `run` are those that answered it. */
export interface Operation extends Invoked {
  readonly outcome: Outcome
  readonly endMs: number
  readonly result: Result
  /** The code of its error. */
  readonly reason: string | undefined
  /** The node to which its client was connected at the invocation. */
  readonly firstNode: number
  /** Whether its client changed nodes, or its node restarted, while it was in flight. */
  readonly hasMoved: boolean
}

export interface Anomaly {
  readonly check: Check
  readonly message: string
  readonly evidence: readonly Operation[]
}

export interface CheckerSettings {
  readonly nodes: number
  /** Without faults, all nodes show a write within this time. Partitioned links have been redialled by then. */
  readonly propagationMs: number
  /** Maximum skew between the wall clocks of nodes. A claim may expire this much earlier on another node. */
  readonly maxClockSkewMs: number
}

/** Adds one to a figure that the run reports. */
export type Count = (name: string) => void

/** Returns the operations in the order of their invocations. */
export function operationsOf(events: readonly Event[]): Operation[] {
  const open = new Map<number, Invoked>()
  const done: Operation[] = []
  for (const event of events) {
    if (event.type === 'fault') continue
    if (event.type === 'invoke') {
      open.set(event.id, event)
      continue
    }
    const invoked = open.get(event.id)
    if (invoked === undefined) throw new Error(`operation ${event.id} ends without having begun`)
    open.delete(event.id)
    const { type: outcome, ms: endMs, result = {}, reason, node = invoked.node, run = invoked.run } = event
    const hasMoved = node !== invoked.node || run !== invoked.run
    done.push({ ...invoked, outcome, endMs, result, reason, node, run, firstNode: invoked.node, hasMoved })
  }
  for (const invoked of open.values())
    done.push({
      ...invoked,
      outcome: 'info',
      endMs: Infinity,
      result: {},
      reason: undefined,
      firstNode: invoked.node,
      hasMoved: false,
    })
  return done.sort((a, b) => a.ms - b.ms || a.id - b.id)
}

export type Of<F extends Invoked['work']['f']> = Operation & {
  readonly work: Extract<Invoked['work'], { readonly f: F }>
}

export function of<F extends Invoked['work']['f']>(operations: readonly Operation[], ...fs: readonly F[]): Of<F>[] {
  return operations.filter((op): op is Of<F> => (fs as readonly string[]).includes(op.work.f))
}

export function byKey<Item extends Operation>(operations: readonly Item[]): Map<string, Item[]> {
  return Map.groupBy(operations, ({ work }) => work.key)
}

export const isOk = ({ outcome }: Operation): boolean => outcome === 'ok'
export const mayBeDone = ({ outcome }: Operation): boolean => outcome !== 'fail'

/** Whether the write must have reached the node of the read, wherever it was made. */
export function isDue(write: Operation, read: Operation): boolean {
  return isOk(write) && (read.final === true || write.endMs < (read.syncedMs ?? 0))
}

/** Returns the first final listing of all entries. The check `equal entries` compares the others with it. */
export function finalListing(operations: readonly Operation[]): (Listing & { readonly op: Operation }) | undefined {
  const op = of(operations, 'read-all').find(isOk)
  return op?.result.listing && { ...op.result.listing, op }
}

export interface Span {
  readonly fromMs: number
  readonly toMs: number
}

/** Returns the times in which the hosts had no fault, or in which all nodes were linked. */
export function spansOf(events: readonly Event[], state: 'calm' | 'connected'): Span[] {
  const spans: Span[] = []
  let fromMs: number | undefined
  for (const event of events) {
    if (event.type !== 'fault') continue
    if (event[state] === true) fromMs ??= event.ms
    else if (event[state] === false && fromMs !== undefined) {
      spans.push({ fromMs, toMs: event.ms })
      fromMs = undefined
    }
  }
  if (fromMs !== undefined) spans.push({ fromMs, toMs: Infinity })
  return spans
}

export function isWithin({ fromMs, toMs }: Span, { ms, endMs }: Operation): boolean {
  return fromMs <= ms && endMs <= toMs
}

/** A node that stalls for longer may be declared dead, which counts as a crash. */
const maxStallMs = 3_000

/** Whether two operations, in the order of their invocations, leave no time for such a stall. */
export function areClose(first: Operation, second: Operation): boolean {
  return Math.max(first.endMs, second.endMs) - first.ms <= maxStallMs
}
