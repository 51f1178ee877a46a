/**
 * Finds writes that contradict each other in meaning, such as "the meeting is on Monday" and "the meeting is on
 * Friday". A `meaning` rule names a detector, typically a language model, that scores two writes. This module adds a
 * task for each pair of writes to be scored, and raises a conflict if the score reaches the rule's threshold.
 *
 * Work is tracked per entry. A write marks its entry as pending until all its pairs have been scored. An entry has at
 * most `maxGroupTasks` unfinished tasks at a time. If the detector is slow, the backlog therefore stays at one row per
 * entry, and values that are overwritten in the meantime are never scored.
 *
 * A fact is instead paired with its `maxNeighbours` nearest neighbours, once. A node searches for them when the fact
 * reaches it, so facts that were written on two sides of a partition are compared when it heals.
 *
 * Every node that has the detector tracks the pending groups, and the nodes take turns in rendezvous hash order. A
 * task's id is derived from its pair of writes, so a later node finds the existing task and adds no duplicate.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { check, number, object, string, type ValueOf } from '../../base/schema.ts'
import { asFields, asList, type Value } from '../../base/encoding/value.ts'
import { externalTaskKey, readExternalTask, taskEntry, type ExternalTask } from '../resolve/external-tasks.ts'
import { detectorAgent } from '../resolve/escalation-policy.ts'
import { pairsWithin, type CandidatePair } from '../meaning/candidate-pairs.ts'
import { isLiveValue, pairOfFacts } from '../meaning/facts.ts'
import type { PendingGroup } from '../meaning/unexamined-entry-groups.ts'
import { meaningSettings } from '../rules/meaning.ts'
import { watches, type ConflictRule } from '../rules/rule-interface.ts'
import { isKey } from '../../handles/write-settings.ts'
import { hasDot } from '../../crdt/cell-model-and-merge.ts'
import type { Space } from '../../replica/space.ts'
import { addTask } from '../../tasks/task-transitions.ts'
import { maxAttempts } from '../../tasks/task-spec.ts'
import { phaseOf } from '../../tasks/task-state.ts'
import { graceMs } from '../../base/rendezvous.ts'
import type { NodeCore } from '../../node/driver/node-core-interface.ts'
import type { EntryScans } from '../../node/storage/entry-scans.ts'
import { NonRetryableError } from '../../egress/call-endpoint.ts'
import type { NodeHooks } from '../../node/hooks.ts'
import { truncateText, type DetectorBody, type FactSource } from './endpoints.ts'
import type { Reason } from '../rules/finding.ts'
import { isReported, raiseConflict } from '../meaning/raise-conflict.ts'
import { conflictsOf } from '../protocol.ts'

/** Unfinished detector tasks that one node adds for the writes to one entry. */
export const maxGroupTasks = 4
/**
 * The facts with which a new fact is compared, and so the detector calls that it costs. With an embedding model, four
 * found no more contradictions: see docs/reference/meaning.md#accuracy.
 */
export const maxNeighbours = 2

/** How often pending groups are examined. Writes within one interval are examined together. */
const tickMs = 250
/** Maximum number of entry groups per rule that have unfinished detector tasks at a time. Further groups wait. */
const maxActiveGroups = 32

const detectorResponse = {
  ...object({ score: { ...number, minimum: 0, maximum: 1 }, 'model?': string, 'reason?': string }),
  additionalProperties: true,
}

interface Progress {
  /**
   * The time, on the monotonic clock, at which it is this node's turn to examine the group. Nodes take turns in
   * rendezvous hash order.
   */
  readonly turnMs: number
  tasks: readonly ExternalTask[]
  /** For a fact: the version of the group at which it was paired with its neighbours. */
  pairedVersion?: number
}

export interface DetectionHost extends Pick<
  NodeCore,
  | 'id'
  | 'settings'
  | 'replica'
  | 'machine'
  | 'isOpen'
  | 'now'
  | 'checkWritable'
  | 'requestCommit'
  | 'yieldToScheduler'
  | 'conflictsOn'
> {
  readonly scans: EntryScans
  readonly hooks: readonly NodeHooks[]
}

export class Detection {
  readonly #node: DetectionHost
  readonly #facts: FactSource | undefined
  readonly #signal: AbortSignal
  readonly #running = new WeakSet<Space>()
  readonly #progress = new WeakMap<PendingGroup, Progress>()

  constructor(node: DetectionHost, facts: FactSource | undefined, signal: AbortSignal) {
    this.#node = node
    this.#facts = facts
    this.#signal = signal
  }

