/**
 * Finds the conflicts that the agent has decided, or that a policy has decided as it proposed, and the entries that have
 * lost a pick because of the agent's writes. A decision cannot be withdrawn, so the undo lists their entries.
 */
import { equalBytes } from '../base/encoding/bytes.ts'
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import { asFields } from '../base/encoding/value.ts'
import { isPolicyAgent, isSystemKey } from '../base/reserved-keys.ts'
import type { ActiveInvariant } from '../conflicts/detect/invariants.ts'
import { choiceDigest, parseChoice } from '../conflicts/record/choice.ts'
import { ConflictRecord, parseDecision, type RecordedDecision } from '../conflicts/record/conflict-record.ts'
import { bound, maxNamedEntries } from '../conflicts/rules/bounded-sum.ts'
import { keysOf, type Reason } from '../conflicts/rules/finding.ts'
import { isBetweenFacts } from '../conflicts/rules/meaning.ts'
import { watches } from '../conflicts/rules/rule-interface.ts'
import { question } from '../conflicts/rules/task-escalation.ts'
import { recordIdOf } from '../conflicts/system-keys.ts'
import { sameDot, type Path, type Sibling } from '../crdt/cell-model-and-merge.ts'
import { cellKey } from '../crdt/change-set.ts'
import type { Delta } from '../crdt/delta.ts'
import { timeToMs } from '../crdt/hybrid-clock.ts'
import { record as recordType } from '../crdt/types/record.ts'
import type { Dot } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import { findingOf } from './describe-plan.ts'
import type { UndoFinding } from './report.ts'
import { roleOf, type AgentWrite, type UndoneAgents } from './undo-agent.ts'

interface Scope {
  readonly by: UndoneAgents
  readonly sinceMs: number
}

/** A pick that has given an entry the `loser` fields of its rule, or deleted it. */
interface Loss extends Dot {
  readonly id: string
  readonly agent: string
  readonly isDeleted: boolean
  readonly fields: readonly { readonly path: Path; readonly value: Uint8Array }[]
}

export class DecidedConflicts {
  /** The conflicts to whose records the agent has written. */
  readonly ids: Set<string> = new Set()
  /** By the key of the loser. */
  readonly losses: Map<string, Loss> = new Map()
  readonly #scope: Scope
  readonly #invariants: readonly ActiveInvariant[]
  /** By the name of a rule, the records in which the agent has written a field that the rule reads. */
  readonly #damagedInputs = new Map<string, Set<string>>()

  constructor(scope: Scope, invariants: readonly ActiveInvariant[]) {
    this.#scope = scope
    this.#invariants = invariants.filter(({ rule }) => rule.settings['loser'] !== undefined)
  }

  /** Takes the deltas in the order of the log. */
  add(delta: Delta): void {
    const isDamage = this.#isDamage(delta)
    for (const { key, type, path, value } of delta.writes) {
      const id = recordIdOf(key)
      if (isDamage && id !== undefined) this.ids.add(id)
      else if (isDamage) this.#addInput(key, cellKey(type, path))
      else if (id !== undefined && value !== undefined) this.#addLosses(id, delta, value)
    }
  }

  /** Reports whether the delta that was added last has made this entry lose. */
  isLoss(key: string, delta: Dot): boolean {
    const loss = this.losses.get(key)
    return loss !== undefined && sameDot(loss, delta)
  }

  /** Returns a finding if the loser is still as its pick has left it. */
  findingOfLoser(space: Space, key: string): UndoFinding | undefined {
    const loss = this.losses.get(key) as Loss
    const entry = space.entry(key)
    // An undo writes a field anew if the agent has removed it since.
    const isOfPick = (shown: Sibling, value: Uint8Array): boolean =>
      sameDot(shown, loss) || (roleOf(shown, this.#scope.by) === 'repair' && equalBytes(shown.value, value))
    const isUnchanged = loss.isDeleted
      ? entry.types().length === 0
      : loss.fields.some(({ path, value }) =>
          entry
            .cells(recordType.id)
            .get(path)
            .some((shown) => isOfPick(shown, value)),
        )
    if (!isUnchanged) return undefined
    return { ...findingOf(key, 'lost'), writer: loss.agent, command: ['conflicts', 'show', loss.id] }
  }

  /** Returns a finding for each entry of the conflict, or none if the agent has not brought about a decision. */
  findings(space: Space, id: string): UndoFinding[] {
    const record = ConflictRecord.read(space, id)
    const proposals = record.list('proposed').flatMap(([, siblings]) => siblings.filter((each) => this.#isDamage(each)))
    const isTask = ({ reasons }: RecordedDecision): boolean => reasons[0]?.rule.kind === question
    const decision = record.decisions.findLast((each) => {
      if (each.isEnding) return false
      // The record of a task shows what the agent itself has decided about it.
      if (this.#isDamage(each)) return !isTask(each)
      return isPolicyAgent(each.agent) && proposals.some((proposal) => follows(each, proposal))
    })
    if (decision === undefined) return []
    const keys = isTask(decision) && record.subject !== undefined ? [record.subject[1]] : record.keys
    const policy = this.#isDamage(decision) ? undefined : { writer: decision.agent }
    return keys.map((key) => ({ ...findingOf(key, 'decided'), ...policy, command: ['conflicts', 'show', id] }))
  }

  #addInput(key: string, cell: string): void {
    for (const { rule, invariant } of this.#invariants)
      if (watches(rule, key) && invariant.partOf(cell) !== undefined)
        this.#damagedInputs.getOrInsertComputed(rule.name, () => new Set()).add(key)
  }

  /** The losers are read from the delta, because the decisions of Skein 0.11 do not name them. */
  #addLosses(id: string, delta: Delta, value: Uint8Array): void {
    const { origin, seq, time, agent, writes, clears } = delta
    const [decision] = parseDecision({ origin, seq, time, agent, value })
    if (decision?.choice.kind !== 'pick' || !decision.reasons.some((reason) => this.#restsOnDamage(reason))) return
    for (const { key } of [...writes, ...clears].filter((change) => !isSystemKey(change.key))) {
      const fields = writes.flatMap((write) =>
        write.key === key && write.type === recordType.id && write.value !== undefined
          ? { path: write.path, value: Uint8Array.from(write.value) }
          : [],
      )
      this.losses.set(key, { id, origin, seq, agent, fields, isDeleted: clears.some((clear) => clear.key === key) })
    }
  }

  #restsOnDamage(reason: Reason): boolean {
    const { rule, cited } = reason
    if (rule.kind.hasSideForEachRecord !== true && !isBetweenFacts(reason)) return false
    if (cited.some((value) => this.#isDamage(value))) return true
    // A conflict does not cite every field of the rule's filter, and that of a sum names only the youngest records.
    const damaged = this.#damagedInputs.get(rule.name)
    if (damaged === undefined) return false
    const keys = keysOf([reason])
    return keys.some((key) => damaged.has(key)) || (rule.kind === bound && keys.length >= maxNamedEntries)
  }

  #isDamage(write: AgentWrite): boolean {
    return timeToMs(write.time) >= this.#scope.sinceMs && roleOf(write, this.#scope.by) === 'damage'
  }
}

function follows(decision: RecordedDecision, proposal: Sibling): boolean {
  const choice = parseChoice(asFields(tryDecodeValue(proposal.value)))
  return choice !== undefined && proposal.time < decision.time && choiceDigest(choice) === decision.request
}
