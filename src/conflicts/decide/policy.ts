/**
 * What may be settled without a person, as declared by the owner of a space. It is replicated with the rules: the agents that count as
 * persons, how long a conflict may stay open, and the policies. The first policy that applies and has an answer decides. If there is
 * none, people do.
 *
 * A policy never overrules a person. It leaves alone a case that is acknowledged, assigned or snoozed, and one that is not completely
 * on record. Where a person has decided before, only the policy `person` acts, and repeats that decision. If a rule requires a person,
 * only a policy that names this rule may settle its conflicts.
 */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue, valueIn } from '../../base/msgpack.ts'
import { isObject, listIn, type Value } from '../../base/value.ts'
import { hasDot } from '../../crdt/merge-cell.ts'
import { choiceDigest, type Choice } from '../record/choice.ts'
import type { Branch, Case } from '../record/case.ts'
import { isQuestion } from './questions.ts'
import { usualDueMs, type DueTimes, type Handling, type Proposal } from '../record/case-queue.ts'
import { takesPick } from './resolve.ts'
import { severities } from '../rules/rule.ts'
import { invalidSetting, someText, someTexts } from '../rules/settings.ts'
import { check, count, fitting, listOf, number, object, oneOf, text, whole } from '../../base/schema.ts'
import type { Schema, ValueOf } from '../../base/schema.ts'

/**
 * `accept`: a proposal is carried out. `person`: a person's decision or write wins over concurrent writes of agents. `keep-first` and
 * `keep-last`: the branch that was written first, or last. `compensate`: an action undoes an effect outside of Skein.
 */
export const policySettles = [
  'accept',
  'person',
  'keep-first',
  'keep-last',
  'keep-both',
  'dismiss',
  'compensate',
] as const

export const ruleName: Schema<string> = { ...someText, maxLength: limits.ruleNameLength }
const time = { ...whole, minimum: 1, maximum: limits.ttlMs }

const policyFields = object({
  name: ruleName,
  settle: oneOf(policySettles),
  'rules?': { ...someTexts, description: 'Of these rules. The default is every rule that does not require a person.' },
  'severities?': { ...listOf(oneOf(severities)), minItems: 1 },
  'prefix?': { ...someText, description: 'The keys of all entries begin with this.' },
  'afterMs?': count('How long people can act on a conflict before the policy does.', limits.ttlMs),
  'from?': {
    ...someTexts,
    description: 'For `accept`: the agents whose proposals count. A name that ends in `*` is a prefix.',
  },
  'confidence?': { ...number, minimum: 0, maximum: 1, description: 'For `accept`: the least that a proposal needs.' },
  'resolver?': {
    ...someText,
    description: 'For `accept`: the resolver to ask for a proposal, by the name under which nodes register it.',
  },
  'action?': { ...someText, description: 'For `compensate`: the action to run.' },
})
export interface PolicyDeclaration extends ValueOf<typeof policyFields> {}

type Policy = PolicyDeclaration & { readonly afterMs: number; readonly prefix: string }

const dueTimes = object(
  { 'low?': time, 'medium?': time, 'high?': time, 'critical?': time },
  'How long a conflict may stay open before it is overdue, by severity, in milliseconds.',
)

/** Declared together with the rules of a space. */
export const workflowFields = {
  'people?': { ...listOf(text), description: 'Agents that are persons: names, or prefixes of names that end in `*`.' },
  'due?': dueTimes,
  'policies?': {
    ...listOf(policyFields),
    description: 'What may be settled without a person. The first one that applies decides.',
  },
}
const workflow = object(workflowFields)
export interface WorkflowDeclaration extends ValueOf<typeof workflow> {}

export interface Workflow {
  readonly people: readonly string[]
  readonly dueMs: DueTimes
  readonly policies: readonly Policy[]
}

export const noWorkflow: Workflow = { people: [], dueMs: usualDueMs, policies: [] }

/** The system writes under these names, so no program may use them. */
export function isReservedAgent(agent: string): boolean {
  return agent.startsWith('policy:') || agent.startsWith('resolver:') || agent.startsWith('detector:')
}

