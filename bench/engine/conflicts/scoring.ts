/** Scores the state of a quiescent fleet for one scenario. */
import { ruleKind } from '../../../src/conflicts/rules/all-rules.ts'
import type { ConflictScenario } from './scenarios.ts'

export type Agent = 'first' | 'second'

export interface WriteError {
  readonly agent: Agent
  readonly code: string
}

export interface Observation {
  readonly errors: readonly WriteError[]
  /** The open cases in the scenario's space, for each node. */
  readonly openCases: readonly (readonly { readonly id: string; readonly kind: string }[])[]
}

export interface Judgement {
  readonly scenario: ConflictScenario
  readonly outcome: 'rejected' | 'raised' | 'missed' | 'duplicate' | 'silent' | 'false alarm'
  /** A generic case reports that rules could not be checked. It is neither a finding nor a false alarm. */
  readonly isUnchecked: boolean
  readonly detail: string
}

/** The errors with which a node rejects a write that contradicts its state. */
const rejections = new Set(['constraint_violation', 'claim_held', 'stale_fence', 'type_mismatch'])

export function isExpected({ outcome }: Judgement): boolean {
  return outcome === 'rejected' || outcome === 'raised' || outcome === 'silent'
}

export function judgeScenario(scenario: ConflictScenario, observation: Observation, isPartitioned: boolean): Judgement {
  const { openCases } = observation
  const mayBeHeld = scenario.mayBeHeld === true && !isPartitioned
  const errors = observation.errors.filter(
    ({ agent, code }) => !mayBeHeld || agent === 'first' || code !== 'entry_held',
  )
  const distinct = [...new Map(openCases.flat().map((open) => [open.id, open])).values()]
  const findings = distinct.filter(({ kind }) => ruleKind(kind) !== undefined)
  const genericKinds = distinct.map(({ kind }) => kind).filter((kind) => ruleKind(kind) === undefined)
  const isOnAllNodes = findings.every(({ id }) => openCases.every((cases) => cases.some((open) => open.id === id)))
  const detail = [
    ...errors.map(({ agent, code }) => `${agent} agent rejected with ${code}`),
    ...(distinct.length > 0 ? [`open: ${distinct.map(({ kind }) => kind).join(', ')}`] : []),
    ...(isOnAllNodes ? [] : ['not on all nodes']),
  ].join('; ')
  // Every step of the first agent is valid on its node, and so is every step during a partition. A receipt records a
  // fact, and must always be accepted.
  const mayReject =
    !isPartitioned && scenario.rule !== 'effect' && (scenario.isContradiction || scenario.mayBeRejected === true)
  const hasWrongError = errors.some(({ agent, code }) => !mayReject || agent === 'first' || !rejections.has(code))

  const outcome = ((): Judgement['outcome'] => {
    if (new Set(genericKinds).size < genericKinds.length) return 'duplicate'
    if (!scenario.isContradiction) return hasWrongError || findings.length > 0 ? 'false alarm' : 'silent'
    if (hasWrongError) return 'missed'
    if (errors.length + findings.length > 1) return 'duplicate'
    if (errors.length === 1) return 'rejected'
    return findings.length === 1 && isOnAllNodes ? 'raised' : 'missed'
  })()
  return { scenario, outcome, isUnchecked: genericKinds.length > 0, detail }
}
