/** Checks that what a caller is told is true: by its reads, by the answers to its writes, and by a new node. */
import { apply, type Entry } from './entry-model.ts'
import {
  byKey,
  finalListing,
  isOk,
  mayBeDone,
  of,
  type Anomaly,
  type Count,
  type Of,
  type Operation,
} from './operations.ts'
import { isDeepStrictEqual } from 'node:util'
import type { Event, ListedEntry } from '../history.ts'

/** No combination of faults delays a request for longer after its client has given it up. */
const maxLatenessMs = 15_000

/** The errors that say something about the entry. After any other, a failed call was not executed at all. */
const rejections: ReadonlySet<string | undefined> = new Set(['type_mismatch', 'out_of_range', 'version_mismatch'])

/**
 * An entry that one client uses through one node behaves like a local variable: the model, run on the calls in their
 * order, gives the same answers and the same final value. A call with an unknown outcome runs in its turn or never.
 * If the host is replaced meanwhile, the client has used two nodes, and the new one takes writes before it has the entry.
 */
export function privateEntries(operations: readonly Operation[], events: readonly Event[]): Anomaly[] {
  const found: Anomaly[] = []
  const listing = finalListing(operations)
  const replacements = events.filter((event) => event.type === 'fault').filter(({ replaced }) => replaced !== undefined)
  for (const [key, ops] of byKey(of(operations, 'call', 'read-private'))) {
    const hasTwoNodes = replacements.some(
      ({ replaced, ms }) =>
        ops.some((op) => op.node === replaced && op.ms < ms) &&
        ops.some((op) => op.outcome !== 'info' && op.endMs > ms),
    )
    if (hasTwoNodes) continue
    let possible: readonly Entry[] = [undefined]
    const expected = (): string => possible.map((entry) => JSON.stringify(entry) ?? 'absent').join(' or ')
    const untrue = ops.findIndex((op) => {
      const next = explaining(op, possible)
      if (next.length > 0) possible = next
      return next.length === 0
    })
    if (untrue >= 0) {
      const message = `the last of these answers is impossible if ${key} is ${expected()}`
      found.push({ check: 'private entry', message, evidence: ops.slice(0, untrue + 1) })
    } else if (listing !== undefined) {
      const listed = listing.entries[key]
      const entry = listed && { type: listed.type, value: listed.value }
      if (possible.some((candidate) => isSame(candidate, entry))) continue
      const message = `${key} ends as ${JSON.stringify(entry) ?? 'absent'}; expected ${expected()}`
      found.push({ check: 'private entry', message, evidence: ops })
    }
  }
  return found
}

/** Returns the states in which the operation may leave the entry. There are none if no state explains its answer. */
function explaining(op: Of<'call' | 'read-private'>, possible: readonly Entry[]): readonly Entry[] {
  const { work, outcome, reason, result } = op
  if (work.f === 'read-private') {
    // A read excludes no state, because it may show a write that a crash then takes back.
    return !isOk(op) || possible.some((entry) => isSame(entry, result.entry)) ? possible : []
  }
  if (outcome === 'fail' && !rejections.has(reason)) return possible
  const next = possible.flatMap((entry): Entry[] => {
    const effect = apply(entry, work.call)
    if ('rejection' in effect)
      return outcome === 'info' || (outcome === 'fail' && effect.rejection === reason) ? [entry] : []
    if (outcome === 'info') return [entry, effect.entry]
    const isTrue = outcome === 'ok' && (work.call.op !== 'delete' || result.changed === (entry !== undefined))
    return isTrue ? [effect.entry] : []
  })
  return next.filter((entry, at) => next.findIndex((other) => isSame(entry, other)) === at)
}

function isSame(a: Entry, b: Entry): boolean {
  const normal = (entry: Entry): unknown =>
    entry?.type === 'set' ? { type: 'set', value: new Set(entry.value as readonly unknown[]) } : entry
  return isDeepStrictEqual(normal(a), normal(b))
}

/**
 * A client that changes nodes moves a job through ascending steps, and may then delete it. None of its reads shows a
 * step before the last acknowledged one, and neither does the end, unless a conflict shows both. Setting a node's
 * clock voids the deadlines of its clients, which is a stated exception.
 */
