/**
 * The escalation policy of a space, declared by its owner and replicated with the rules: which agents count as humans
 * (`people`), how long a conflict may stay open, and which conflicts may be resolved automatically. The first policy
 * that applies and yields a choice decides. If none does, the conflict is left to a human.
 *
 * A policy never overrules a human. It skips a case that is acknowledged, assigned or snoozed, or that is not
 * completely recorded. Where a human has decided before, only the `person` policy acts, and it repeats that decision.
 * If a rule requires a human, only a policy that names the rule may resolve its conflicts.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue, tryDecodeValue } from '../../base/msgpack.ts'
import { isObject, asList, type Value } from '../../base/value.ts'
import { hasDot } from '../../crdt/merge-cell.ts'
import { choiceDigest, type Choice } from '../record/choice.ts'
import type { Branch, Case } from '../record/case.ts'
import { isTaskEscalation } from './questions.ts'
import { defaultDueMs, type DueTimes, type Handling, type Proposal } from '../record/case-queue.ts'
import { takesPick } from './resolve.ts'
import { severities } from '../rules/rule.ts'
import { invalidSetting, nonEmptyString, nonEmptyStringList } from '../rules/settings.ts'
import { check, count, parseLenient, listOf, number, object, oneOf, string, integer } from '../../base/schema.ts'
import type { Schema, ValueOf } from '../../base/schema.ts'

/**
 * How a policy can resolve a conflict:
 * - `accept`: apply a proposal.
 * - `person`: a human's decision or write wins over concurrent writes by agents.
 * - `keep-first`, `keep-last`: pick the branch that was written first or last.
 * - `compensate`: run an action that undoes an external effect.
 */
export const policyResolutions = [
  'accept',
  'person',
  'keep-first',
  'keep-last',
  'keep-both',
  'dismiss',
  'compensate',
] as const

export const ruleName: Schema<string> = { ...nonEmptyString, maxLength: limits.ruleNameLength }
const time = { ...integer, minimum: 1, maximum: limits.ttlMs }

const policyFields = object({
  name: ruleName,
  settle: oneOf(policyResolutions),
  'rules?': {
    ...nonEmptyStringList,
    description: 'Of these rules. The default is every rule that does not require a person.',
  },
  'severities?': { ...listOf(oneOf(severities)), minItems: 1 },
  'prefix?': { ...nonEmptyString, description: 'The keys of all entries begin with this.' },
  'afterMs?': count('How long people can act on a conflict before the policy does.', limits.ttlMs),
  'from?': {
    ...nonEmptyStringList,
    description: 'For `accept`: the agents whose proposals count. A name that ends in `*` is a prefix.',
  },
  'confidence?': { ...number, minimum: 0, maximum: 1, description: 'For `accept`: the least that a proposal needs.' },
  'resolver?': {
    ...nonEmptyString,
    description: 'For `accept`: the resolver to ask for a proposal, by the name under which nodes register it.',
  },
  'action?': { ...nonEmptyString, description: 'For `compensate`: the action to run.' },
})
export interface PolicyDeclaration extends ValueOf<typeof policyFields> {}

type Policy = PolicyDeclaration & { readonly afterMs: number; readonly prefix: string }

const dueTimes = object(
  { 'low?': time, 'medium?': time, 'high?': time, 'critical?': time },
  'How long a conflict may stay open before it is overdue, by severity, in milliseconds.',
)

/** Declared together with the rules of a space. */
export const workflowFields = {
  'people?': {
    ...listOf(string),
    description: 'Agents that are persons: names, or prefixes of names that end in `*`.',
  },
  'due?': dueTimes,
  'policies?': {
    ...listOf(policyFields),
    description: 'What may be settled without a person. The first one that applies decides.',
  },
}
const workflow = object(workflowFields)
export interface WorkflowDeclaration extends ValueOf<typeof workflow> {}

export interface EscalationPolicy {
  readonly people: readonly string[]
  readonly dueMs: DueTimes
  readonly policies: readonly Policy[]
}

export const defaultEscalationPolicy: EscalationPolicy = { people: [], dueMs: defaultDueMs, policies: [] }

/** Reports whether an agent name is reserved for the system's own writes, and so forbidden to applications. */
export function isReservedAgent(agent: string): boolean {
  return agent.startsWith('policy:') || agent.startsWith('resolver:') || agent.startsWith('detector:')
}