  /** Examines the groups of changed entries in a space until none is waiting for a detector. */
  async run(space: Space): Promise<void> {
    if (this.#running.has(space)) return
    this.#running.add(space)
    const { groups } = conflictsOf(this.#node.machine).of(space)
    while (groups.size > 0) {
      await sleep(tickMs, undefined, { signal: this.#signal, ref: false }).catch(() => undefined)
      if (this.#signal.aborted || space.deleted) return
      try {
        await this.#sweep(space)
      } catch (error) {
        // The node is closing or its disk is behind. The groups stay pending.
        if (!(error instanceof SkeinError)) throw error
      }
    }
    this.#running.delete(space)
  }

  async #sweep(space: Space): Promise<void> {
    const node = this.#node
    const { groups } = conflictsOf(node.machine).of(space)
    const active = new Map<string, number>()
    const due: PendingGroup[] = []
    const nowMs = performance.now()
    node.checkWritable()
    node.replica.read(space)
    for (const group of groups.all()) {
      const { turnMs, tasks } = this.#progress.get(group) ?? this.#begin(group, space, nowMs)
      if (tasks.some((task) => isUnfinished(space, task))) active.set(group.rule, (active.get(group.rule) ?? 0) + 1)
      else if (turnMs <= nowMs) due.push(group)
    }
    for (const group of due) {
      const count = active.get(group.rule) ?? 0
      if (count >= maxActiveGroups) continue
      await node.yieldToScheduler()
      const { version } = group
      const progress = this.#progress.get(group) as Progress
      const rule = progress.pairedVersion === version ? undefined : groups.ruleFor(group.rule, [group.key])
      const tasks = rule === undefined ? [] : await this.#examine(space, rule, group)
      if (tasks === undefined) {
        // Waiting facts count as active, so that a sweep does not visit a whole bulk load.
        active.set(group.rule, count + 1)
        groups.postpone(group)
        continue
      }
      progress.tasks = tasks
      if (groups.isFact(group.key)) progress.pairedVersion = version
      if (tasks.length > 0) active.set(group.rule, count + 1)
      if (tasks.length === 0 && group.version === version) groups.remove(group)
      else groups.postpone(group)
      node.requestCommit(node.settings.durability)
    }
  }

  #begin(group: PendingGroup, space: Space, nowMs: number): Progress {
    const progress = { turnMs: nowMs + graceMs * this.#node.machine.replicaSets.rank(space, group.id), tasks: [] }
    this.#progress.set(group, progress)
    return progress
  }

  /**
   * Adds detector tasks for the next pairs of an entry. Returns the tasks to wait for, which are none if all pairs have
   * been evaluated, or undefined if the pairs are not known yet.
   */
  async #examine(space: Space, rule: ConflictRule, group: PendingGroup): Promise<readonly ExternalTask[] | undefined> {
    const node = this.#node
    const { groups } = conflictsOf(node.machine).of(space)
    const name = groups.detectorOf(rule)
    const isFact = groups.isFact(group.key)
    let pairs: readonly CandidatePair[] | undefined
    try {
      await node.scans.awaitMerge(space, [group.key])
      pairs = isFact
        ? await this.#pairsWithNeighbours(space, rule, group.key)
        : pairsWithin(space.id, rule, space.entry(group.key)).filter(({ time }) => time >= group.since)
    } catch (error) {
      if (!(error instanceof SkeinError) || error.retryable || !node.isOpen()) throw error
      // Count the group as missed and move on, so that an unreadable entry does not hold up the other groups.
      groups.missed++
      return []
    }
    if (pairs === undefined) return undefined
    const next = pairs
      .filter((pair) => !this.#isReported(space, rule, pair))
      .map((pair) => ({ pair, task: { kind: 'detector', name, conflict: pair.id, key: '' } satisfies ExternalTask }))
      .filter(({ task }) => readExternalTask(space, task) === undefined || isUnfinished(space, task))
      .slice(0, isFact ? maxNeighbours : maxGroupTasks)
    node.checkWritable()
    node.replica.transact(space, { nowMs: node.now(), agent: 'skein', reason: 'detect' }, (change) => {
      for (const { pair, task } of next) {
        if (readExternalTask(space, task) !== undefined) continue
        // The task's input holds keys but no values, so a purge need not erase it. The keys are sorted so that every
        // node writes the same input.
        const input = { conflict: pair.id, rule: rule.name, keys: pair.sides.map((side) => side.key).sort() }
        // The worker gives up on a pair by itself. The task must not run out of attempts first, and go to a person.
        addTask(taskEntry(change, space, externalTaskKey(task)), { input, attempts: maxAttempts })
      }
    })
    return next.map(({ task }) => task)
  }

  async #pairsWithNeighbours(space: Space, rule: ConflictRule, key: string): Promise<CandidatePair[] | undefined> {
    // The search does not see the facts of a snapshot until all of it is merged.
    if (space.snapshotMerge !== undefined) return undefined
    const isCompared = (other: string): boolean => watches(rule, other)
    const query = { hooks: this.#node.hooks, space, key, limit: maxNeighbours, isCompared }
    const neighbours = await this.#facts?.neighbours(query)
    return neighbours?.flatMap((other) => this.#pairOfFacts(space, rule, [key, other]) ?? [])
  }

  #pairOfFacts(space: Space, rule: ConflictRule, keys: readonly string[]): CandidatePair | undefined {
    if (this.#facts === undefined) return undefined
    const entries = keys.map((key) => space.entry(key))
    return pairOfFacts(this.#facts, space.id, rule.name, entries)
  }

  /**
   * Reports whether a contradiction between this pair of writes is already on record. The pair's id changes with every
   * further write to a passage or a fact, so any open report with a write from each of the two sides also counts.
   */
  #isReported(space: Space, rule: ConflictRule, { id, sides }: CandidatePair): boolean {
    const coversPair = ({ rule: { name }, cited }: Reason): boolean =>
      name === rule.name &&
      sides.every(({ key, dots }) => cited.some((citedValue) => citedValue.key === key && hasDot(dots, citedValue)))
    const keys = sides.map(({ key }) => key)
    if (isReported(space, rule, id, keys)) return true
    const hasSeveralWrites = sides.some(({ dots }) => dots.length > 1)
    const { index } = conflictsOf(this.#node.machine).of(space)
    return hasSeveralWrites && index.conflictsOn(sides[0].key).some(({ reasons }) => reasons.some(coversPair))
  }

  /**
   * Executes one task: calls the detector, and raises a conflict if the score reaches the threshold. Returns the task's
   * result.
   */
  async evaluate(
    space: Space,
    detector: string,
    input: Value,
    callDetector: (body: DetectorBody) => Promise<unknown>,
  ): Promise<Value> {
    const node = this.#node
    const { groups } = conflictsOf(node.machine).of(node.replica.read(space))
    const fields = asFields(input)
    const keys = [...new Set(asList(fields['keys']).slice(0, 2).filter(isKey) as string[])]
    const [key, otherKey] = keys
    if (otherKey !== undefined && this.#facts === undefined)
      throw new Error('this node has the detector, but not the plugin that reads facts')
    const rule = groups.ruleFor(fields['rule'], keys)
    // Send values only as a rule prescribes. The task's input alone must not decide which values leave the node.
    if (key === undefined || rule === undefined || (meaningSettings(rule).detector ?? detector) !== detector)
      return null
    const pairs = keys.every((each) => groups.isFact(each))
      ? [this.#pairOfFacts(space, rule, keys)]
      : pairsWithin(space.id, rule, space.entry(key))
    const pair = pairs.find((candidate) => candidate?.id === fields['conflict'])
    // The pair no longer exists, because one of its writes was overwritten while the task waited. There is nothing to
    // score.
    if (pair === undefined) return null
    const { sides, merged, cited } = pair
    const about = { event: 'detect', detector, space: space.name, rule: rule.name } as const
    const { score, model, reason } = checkResponse(
      await callDetector({ ...about, sides, ...(merged !== undefined && { merged }) }),
    )
    const result = { score, ...(model !== undefined && { model: truncateText(model, limits.ruleNameLength) }) }
    if (score < meaningSettings(rule).threshold) return result
    // A fact that was removed or purged during the call must not reappear in the record of a conflict.
    if (cited?.some((citedValue) => !isLiveValue(space, citedValue))) return result
    const verdict = { ...result, ...(reason !== undefined && { reason: truncateText(reason, limits.reasonBytes / 4) }) }
    const dots = sides.flatMap((side) => side.dots)
    const report = {
      rule,
      keys,
      dots,
      cited,
      agent: detectorAgent(detector),
      verdict,
    }
    try {
      raiseConflict(node.replica, node.replica.read(space), report, node.now())
      node.requestCommit('os')
    } catch (error) {
      // One of the writes was purged during the call.
      if (!(error instanceof SkeinError && error.code === 'not_found')) throw error
    }
    return result
  }
}

function isUnfinished(space: Space, task: ExternalTask): boolean {
  const stored = readExternalTask(space, task)
  return stored !== undefined && ['open', 'running'].includes(phaseOf(stored).kind)
}

export function checkResponse(response: unknown): ValueOf<typeof detectorResponse> {
  try {
    check(detectorResponse, response, 'response')
  } catch (error) {
    throw new NonRetryableError((error as Error).message)
  }
  return response as ValueOf<typeof detectorResponse>
}