export function detectorAgent(name: string): string {
  return `detector:${name}`
}

export function resolverAgent(name: string): string {
  return `resolver:${name}`
}

/** Checks a declaration, which comes from outside. Returns undefined if it is empty. */
export function checkWorkflow(given: WorkflowDeclaration, ruleNames: ReadonlySet<string>): Value | undefined {
  const { people, due, policies } = given
  if (people === undefined && due === undefined && policies === undefined) return undefined
  check(workflow, { people, due, policies })
  if ((policies ?? []).length > limits.rules) {
    throw new SkeinError('too_large', `a space has at most ${limits.rules} policies`, { limit: limits.rules })
  }
  const names = new Set<string>()
  for (const policy of policies ?? []) {
    checkTogether(policy)
    if (names.has(policy.name)) throw invalidSetting(`policy ${policy.name}`, 'named differently from the others')
    names.add(policy.name)
    for (const rule of policy.rules ?? []) {
      if (!ruleNames.has(rule)) throw invalidSetting(`policies: rule ${rule}`, `one of ${[...ruleNames].join(', ')}`)
    }
  }
  return valueIn(encodeValue(JSON.parse(JSON.stringify({ people, due, policies })) as Value))
}

/** Settings that are valid alone, but not together. */
function checkTogether({ settle, from, confidence, resolver, action }: PolicyDeclaration): void {
  const isAccept = settle === 'accept'
  if (isAccept && (from ?? resolver) === undefined) throw invalidSetting('accept', 'given from, or a resolver')
  if (!isAccept && (from ?? resolver ?? confidence) !== undefined) {
    throw invalidSetting('from, resolver and confidence', 'given for accept, and only there')
  }
  if ((settle === 'compensate') !== (action !== undefined)) {
    throw invalidSetting('action', 'given for compensate, and only there')
  }
}

/** Reads the workflow of a cell. Invalid policies are skipped. */
export function workflowIn(value: Value | undefined): Workflow {
  if (!isObject(value)) return noWorkflow
  const { people, due, policies } = value
  const found = listIn(policies).flatMap((one): Policy[] => {
    try {
      check(policyFields, one)
      checkTogether(one as unknown as PolicyDeclaration)
      return [{ afterMs: 0, prefix: '', ...(one as unknown as PolicyDeclaration) }]
    } catch {
      return []
    }
  })
  const names = listIn(people).filter((one) => typeof one === 'string')
  return { people: names, dueMs: { ...usualDueMs, ...fitting(dueTimes, due) }, policies: found }
}

/** Whether a list of agents includes this one. A pattern that ends in `*` is a prefix. */
export function includesAgent(patterns: readonly string[], agent: string): boolean {
  return patterns.some((one) => (one.endsWith('*') ? agent.startsWith(one.slice(0, -1)) : one === agent))
}

/**
 * Whether a conflict on this subject has come back so often that people should see it. This is so after `repeatedConflicts` decisions, and
 * again each time the number has doubled.
 */
function isLeftToPeople(repeats: number): boolean {
  return repeats > 0 && Number.isInteger(Math.log2(repeats / limits.repeatedConflicts))
}

/** What the policies do next about an open case. */
export type PolicyStep =
  | { readonly kind: 'settle'; readonly policy: string; readonly choice: Choice; readonly atMs: number }
  /** Ask a resolver. Later policies wait until it has answered or failed. */
  | { readonly kind: 'ask'; readonly policy: string; readonly resolver: string; readonly atMs: number }
  | { readonly kind: 'nothing' }

const nothing: PolicyStep = { kind: 'nothing' }

interface PolicyInputs {
  /** Whether a resolver has answered for this revision, or has failed to. */
  readonly wasAsked: (resolver: string) => boolean
  /** The branches that may be picked, oldest first. */
  readonly sides: () => readonly Branch[]
}