export function detectorAgent(name: string): string {
  return `detector:${name}`
}

export function resolverAgent(name: string): string {
  return `resolver:${name}`
}

/** Validates an untrusted declaration and returns it as a value, or undefined if it is empty. */
export function checkEscalationPolicy(
  declaration: WorkflowDeclaration,
  ruleNames: ReadonlySet<string>,
): Value | undefined {
  const { people, due, policies } = declaration
  if (people === undefined && due === undefined && policies === undefined) return undefined
  check(workflow, { people, due, policies })
  if ((policies ?? []).length > limits.rules) {
    throw new SkeinError('too_large', `a space has at most ${limits.rules} policies`, { limit: limits.rules })
  }
  const names = new Set<string>()
  for (const policy of policies ?? []) {
    checkCombination(policy)
    if (names.has(policy.name)) throw invalidSetting(`policy ${policy.name}`, 'named differently from the others')
    names.add(policy.name)
    for (const rule of policy.rules ?? []) {
      if (!ruleNames.has(rule)) throw invalidSetting(`policies: rule ${rule}`, `one of ${[...ruleNames].join(', ')}`)
    }
  }
  return tryDecodeValue(encodeValue(JSON.parse(JSON.stringify({ people, due, policies })) as Value))
}

/** Rejects settings that are valid individually but not in combination. */
function checkCombination({ settle, from, confidence, resolver, action }: PolicyDeclaration): void {
  const isAccept = settle === 'accept'
  if (isAccept && (from ?? resolver) === undefined) throw invalidSetting('accept', 'given from, or a resolver')
  if (!isAccept && (from ?? resolver ?? confidence) !== undefined) {
    throw invalidSetting('from, resolver and confidence', 'given for accept, and only there')
  }
  if ((settle === 'compensate') !== (action !== undefined)) {
    throw invalidSetting('action', 'given for compensate, and only there')
  }
}

/** Parses the escalation policy stored in a cell. Invalid policies are skipped. */
export function parseEscalationPolicy(value: Value | undefined): EscalationPolicy {
  if (!isObject(value)) return defaultEscalationPolicy
  const { people, due, policies } = value
  const validPolicies = asList(policies).flatMap((policy): Policy[] => {
    try {
      check(policyFields, policy)
      checkCombination(policy as unknown as PolicyDeclaration)
      return [{ afterMs: 0, prefix: '', ...(policy as unknown as PolicyDeclaration) }]
    } catch {
      return []
    }
  })
  const names = asList(people).filter((name) => typeof name === 'string')
  return { people: names, dueMs: { ...defaultDueMs, ...parseLenient(dueTimes, due) }, policies: validPolicies }
}

/** Whether a list of agents includes this one. A pattern that ends in `*` is a prefix. */
export function includesAgent(patterns: readonly string[], agent: string): boolean {
  return patterns.some((pattern) =>
    pattern.endsWith('*') ? agent.startsWith(pattern.slice(0, -1)) : pattern === agent,
  )
}

/**
 * Reports whether a conflict on this subject has recurred so often that a human should see it: after
 * `repeatedConflicts` decisions, and again each time that number doubles.
 */
function needsHumanReview(repeats: number): boolean {
  return repeats > 0 && Number.isInteger(Math.log2(repeats / limits.repeatedConflicts))
}

/** What the policies do next about an open case. */
export type PolicyStep =
  | { readonly kind: 'settle'; readonly policy: string; readonly choice: Choice; readonly atMs: number }
  /** Call a resolver. Later policies wait until it has responded or failed. */
  | { readonly kind: 'ask'; readonly policy: string; readonly resolver: string; readonly atMs: number }
  | { readonly kind: 'nothing' }

const nothing: PolicyStep = { kind: 'nothing' }

interface PolicyInputs {
  /** Reports whether a resolver has already responded or failed for this revision. */
  readonly wasAsked: (resolver: string) => boolean
  /** The branches that may be picked, oldest first. */
  readonly sides: () => readonly Branch[]
}

