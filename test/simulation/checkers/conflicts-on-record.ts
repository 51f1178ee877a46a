/**
 * Conflicts. Every pair of deltas that a rule calls a conflict, and that some node had in its log, is on record, and
 * is the same on all replicas. There is no record without a conflict. A case is only open while it has a branch that
 * no decision knew, or two contradictory decisions. The check compares all deltas in pairs, using what their writers
 * had seen.
 *
 * Invariants are checked from the final state: every violation has an open case, or a decision accepted it.
 *
 * Also, no application writes to the entries of an open case that holds them, on a node that knows the case.
 */
import { decodeDelta, type Delta } from '../../../src/crdt/delta.ts'
import { covers, type OriginId, type ReadonlyVector } from '../../../src/crdt/version-vector.ts'
import { dotName } from '../../../src/conflicts/dot-codec.ts'
import { decisionHistoryId } from '../../../src/conflicts/record/decision-history.ts'
import { isObject } from '../../../src/base/encoding/value.ts'
import { caseIdOf, casePrefix, evidenceAgent } from '../../../src/conflicts/system-keys.ts'
import type { Branch, Case } from '../../../src/conflicts/record/case.ts'
import { Edits, isField } from '../../../src/conflicts/rules/delta-edits.ts'
import type { ConflictRule, ConcurrentWrite, Touch } from '../../../src/conflicts/rules/rule-interface.ts'
import { record } from '../../../src/crdt/types/record.ts'
import type { Conflicts } from '../../../src/conflicts/replica-conflict-manager.ts'
import type { Space } from '../../../src/replica/space.ts'
import { entryKeyOf, spaceRange, table } from '../../../src/replica/row-keys.ts'
import { isSystemKey } from '../../../src/base/reserved-keys.ts'
import { chronicleOf, type KnownDelta } from '../chronicle.ts'
import type { Host } from '../../../packages/testing/sim/node-driver.ts'
import { agents } from '../../../packages/testing/sim/workload.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'

interface Written {
  readonly delta: Delta
  /** Everything that the writer had seen, without this delta. */
  readonly seen: ReadonlyVector
  readonly edits: Edits
  /** What the delta touches under each rule. Cached, because it is compared with many others. */
  readonly touches: Map<ConflictRule, readonly Touch[]>
}

interface Pair {
  readonly a: Written
  readonly b: Written
  readonly rule: string
  readonly thread: string
  /** The nodes that had both in their logs and have not lost them since. */
  readonly hosts: Set<Host>
}

interface Facts {
  readonly written: Map<OriginId, Map<number, Written>>
  /** Pairs that must be on record, because a node that stays had both deltas in its log. */
  readonly due: Map<string, Pair>
}

export function conflictsOnRecord(context: CheckerContext): Checker {
  const spaces = new Map<string, Facts>()
  const factsOf = ({ id }: Space): Facts => {
    let facts = spaces.get(id)
    if (facts === undefined) spaces.set(id, (facts = { written: new Map(), due: new Map() }))
    return facts
  }
  return {
    // If the batch with a delta and its finding was lost, the delta may return in a snapshot, checked by its cells.
    opened: (host, { machine }) => {
      for (const [id, { due }] of spaces) {
        const vector = machine.replica.spaces.find((space) => space.id === id)?.vector
        for (const [name, { a, b, hosts }] of due) {
          if (vector !== undefined && covers(vector, a.delta) && covers(vector, b.delta)) continue
          hosts.delete(host)
          if (hosts.size === 0) due.delete(name)
        }
      }
    },
    applied: (host, nodeRun, { space, delta, body, own, fault }) => {
      const { conflicts } = nodeRun.machine
      if (conflicts === undefined || !context.options.rules) return
      const { written, due } = factsOf(space)
      const { origin, seq } = delta
      if (own) {
        const { seen } = chronicleOf(context, space).find(delta, body) as KnownDelta
        let known = written.get(origin)
        if (known === undefined) written.set(origin, (known = new Map<number, Written>()))
        const decoded = decodeDelta(origin, seq, body)
        known.set(seq, { delta: decoded, seen, edits: new Edits(decoded), touches: new Map() })
        if (context.options.extendedRules && isProgram(delta)) lookHeld(context, host, space, delta)
        return
      }
      const b = written.get(origin)?.get(seq)
      const rules = conflicts.of(space).rules.set.rules.filter(goesByPairs)
      if (fault !== undefined || b === undefined || rules.length === 0 || !isUsers(delta)) return
      if (!context.holders(space.name).includes(host)) return
      for (const log of space.logs.values()) {
        if (log.origin === origin) continue
        const first = Math.max(log.floor, (b.seen.get(log.origin) ?? 0) + 1)
        const others = written.get(log.origin)
        for (let at = first; at <= log.seq; at++) {
          const a = others?.get(at)
          // The log may have deltas of the same step that follow this one.
          if (a === undefined || !isUsers(a.delta) || covers(a.seen, b.delta)) continue
          for (const rule of rules) {
            for (const thread of threadsOf(a, b, rule)) {
              const name = `${dotName(a.delta)} ${dotName(b.delta)} ${thread}`
              const pair = due.get(name) ?? { a, b, rule: rule.name, thread, hosts: new Set() }
              due.set(name, pair)
              pair.hosts.add(host)
            }
          }
        }
      }
    },
    quiescent: () => {
      if (!context.options.rules || context.cloned || context.corrupt) return
      for (const name of context.spaceNames) {
        const [host] = context.holders(name)
        const space = host?.replica?.find(name)
        const conflicts = host?.current?.machine.conflicts
        if (host === undefined || space === undefined || conflicts === undefined) continue
        look(context, host, space, conflicts, factsOf(space))
        checkInvariants(context, host, space, conflicts)
      }
    },
  }
}

