/**
 * Turns pending groups into detector tasks, and verdicts into cases.
 *
 * Every node that has the detector tracks the groups itself, and the nodes act in rendezvous hash order. A task is
 * named after its pair, so a later node finds it and adds nothing. A group stays pending until all its pairs have been
 * evaluated, but has at most `limits.groupTasks` unfinished tasks at a time. A slow detector therefore costs one row
 * per group however many writes arrive, and is never called on values that were overwritten while it was busy.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { check, number, object, string, type ValueOf } from '../../base/schema.ts'
import { asFields, asList, type Value } from '../../base/value.ts'
import { outsideKey, readOutside, type OutsideTask } from '../../conflicts/decide/outside-tasks.ts'
import { detectorAgent } from '../../conflicts/decide/policy.ts'
import { taskEntry } from '../../conflicts/decide/questions.ts'
import { Candidates, groupOfKey, type CandidatePair } from '../../conflicts/meaning/candidates.ts'
import type { PendingGroup } from '../../conflicts/meaning/pending-groups.ts'
import { raiseCase } from '../../conflicts/meaning/raise.ts'
import { meaningSettings } from '../../conflicts/rules/meaning.ts'
import type { ConflictRule } from '../../conflicts/rules/rule.ts'
import { isKey } from '../../crdt/handles/settings.ts'
import { hasDot } from '../../crdt/merge-cell.ts'
import type { Space } from '../../replica/space.ts'
import { addTask } from '../../tasks/attempts.ts'
import { phaseOf } from '../../tasks/phase.ts'
import { graceMs, rendezvousRank } from '../../tasks/rotation.ts'
import type { SkeinNode } from '../node.ts'
import { NonRetryableError } from '../outgoing/endpoint.ts'
import { truncateText, type DetectorBody } from './workflow-driver.ts'

/** How often pending groups are examined. Writes within this time are examined together. Untuned, like the next two. */
const tickMs = 250
/** Maximum groups per rule with unfinished tasks. Further groups wait. */
const maxActiveGroups = 32
/** Maximum entries of a subject that are read, in key order. */
const maxSubjectEntries = 10_000

const detectorAnswer = {
  ...object({ score: { ...number, minimum: 0, maximum: 1 }, 'model?': string, 'reason?': string }),
  additionalProperties: true,
}

interface Progress {
  /** When this node is due to act, on the monotonic clock. */
  readonly turnMs: number
  tasks: readonly OutsideTask[]
}

export class Detection {
  readonly #node: SkeinNode
  readonly #signal: AbortSignal
  readonly #running = new WeakSet<Space>()
  readonly #progress = new WeakMap<PendingGroup, Progress>()

  constructor(node: SkeinNode, signal: AbortSignal) {
    this.#node = node
    this.#signal = signal
  }

