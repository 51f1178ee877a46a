/**
 * Finds the conflicts that the agent has decided, or that a policy has decided as it proposed. A decision cannot be
 * withdrawn, so the undo lists their entries.
 */
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import { asFields } from '../base/encoding/value.ts'
import { isPolicyAgent } from '../base/reserved-keys.ts'
import { choiceDigest, parseChoice } from '../conflicts/record/choice.ts'
import { ConflictRecord, type RecordedDecision } from '../conflicts/record/conflict-record.ts'
import { question } from '../conflicts/rules/task-escalation.ts'
import { recordIdOf } from '../conflicts/system-keys.ts'
import type { Sibling } from '../crdt/cell-model-and-merge.ts'
import type { Delta } from '../crdt/delta.ts'
import { timeToMs } from '../crdt/hybrid-clock.ts'
import type { Space } from '../replica/space.ts'
import { findingOf } from './describe-plan.ts'
import type { UndoFinding } from './report.ts'
import { roleOf, type AgentWrite, type UndoneAgents } from './undo-agent.ts'

interface Scope {
  readonly by: UndoneAgents
  readonly sinceMs: number
}

export class DecidedConflicts {
  /** The conflicts to whose records the agent has written. */
  readonly ids: Set<string> = new Set()
  readonly #scope: Scope

  constructor(scope: Scope) {
    this.#scope = scope
  }

  add(delta: Delta): void {
    if (!this.#isDamage(delta)) return
    for (const { key } of delta.writes) {
      const id = recordIdOf(key)
      if (id !== undefined) this.ids.add(id)
    }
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

  #isDamage(write: AgentWrite): boolean {
    return timeToMs(write.time) >= this.#scope.sinceMs && roleOf(write, this.#scope.by) === 'damage'
  }
}

function follows(decision: RecordedDecision, proposal: Sibling): boolean {
  const choice = parseChoice(asFields(tryDecodeValue(proposal.value)))
  return choice !== undefined && proposal.time < decision.time && choiceDigest(choice) === decision.request
}