/** Other rules depend on readings or on the state, which two deltas alone do not show. */
function goesByPairs(rule: ConflictRule): boolean {
  const { kind } = rule
  return kind.declaredReads === undefined && kind.invariant === undefined
}

function isUsers({ writes, clears }: Delta): boolean {
  return writes.some(({ key }) => !isSystemKey(key)) || clears.some(({ key }) => !isSystemKey(key))
}

/** Whether a program wrote it, and not the system: rules, repairs, and the results of decisions. */
function isProgram({ agent, reason, writes }: Delta): boolean {
  return agents.includes(agent) && reason !== 'expired' && !writes.some(({ key }) => isSystemKey(key))
}

/** The conflicts on record in a space. */
export function casesOf({ disk, current }: Host, space: Space): readonly Case[] {
  const stored = disk.list(spaceRange(table.entry, space.number)).map(([rowKey]) => entryKeyOf(rowKey))
  const ids = new Set([...stored, ...space.entries.unstored(casePrefix)].map(caseIdOf))
  const cases = current?.machine.conflicts?.cases(space)
  return [...ids].flatMap((id) => (id === undefined ? [] : (cases?.read(id) ?? [])))
}

/** Reads every case directly, because the node's own record of held entries is what is being checked. */
function lookHeld(context: CheckerContext, host: Host, space: Space, { writes, clears }: Delta): void {
  const conflicts = host.current?.machine.conflicts?.of(space)
  // A receipt is accepted despite a hold, and so is a write that ends the violation of an invariant.
  const isReceipt = ({ kind, settings }: ConflictRule): boolean =>
    kind.name === 'effect' && writes.some(({ path }) => isField(path, settings['receipt'] as string))
  if (conflicts?.rules.set.rules.some(isReceipt) === true) return
  for (const known of casesOf(host, space)) {
    if (known.safe !== 'hold' || known.state !== 'open') continue
    if (conflicts?.invariants.closeReason(known) !== undefined) continue
    const held = known.branches.flatMap(({ parts }) => parts.map((part) => part.key))
    const wrote = [...writes, ...clears].find((each) => held.includes(each.key))
    if (wrote !== undefined)
      context.violate('held', `node ${host.index} writes ${wrote.key}, held by ${known.id.slice(0, 8)}`)
  }
}

/** Has its own notion of the workload's invariants: a record must not have both `a` and `b`, and `c` is unique. */
function checkInvariants(context: CheckerContext, host: Host, space: Space, conflicts: Conflicts): void {
  if (!conflicts.of(space).rules.set.rules.some(({ name }) => name === 'unique c')) return
  const keys = host.disk.list(spaceRange(table.entry, space.number)).map(([rowKey]) => entryKeyOf(rowKey))
  const records = keys
    .filter((key) => key.startsWith('record/'))
    .map((key) => ({ key, fields: record.read(space.entry(key).cells(record.id)).value }))
  const values = records.flatMap(({ fields: { c } }) => (c === undefined || c === null || isObject(c) ? [] : [c]))
  const threads = values.map((value) => decisionHistoryId('unique c', [value]))
  const violated = new Set([
    ...records
      .filter(({ fields }) => 'a' in fields && 'b' in fields)
      .map(({ key }) => decisionHistoryId('schema', [key])),
    ...threads.filter((thread, at) => threads.indexOf(thread) !== at),
  ])
  const cases = casesOf(host, space).filter(({ kind }) => kind === 'schema' || kind === 'unique')
  const wrong = (what: string): void => context.violate('conflicts', `node ${host.index}, ${space.name}: ${what}`)
  for (const thread of violated) {
    context.count('conflict: an invariant is violated at the end')
    const isReported = ({ rule, subject, state, decisions }: Case): boolean =>
      decisionHistoryId(rule, subject) === thread &&
      (state === 'open' || decisions.some(({ agent }) => agent !== evidenceAgent))
    if (!cases.some(isReported)) wrong(`the violation ${thread.slice(0, 8)} is on no record`)
  }
}