  /** Examines the pending groups of a space until none is left. */
  async run(space: Space): Promise<void> {
    if (this.#running.has(space)) return
    this.#running.add(space)
    const { groups } = this.#node.machine.conflicts.of(space)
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
    const { groups } = node.machine.conflicts.of(space)
    const replicas = node.machine.conflicts.holders(space)
    const active = new Map<string, number>()
    const due: PendingGroup[] = []
    const nowMs = performance.now()
    node.writable()
    node.replica.read(space)
    for (const group of groups.all()) {
      const { turnMs, tasks } = this.#progress.get(group) ?? this.#begin(group, replicas, nowMs)
      if (tasks.some((task) => isUnfinished(space, task))) active.set(group.rule, (active.get(group.rule) ?? 0) + 1)
      else if (turnMs <= nowMs) due.push(group)
    }
    for (const group of due) {
      const count = active.get(group.rule) ?? 0
      if (count >= maxActiveGroups) continue
      await node.mayWorkLong()
      const { version } = group
      const rule = groups.rules.find(({ name }) => name === group.rule)
      const tasks = rule === undefined ? [] : await this.#examine(space, rule, group)
      ;(this.#progress.get(group) as Progress).tasks = tasks
      if (tasks.length > 0) active.set(group.rule, count + 1)
      if (tasks.length === 0 && group.version === version) groups.remove(group)
      else groups.postpone(group)
      node.wrote(node.replica.batch, node.settings.durability)
    }
  }

  #begin(group: PendingGroup, replicas: readonly string[], nowMs: number): Progress {
    const progress = { turnMs: nowMs + graceMs * rendezvousRank(this.#node.id, replicas, group.id), tasks: [] }
    this.#progress.set(group, progress)
    return progress
  }

  /** Adds tasks for a group's next pairs. Returns the tasks to wait for, or none if all pairs have been evaluated. */
  async #examine(space: Space, rule: ConflictRule, group: PendingGroup): Promise<readonly OutsideTask[]> {
    const node = this.#node
    const { key, isPrefix } = groupOfKey(rule, group.key)
    const name = meaningSettings(rule).detector
    const candidates = new Candidates(space.id, rule)
    try {
      if (isPrefix) {
        let left = maxSubjectEntries
        for await (const _ of node.scans.entries(space, key, '', (entry) => candidates.add(entry)))
          if (--left === 0) break
      } else {
        await node.scans.atHand(space, key, 'skein')
        candidates.add(space.entry(key))
      }
    } catch (error) {
      if (!(error instanceof SkeinError) || error.retryable || !node.isOpen) throw error
      // An entry that cannot be read must not keep the other groups waiting.
      node.machine.conflicts.of(space).groups.missed++
      return []
    }
    const next = candidates.pairs
      .filter((pair) => pair.time >= group.since && !this.#isReported(space, rule, pair))
      .map((pair) => ({ pair, task: { what: 'detector', name, conflict: pair.id, key: '' } satisfies OutsideTask }))
      .filter(({ task }) => readOutside(space, task) === undefined || isUnfinished(space, task))
      .slice(0, limits.groupTasks)
    node.writable()
    node.replica.transact(space, { nowMs: node.now(), agent: 'skein', reason: 'detect' }, (change) => {
      for (const { pair, task } of next) {
        if (readOutside(space, task) !== undefined) continue
        // The input holds no values, so a purge need not find it. Its order is the same on every node.
        const input = { conflict: pair.id, rule: rule.name, keys: pair.sides.map((side) => side.key).sort() }
        addTask(taskEntry(change, space, outsideKey(task)), { input })
      }
    })
    return next.map(({ task }) => task)
  }

  /**
   * Reports whether the pair already has a case, or an open case covers writes of both sides, since writers may keep
   * editing a passage.
   */
  #isReported(space: Space, rule: ConflictRule, { id, sides }: CandidatePair): boolean {
    const cases = this.#node.machine.conflicts.cases(space)
    const coversPair = (other: string): boolean => {
      const open = cases.read(other)
      return open?.rule === rule.name && sides.every(({ dots }) => dots.some((dot) => hasDot(open.branches, dot)))
    }
    const isPassage = sides.some(({ dots }) => dots.length > 1)
    return cases.isOnRecord(id) || (isPassage && this.#node.conflictsOn(space, sides[0].key).some(coversPair))
  }

  /**
   * Executes one task: calls the detector, and raises a case if the score reaches the threshold. Returns the task's
   * result.
   */
  async judge(
    space: Space,
    detector: string,
    input: Value,
    callDetector: (body: DetectorBody) => Promise<unknown>,
  ): Promise<Value> {
    const node = this.#node
    const { groups, cases } = node.machine.conflicts.of(node.replica.read(space))
    const fields = asFields(input)
    const rule = groups.rules.find(({ name }) => name === fields['rule'])
    const keys = [...new Set(asList(fields['keys']).slice(0, 2).filter(isKey) as string[])]
    // Only a declared rule decides which values leave the node.
    if (rule === undefined || meaningSettings(rule).detector !== detector) return null
    const candidates = new Candidates(space.id, rule)
    for (const key of keys) candidates.add(space.entry(key))
    const pair = candidates.pairs.find(({ id }) => id === fields['conflict'])
    // One of the writes was overwritten while the task waited.
    if (pair === undefined) return null
    const { sides, merged } = pair
    const about = { event: 'detect', detector, space: space.name, rule: rule.name } as const
    const { score, model, reason } = checkResponse(
      await callDetector({ ...about, sides, ...(merged !== undefined && { merged }) }),
    )
    const result = { score, ...(model !== undefined && { model: truncateText(model, limits.ruleNameLength) }) }
    if (score < meaningSettings(rule).threshold) return result
    const verdict = { ...result, ...(reason !== undefined && { reason: truncateText(reason, limits.reasonBytes / 4) }) }
    const { name, kind, severity, decides } = rule
    const dots = sides.flatMap((side) => side.dots)
    const report = {
      rule: name,
      kind: kind.name,
      severity,
      decides,
      keys,
      dots,
      agent: detectorAgent(detector),
      verdict,
    }
    try {
      node.wrote(raiseCase(node.replica, node.replica.read(space), cases, report, node.now()).batch, 'os')
    } catch (error) {
      // One of the writes was purged during the call.
      if (!(error instanceof SkeinError && error.code === 'not_found')) throw error
    }
    return result
  }
}

function isUnfinished(space: Space, task: OutsideTask): boolean {
  const stored = readOutside(space, task)
  return stored !== undefined && ['open', 'running'].includes(phaseOf(stored).kind)
}

function checkResponse(response: unknown): ValueOf<typeof detectorAnswer> {
  try {
    check(detectorAnswer, response, 'answer')
  } catch (error) {
    throw new NonRetryableError((error as Error).message)
  }
  return response as ValueOf<typeof detectorAnswer>
}