export function stepOf(
  known: Case,
  keys: readonly string[],
  handling: Handling,
  { people, policies }: Workflow,
  repeats: number,
  { wasAsked, sides }: PolicyInputs,
): PolicyStep {
  const isBeingHandled = (handling.snoozed ?? handling.owner ?? handling.acknowledged) !== undefined
  if (known.state !== 'open' || known.more || isLeftToPeople(repeats) || isBeingHandled) return nothing
  for (const policy of policies) {
    if (!applies(policy, known, keys)) continue
    const choice = choiceBy(policy, known, handling, people, sides)
    if (choice !== undefined) {
      return { kind: 'settle', policy: policy.name, choice, atMs: handling.raisedAt + policy.afterMs }
    }
    const { resolver } = policy
    if (resolver !== undefined && mayDecide(known, people) && !wasAsked(resolver)) {
      return { kind: 'ask', policy: policy.name, resolver, atMs: handling.raisedAt }
    }
  }
  return nothing
}

/** These can give a question one of its answers. */
const answering: readonly string[] = ['accept', 'person']

function applies({ settle, rules, severities: which, prefix }: Policy, known: Case, keys: readonly string[]): boolean {
  if (isQuestion(known) && !answering.includes(settle)) return false
  if (rules === undefined ? known.decides === 'person' : !rules.includes(known.rule)) return false
  if (which !== undefined && !which.includes(known.severity)) return false
  return keys.every((key) => key.startsWith(prefix))
}

/** No person has decided before, and decisions do not contradict each other. */
function mayDecide({ decisions, contradictory }: Case, people: readonly string[]): boolean {
  return !contradictory && !decisions.some(({ agent }) => includesAgent(people, agent))
}

function choiceBy(
  policy: Policy,
  known: Case,
  handling: Handling,
  people: readonly string[],
  sides: PolicyInputs['sides'],
): Choice | undefined {
  if (policy.settle === 'person') return choiceOfPerson(known, people, sides)
  if (!mayDecide(known, people)) return undefined
  switch (policy.settle) {
    case 'accept':
      return accepted(policy, handling.proposals)
    case 'keep-first':
    case 'keep-last':
      return takesPick(known) ? pick(sides().at(policy.settle === 'keep-first' ? 0 : -1)) : undefined
    case 'compensate':
      return { kind: 'compensate', action: policy.action as string }
    case 'keep-both':
    case 'dismiss':
      return { kind: policy.settle }
  }
}

/** The proposed choice, if all proposals that count agree. */
function accepted(policy: Policy, proposals: readonly Proposal[]): Choice | undefined {
  const { from = [], resolver, confidence = 0 } = policy
  const agents = resolver === undefined ? from : [...from, resolverAgent(resolver)]
  const counted = proposals.filter(
    (one) =>
      !one.isStale && includesAgent(agents, one.agent) && (one.confidence ?? (confidence > 0 ? 0 : 1)) >= confidence,
  )
  return common(counted)
}

function common(all: readonly { readonly choice: Choice }[]): Choice | undefined {
  return new Set(all.map(({ choice }) => choiceDigest(choice))).size === 1 ? all.at(-1)?.choice : undefined
}

/**
 * The choice that all persons have made. If none has decided yet: the only branch that a person wrote and no other person has overwritten.
 */
function choiceOfPerson(known: Case, people: readonly string[], sides: PolicyInputs['sides']): Choice | undefined {
  const isOfPerson = ({ agent }: { readonly agent: string }): boolean => includesAgent(people, agent)
  const decided = known.decisions.filter(isOfPerson)
  const last = decided.at(-1)
  if (last !== undefined) {
    // A concurrent write by another person contradicts the decision.
    if (known.unsettled.some((branch) => branch.agent !== last.agent && isOfPerson(branch))) return undefined
    // Operations were meant for the values of that time. Repeating them would be another change.
    return last.choice.operations === undefined ? common(decided) : undefined
  }
  if (!takesPick(known)) return undefined
  const written = sides().filter(isOfPerson)
  const current = written.filter(
    (branch) => !written.some(({ parts }) => parts.some(({ over }) => hasDot(over, branch))),
  )
  return current.length === 1 ? pick(current[0]) : undefined
}

function pick(branch: Branch | undefined): Choice | undefined {
  return branch && { kind: 'pick', branch: { origin: branch.origin, seq: branch.seq } }
}