/** The subjects of the conflicts between two deltas under a rule, as threads. */
function threadsOf(one: Written, other: Written, rule: ConflictRule): Set<string> {
  const threads = new Set<string>()
  for (const a of touchesOf(one, rule)) {
    for (const b of touchesOf(other, rule)) {
      if (a.bucket !== b.bucket) continue
      const verdict = rule.kind.evaluate(rivalOf(one.delta, a), rivalOf(other.delta, b), rule)
      if (verdict !== undefined) threads.add(decisionHistoryId(rule.name, verdict.subject))
    }
  }
  return threads
}

function touchesOf({ edits, touches }: Written, rule: ConflictRule): readonly Touch[] {
  let known = touches.get(rule)
  if (known === undefined) touches.set(rule, (known = rule.kind.touches(edits, rule)))
  return known
}

function rivalOf({ origin, seq, time, agent }: Delta, touch: Touch): ConcurrentWrite {
  return { origin, seq, time, agent, touch }
}

function look(context: CheckerContext, host: Host, space: Space, conflicts: Conflicts, { written, due }: Facts): void {
  const cases = casesOf(host, space)
  const wrong = (what: string): void => context.violate('conflicts', `node ${host.index}, ${space.name}: ${what}`)
  const byThread = Map.groupBy(cases, ({ rule, subject }) => decisionHistoryId(rule, subject))
  const rules = conflicts.of(space).rules.set.rules.filter(goesByPairs)
  for (const known of cases) {
    context.count(`conflict: ${known.state} at the end`)
    const label = `${known.rule} ${known.id.slice(0, 8)}`
    const branches = known.branches.flatMap(({ origin, seq }) => written.get(origin)?.get(seq) ?? [])
    // A restored directory loses the writes that were made in it, though other nodes know them.
    const rule = rules.find(({ name }) => name === known.rule)
    if (rule !== undefined && branches.length === known.branches.length && !known.isTruncated) {
      const thread = decisionHistoryId(known.rule, known.subject)
      // Below the log, a delta is checked by its live cells.
      const isWhole = branches.every((one, at) => isAllOf(known.branches[at] as Branch, touchesOf(one, rule)))
      context.count(isWhole ? 'conflict: a case is looked at' : 'conflict: a case stands on parts of deltas')
      for (const one of isWhole ? branches : []) {
        const isAgainst = branches.some((other) => isApart(one, other) && threadsOf(one, other, rule).has(thread))
        if (!isAgainst) wrong(`${label} has ${dotName(one.delta).slice(16)}, which is against nobody`)
      }
    }
    if (known.decisions.length === 0 || known.contradictory) continue
    const knewAll = known.decisions.some(({ origin, seq }) => {
      const seen = written.get(origin)?.get(seq)?.seen
      return seen !== undefined && known.branches.every((branch) => covers(seen, branch))
    })
    if (known.state === 'open' && knewAll) wrong(`${label} came back by itself`)
    if (known.state === 'closed' && !knewAll && !known.isTruncated)
      wrong(`${label} was closed over a branch that nobody knew`)
  }
  // The only row with a pair may have been lost with a disk.
  if (context.rolledBack || context.lostAt > 0) return
  for (const { a, b, rule, thread } of due.values()) {
    if (!covers(space.vector, a.delta) || !covers(space.vector, b.delta)) continue
    context.count('conflict: a pair that is due')
    const isOn = byThread.get(thread)?.some(({ branches, isTruncated, decisions }) => {
      if (isTruncated || [a, b].every(({ delta }) => branches.some((branch) => dotName(branch) === dotName(delta))))
        return true
      return decisions.some(({ origin, seq }) => {
        const seen = written.get(origin)?.get(seq)?.seen
        return seen !== undefined && covers(seen, a.delta) && covers(seen, b.delta)
      })
    })
    if (isOn !== true)
      wrong(`${rule}: ${[a, b].map(({ delta }) => dotName(delta).slice(16)).join(' and ')} are on no record`)
  }
}

/** Whether a branch contains everything that its delta did to the subjects of the conflict. */
function isAllOf({ parts }: Branch, touches: readonly Touch[]): boolean {
  const isPart = ({ key, type, path }: Touch): boolean =>
    parts.some((part) => part.key === key && part.type === type && part.path === path)
  const buckets = new Set(touches.filter(isPart).map(({ bucket }) => bucket))
  return touches.every((touch) => !buckets.has(touch.bucket) || isPart(touch))
}

function isApart(a: Written, b: Written): boolean {
  return a !== b && !covers(a.seen, b.delta) && !covers(b.seen, a.delta)
}