export function nextPolicyStep(
  conflict: Case,
  keys: readonly string[],
  handling: Handling,
  { people, policies }: EscalationPolicy,
  repeats: number,
  { wasAsked, sides }: PolicyInputs,
): PolicyStep {
  const isBeingHandled = (handling.snoozed ?? handling.owner ?? handling.acknowledged) !== undefined
  if (conflict.state !== 'open' || conflict.more || needsHumanReview(repeats) || isBeingHandled) return nothing
  for (const policy of policies) {
    if (!applies(policy, conflict, keys)) continue
    const choice = choiceBy(policy, conflict, handling, people, sides)
    if (choice !== undefined) {
      return { kind: 'settle', policy: policy.name, choice, atMs: handling.raisedAt + policy.afterMs }
    }
    const { resolver } = policy
    if (resolver !== undefined && mayDecide(conflict, people) && !wasAsked(resolver)) {
      return { kind: 'ask', policy: policy.name, resolver, atMs: handling.raisedAt }
    }
  }
  return nothing
}

/** The resolutions that can decide a task escalation. */
const escalationResolutions: readonly string[] = ['accept', 'person']

function applies(
  { settle, rules, severities: allowedSeverities, prefix }: Policy,
  conflict: Case,
  keys: readonly string[],
): boolean {
  if (isTaskEscalation(conflict) && !escalationResolutions.includes(settle)) return false
  if (rules === undefined ? conflict.decides === 'person' : !rules.includes(conflict.rule)) return false
  if (allowedSeverities !== undefined && !allowedSeverities.includes(conflict.severity)) return false
  return keys.every((key) => key.startsWith(prefix))
}

/** Reports whether a policy may decide: no human has decided before, and the decisions do not contradict each other. */
function mayDecide({ decisions, contradictory }: Case, people: readonly string[]): boolean {
  return !contradictory && !decisions.some(({ agent }) => includesAgent(people, agent))
}

function choiceBy(
  policy: Policy,
  conflict: Case,
  handling: Handling,
  people: readonly string[],
  sides: PolicyInputs['sides'],
): Choice | undefined {
  if (policy.settle === 'person') return humanChoice(conflict, people, sides)
  if (!mayDecide(conflict, people)) return undefined
  switch (policy.settle) {
    case 'accept':
      return acceptedChoice(policy, handling.proposals)
    case 'keep-first':
    case 'keep-last':
      return takesPick(conflict) ? pick(sides().at(policy.settle === 'keep-first' ? 0 : -1)) : undefined
    case 'compensate':
      return { kind: 'compensate', action: policy.action as string }
    case 'keep-both':
    case 'dismiss':
      return { kind: policy.settle }
  }
}

/** Returns the proposed choice if all eligible proposals agree. */
function acceptedChoice(policy: Policy, proposals: readonly Proposal[]): Choice | undefined {
  const { from = [], resolver, confidence = 0 } = policy
  const agents = resolver === undefined ? from : [...from, resolverAgent(resolver)]
  const eligible = proposals.filter(
    (proposal) =>
      !proposal.isStale &&
      includesAgent(agents, proposal.agent) &&
      (proposal.confidence ?? (confidence > 0 ? 0 : 1)) >= confidence,
  )
  return unanimousChoice(eligible)
}

function unanimousChoice(all: readonly { readonly choice: Choice }[]): Choice | undefined {
  return new Set(all.map(({ choice }) => choiceDigest(choice))).size === 1 ? all.at(-1)?.choice : undefined
}

/**
 * Returns the choice on which all human decisions agree. If no human has decided yet, picks the only branch that a
 * human wrote and no other human has overwritten.
 */
function humanChoice(conflict: Case, people: readonly string[], sides: PolicyInputs['sides']): Choice | undefined {
  const isByHuman = ({ agent }: { readonly agent: string }): boolean => includesAgent(people, agent)
  const decided = conflict.decisions.filter(isByHuman)
  const last = decided.at(-1)
  if (last !== undefined) {
    // A concurrent write by another human contradicts the decision.
    if (conflict.unsettled.some((branch) => branch.agent !== last.agent && isByHuman(branch))) return undefined
    // Operations applied to the values at that time. Repeating them would be a different change.
    return last.choice.operations === undefined ? unanimousChoice(decided) : undefined
  }
  if (!takesPick(conflict)) return undefined
  const written = sides().filter(isByHuman)
  const current = written.filter(
    (branch) => !written.some(({ parts }) => parts.some(({ over }) => hasDot(over, branch))),
  )
  return current.length === 1 ? pick(current[0]) : undefined
}

function pick(branch: Branch | undefined): Choice | undefined {
  return branch && { kind: 'pick', branch: { origin: branch.origin, seq: branch.seq } }
}
