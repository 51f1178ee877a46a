/** Scores the state of a quiescent fleet for one scenario. */
import type { ConflictScenario } from './scenarios.ts'

export type Agent = 'first' | 'second'

export interface WriteError {
  readonly agent: Agent
  readonly code: string
}

export interface Observation {
  readonly errors: readonly WriteError[]
  /** For each node, the open conflicts about the scenario. `finding` names their reasons, entries and sides. */
  readonly conflicts: readonly (readonly { readonly id: string; readonly finding: string }[])[]
}

export interface Judgement {
  readonly scenario: ConflictScenario
  /** `retry`: a harmless write named a version that had changed, so its agent must read the entry again. */
  readonly outcome: 'rejected' | 'raised' | 'missed' | 'duplicate' | 'silent' | 'retry' | 'false alarm'
  /** All that was rejected and found. It does not depend on ids or times, so it can be compared between fleets. */
  readonly detail: string
}

/** The errors with which a node rejects a write that contradicts its state. */
const rejections = new Set([
  'constraint_violation',
  'schema_violation',
  'version_mismatch',
  'claim_held',
  'stale_fence',
  'type_mismatch',
])

const invariantRules = new Set(['unique', 'overlap', 'check', 'effect', 'reference', 'bound', 'schema'])

export function isAboutInvariant({ rule }: ConflictScenario): boolean {
  return invariantRules.has(rule)
}

export function isExpected({ outcome }: Judgement): boolean {
  return outcome !== 'missed' && outcome !== 'duplicate' && outcome !== 'false alarm'
}

export function judgeScenario(seeded: ConflictScenario, observation: Observation, isPartitioned: boolean): Judgement {
  const scenario = seeded.needsPartition && !isPartitioned ? { ...seeded, isContradiction: false } : seeded
  const { conflicts } = observation
  const mayBeHeld = scenario.mayBeHeld === true && !isPartitioned
  const errors = observation.errors.filter(
    ({ agent, code }) => !mayBeHeld || agent === 'first' || code !== 'entry_held',
  )
  const findings = [...new Map(conflicts.flat().map((open) => [`${open.id} ${open.finding}`, open])).values()]
  const isOnAllNodes = findings.every(({ id }) => conflicts.every((ofNode) => ofNode.some((open) => open.id === id)))
  const detail = [
    ...errors.map(({ agent, code }) => `${agent} agent rejected with ${code}`),
    ...findings.map(({ finding }) => finding).sort(),
    ...(isOnAllNodes ? [] : ['not on all nodes']),
  ].join('; ')
  // Every step of the first agent is valid on its node, and so is every step during a partition. A receipt records a
  // fact, and must always be accepted.
  const isWrong = ({ agent, code }: WriteError): boolean =>
    isPartitioned ||
    agent === 'first' ||
    scenario.rule === 'effect' ||
    !rejections.has(code) ||
    !(scenario.isContradiction || scenario.mayBeRejected === true || code === 'version_mismatch')

  const outcome = ((): Judgement['outcome'] => {
    if (!scenario.isContradiction) {
      if (errors.some(isWrong) || findings.length > 0) return 'false alarm'
      return errors.some(({ code }) => code === 'version_mismatch') ? 'retry' : 'silent'
    }
    if (errors.some(isWrong)) return 'missed'
    if (errors.length + findings.length > 1) return 'duplicate'
    if (errors.length === 1) return 'rejected'
    return findings.length === 1 && isOnAllNodes ? 'raised' : 'missed'
  })()
  return { scenario, outcome, detail }
}