export function ownWrites(operations: readonly Operation[], events: readonly Event[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  const clockSteps = events.filter((event) => event.type === 'fault').filter(({ clockOf }) => clockOf !== undefined)
  const hasNoDeadline = (write: Operation): boolean =>
    write.outcome === 'info' &&
    clockSteps.some(({ clockOf, ms }) => clockOf === write.firstNode && ms < write.endMs + maxLatenessMs)
  const listing = finalListing(operations)
  for (const [key, ops] of byKey(of(operations, 'advance', 'read-job', 'delete-job'))) {
    const report = (message: string): void => void found.push({ check: 'own writes', message, evidence: ops })
    const writes = of(ops, 'advance')
    const judge = (when: string, job: ListedEntry | undefined, earlier: readonly Of<'advance'>[]): void => {
      const acknowledged = earlier.findLast(isOk)?.work.step ?? 0
      const step = stepOf(job)
      if (step > 0 && !earlier.some((op) => op.work.step === step && mayBeDone(op)))
        return report(`${key} ${when} step ${step}, which was rejected or not written`)
      if (step >= acknowledged) return
      const isFlagged = job?.hasConflict === true && job.concurrent.some((other) => Number(other) >= acknowledged)
      if (isFlagged) count('earlier writes shown, in a conflict')
      else if (earlier.some((op) => op.work.step === step && hasNoDeadline(op)))
        count('late writes, under a clock that was set')
      else report(`step ${acknowledged} was acknowledged, but ${key} ${when} step ${step}, without a conflict`)
    }
    for (const read of of(ops, 'read-job').filter(isOk)) {
      const earlier = writes.filter(({ id }) => id < read.id)
      judge('is read at', read.result.job, earlier)
    }
    if (listing === undefined) continue
    const job = listing.entries[key]
    const deletion = of(ops, 'delete-job').find(mayBeDone)
    if (deletion !== undefined && job === undefined) continue
    if (deletion === undefined) judge('ends at', job, writes)
    else if (writes.some((op) => op.work.step === stepOf(job) && op.outcome === 'info'))
      count('unknown writes that outlived a deletion')
    else if (isOk(deletion)) report(`the deletion of ${key} was acknowledged, but it ends at step ${stepOf(job)}`)
    else judge('ends at', job, writes)
  }
  return found
}

function stepOf(job: ListedEntry | undefined): number {
  return (job?.value as { readonly step: number } | undefined)?.step ?? 0
}

/** A log has each acknowledged item once, no rejected one, and each other one at most once. */
export function appends(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  const listing = finalListing(operations)
  if (listing === undefined) return found
  for (const [key, ops] of byKey(of(operations, 'append'))) {
    const copies = Map.groupBy((listing.entries[key]?.value ?? []) as readonly string[], (item) => item)
    for (const op of ops) {
      const { length } = copies.get(op.work.item) ?? []
      if (length >= Number(isOk(op)) && length <= Number(mayBeDone(op))) continue
      found.push({ check: 'once', message: `${key} has ${op.work.item} ${length} times`, evidence: [op] })
    }
  }
  return found
}

/** Every member had the whole archive before the first new node started, and no agent deletes from it. */
export function newNodes(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  for (const op of of(operations, 'ready', 'read-archive', 'create').filter(isOk)) {
    const { work, result, node } = op
    const report = (what: string): void =>
      void found.push({ check: 'new node', message: `node ${node} ${what}`, evidence: [op] })
    if (work.f === 'ready' && result.number !== work.entries)
      report(`is ready with ${result.number} of ${work.entries} entries`)
    if (work.f === 'read-archive' && result.exists !== true) report(`answers that ${work.key} does not exist`)
    if (work.f === 'create') report(`creates ${work.key}, which exists`)
  }
  return found
}

export function registers(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  const reads = of(operations, 'read').filter(isOk)
  for (const session of Map.groupBy(reads, ({ work }) => `${work.session} ${work.key}`).values()) {
    const inOrder = [...session].sort((a, b) => a.ms - b.ms)
    for (const [at, read] of inOrder.entries()) {
      const before = inOrder.slice(0, at).findLast(({ endMs }) => endMs < read.ms)
      if (before === undefined || (read.result.number ?? 0) >= (before.result.number ?? 0)) continue
      const message = `${read.work.session} read ${before.result.number ?? 0} in ${read.work.key}, and with the token of that read ${read.result.number ?? 0}`
      found.push({ check: 'register', message, evidence: [before, read] })
    }
  }
  for (const [key, writes] of byKey(of(operations, 'write'))) {
    const own = reads.filter(({ work }) => work.key === key)
    const acknowledged = writes.filter(isOk)
    for (const read of own) {
      const number = read.result.number ?? 0
      const isKnown =
        number === 0 || writes.some((op) => op.work.number === number && mayBeDone(op) && op.ms <= read.endMs)
      if (!isKnown) {
        found.push({
          check: 'register',
          message: `node ${read.node} shows ${number} in ${key}, which no client wrote`,
          evidence: [read],
        })
      }
      // The writer reads its own register with the token of its last write. At the end all clients read it.
      const isBound = read.final === true || read.work.session === writes[0]?.work.session
      const last = isBound ? acknowledged.findLast(({ endMs }) => endMs < read.ms) : undefined
      if (last === undefined || number >= last.work.number) continue
      const message = `${last.work.number} was acknowledged in ${key}, and a read after it on node ${read.node} shows ${number}`
      found.push({ check: 'register', message, evidence: [last, read] })
    }
  }
  return found
}
