/**
 * Agents that work on a few shared records, as applications do: several fields per write, versions that they read some
 * time ago, repeated values, transactions, times to live, deletions, claims. They never wait for a conflict to end. They
 * also decide and propose, at once or long after they have read a conflict, and the owner replaces the rules now and then.
 */
import { SkeinError } from '../../../src/base/errors.ts'
import type { Choice } from '../../../src/conflicts/record/choice.ts'
import { choiceFor } from '../../../src/conflicts/resolve/bulk-choice.ts'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import { declareRules, type RuleSet } from '../../../src/conflicts/rule-set.ts'
import { checkVersion, markReads, noteConditionalWrites } from '../../../src/crdt/based-on.ts'
import type { ChangeSet } from '../../../src/crdt/change-set.ts'
import { summarizeEntry } from '../../../src/crdt/entry-summary.ts'
import { versionOf } from '../../../src/crdt/entry-version.ts'
import { requireOperation, requireType, typeOf } from '../../../src/crdt/types/all-types.ts'
import { claim } from '../../../src/crdt/types/claim.ts'
import { record } from '../../../src/crdt/types/record.ts'
import { keepWhole } from '../../../src/crdt/whole-transaction.ts'
import type { Prng } from '../../../src/base/prng.ts'
import type { Committed } from '../../../src/replica/replica.ts'
import type { ConflictOracle } from './conflict-properties.test-model.ts'
import { bulkReason, type Operation } from './conflicts-in-use.test-model.ts'
import { aimAtConstraints, constraintSetOf, firstConstraintVersion } from './constraint-sets.test-kit.ts'
import type { Observed, Reading } from './observed-values.test-model.ts'
import { storedRules } from './stored-rules.test-kit.ts'

const person = 'pia'
const agents = ['ann', 'bob', 'cyd', person]
const cards = ['card/0', 'card/0', 'card/1', 'card/2']
const setting = 'setting'
const approvers = [person]
const accept = { name: 'advice', resolution: 'accept', from: ['resolver:*'] } as const

/** Each set withdraws the rules of the one before it, or makes them lenient. */
const ruleSets: readonly ((version: number) => RuleSet)[] = [
  (version) =>
    storedRules(
      [
        { rule: 'field', name: 'status', fields: ['status'], hold: true, needsPerson: true },
        { rule: 'unique', name: 'seat', prefix: 'card/', field: 'seat', needsPerson: true },
      ],
      version,
      { approvers, policies: [accept, { name: 'last', resolution: 'keep-last' }] },
    ),
  (version) =>
    storedRules([], version, {
      lastWriteWins: ['updatedAt'],
      policies: [accept, { name: 'first', resolution: 'keep-first', afterMs: 1_000 }],
    }),
  (version) =>
    declareRules(
      [
        { rule: 'exclusive', name: 'outcome', field: 'status', values: [['done', 'cancelled']], needsPerson: true },
        { rule: 'delete', name: 'deletion', prefix: 'card/0', needsPerson: true },
        { rule: 'claim', name: 'lock', needsPerson: true },
      ],
      version,
      {
        approvers,
        policies: [
          { name: 'human', resolution: 'person' },
          accept,
          { name: 'both', resolution: 'keep-both', afterMs: 2_000 },
        ],
      },
    ),
  (version) =>
    declareRules([{ rule: 'field', name: 'amount', fields: ['amount'], hold: true }], version, {
      disable: ['stale'],
    }),
  (version) =>
    storedRules(
      [
        { rule: 'stale', name: 'premise', prefix: 'card/', needsPerson: true },
        { rule: 'unique', name: 'seat', prefix: 'card/', field: 'seat' },
      ],
      version,
      {
        policies: [
          { name: 'last', resolution: 'keep-last' },
          { name: 'drop', resolution: 'dismiss', afterMs: 2_000 },
        ],
      },
    ),
]

export function ruleSetOf(version: number): RuleSet {
  const declare = version >= firstConstraintVersion ? constraintSetOf : ruleSets[version % ruleSets.length]
  // Each set replaces all parts, as if it had `[]` for those that it leaves out.
  return { ...(declare as (typeof ruleSets)[number])(version), kept: {} }
}

/** The rules under which a hot field must reach a target, a policy that decides, or a resolver. */
const hotRuleSets: readonly RuleSet[] = [
  declareRules([{ rule: 'field', severity: 'critical' }], 1),
  declareRules([], 1, { policies: [{ name: 'both', resolution: 'keep-both', afterMs: 500 }] }),
  declareRules([], 1, { policies: [{ name: 'advice', resolution: 'accept', resolver: 'model' }] }),
  declareRules([], 1, { policies: [{ name: 'first', resolution: 'keep-first', rules: ['field'] }] }),
]

export function hotRuleSetOf(seed: number): RuleSet {
  return hotRuleSets.at((seed % hotRuleSets.length) - 1) as RuleSet
}

/**
 * The agents of three nodes write a hot field too often for its conflict ever to be quiet, and for long enough to pass the
 * bound on hidden values and the deadline. That exceeds the wait before a conflict is acted on, a policy's delay, and
 * the turns of the nodes.
 */
export const hotField = { intervalMs: 200, rounds: 34, deadlineMs: 6_000 } as const

/** What the oracle must have counted in any four consecutive seeds with a hot field. */
export const hotFieldEvents: readonly string[] = [
  'a write drops hidden values',
  ...['a target', 'a policy', 'a resolver'].map((what) => `a conflict that keeps changing reaches ${what}`),
]

const expectedRejections = new Set([
  'version_mismatch',
  'replica_behind',
  'entry_held',
  'constraint_violation',
  'claim_held',
  'conflict_closed',
  'not_found',
  'not_permitted',
  'too_large',
])

const nothing: Committed<void> = { result: undefined, dot: undefined, batch: 0 }

type Random = Pick<Prng, 'below'>

interface Read {
  readonly key: string
  readonly version: string
  readonly fields: Readonly<Record<string, unknown>>
  readonly values: Reading
}

/** The agents of one space. They remember what they have read, on whichever node. */
export class DisputingAgents {
  readonly #oracle: ConflictOracle
  readonly #reads = new Map<string, Read>()
  /** The conflicts that deciders have read and are still thinking about, with the names of their nodes. */
  readonly #considered: { readonly on: string; readonly conflict: Conflict }[] = []
  /** What the last action was, for the transcript of a failure. */
  last: string = ''

  constructor(oracle: ConflictOracle) {
    this.#oracle = oracle
  }

  /** Makes one random call on a node. A rejected call changes nothing. */
  act(node: Observed, random: Random): Committed<unknown> {
    const drawn = random.below(100)
    this.last = 'nothing'
    try {
      if (drawn < 2) return this.#declare(node, random)
      const open = this.#oracle.list(node)
      if (open.length === 0) return this.#write(node, random)
      const current = pick(random, open)
      if (drawn < 20) return this.#decide(node, current, random)
      const earlier = drawn < 42 ? this.#takeConsidered(node, open, random) : undefined
      if (earlier !== undefined) return this.#decide(node, earlier, random)
      if (drawn >= 75) return this.#write(node, random)
      // While a decider thinks, agents keep working on the entries of its conflict, and often on a disputed field.
      this.#considered.push({ on: node.name, conflict: current })
      return this.#write(node, random, laterWriteTo(current, random))
    } catch (error) {
      if (!(error instanceof SkeinError) || !expectedRejections.has(error.code)) throw error
      this.last += `, rejected with ${error.code}`
      return nothing
    }
  }

  /**
   * Writes the one field that the agents of all nodes keep changing, with `set` or `update`. A large conflict is slow to
   * list, so only a space without policies goes on to the bound. In the others the agents stop once it was acted on.
   */
  writeHotField(node: Observed, random: Random): Committed<void> {
    if (this.#oracle.hasProgressed && node.layer.rules.set.escalation.policies.length > 0) return nothing
    const agent = `agent of ${node.name}`
    const read = this.#read(node, 'plan')
    const args = { fields: { round: random.below(1_000_000) } }
    return this.#commit(node, agent, [{ key: 'plan', type: 'record', op: 'set', args }], pick(random, [[], [read]]))
  }

  #declare(node: Observed, random: Random): Committed<unknown> {
    const version = node.layer.rules.set.version + 1 + random.below(2)
    this.last = `the owner declares version ${version}`
    return node.layer.declare(ruleSetOf(version), node.nowMs(), 'owner')
  }

  #write(node: Observed, random: Random, given?: Operation): Committed<void> {
    const first = given ?? aimAtConstraints(node, someOperation(random), random)
    const second = random.below(6) === 0 ? someOperation(random) : first
    const operations = second.key === first.key ? [first] : [first, second]
    const isConditional = first.type !== 'claim' && random.below(2) === 0
    const premises = isConditional && random.below(3) === 0 ? [pick(random, [setting, ...cards])] : []
    const reads = Array.from(new Set(isConditional ? [first.key, ...premises] : []), (key) => {
      const earlier = this.#reads.get(key)
      const read = this.#read(node, key)
      return random.below(5) === 0 ? (earlier ?? read) : read
    })
    const updated = reads[0] === undefined || random.below(2) === 0 ? first : withRepeats(first, reads[0], random)
    const agent = pick(random, agents)
    const planned = operations.with(0, updated).map((operation) => renewIfHeld(node, agent, operation))
    return this.#commit(node, agent, planned, reads)
  }

  /** Writes as a node does for an application. */
  #commit(node: Observed, agent: string, operations: readonly Operation[], reads: readonly Read[]): Committed<void> {
    const { space } = node.layer
    const versions = Object.fromEntries(reads.map((read) => [read.key, read.version]))
    const calls = operations.map(
      ({ key, op, args, ttlMs }) => `${key} ${op} ${JSON.stringify(args)}${ttlMs ? ` for ${ttlMs} ms` : ''}`,
    )
    this.last = `${agent}: ${calls.join(' and ')}${reads.length > 0 ? ` based on ${Object.keys(versions).join()}` : ''}`
    const work = (change: ChangeSet): void => {
      for (const { key, version } of reads)
        checkVersion(space.visibleEntry(key, change.nowMs), version, space.vector, change.nowMs)
      markReads(change, versions)
      for (const { key, type, op, args, ttlMs } of operations) {
        if (type === undefined) change.delete(space.entry(key), typeOf)
        else change.run(space.entry(key), requireType(type), requireOperation(requireType(type), op), args, ttlMs)
      }
      if (operations.length > 1) keepWhole(change)
      if (reads.length > 0) noteConditionalWrites(change, versions, (other) => space.entry(other))
      node.layer.admit(change)
    }
    return this.#oracle.write(node, operations, new Map(reads.map(({ key, values }) => [key, values])), () =>
      node.replica.transact(space, { nowMs: node.nowMs(), agent, reason: undefined, hidesExpired: true }, work),
    )
  }

  #read(node: Observed, key: string): Read {
    const entry = node.layer.space.visibleEntry(key, node.replica.wall.now(node.nowMs()))
    const { heads, digest } = summarizeEntry(entry)
    const fields = record.read(entry.cells(record.id)).value
    const read = { key, version: `${versionOf(heads)}~${digest}`, fields, values: this.#oracle.read(node, key) }
    this.#reads.set(key, read)
    return read
  }

  /** Returns one of the last readings of a conflict that is still open, usually one that was made on this node. */
  #takeConsidered(node: Observed, open: readonly Conflict[], random: Random): Conflict | undefined {
    const isAnywhere = random.below(5) === 0
    const candidates = this.#considered
      .filter(({ on, conflict }) => (isAnywhere || on === node.name) && open.some(({ id }) => id === conflict.id))
      .slice(-3)
    if (candidates.length === 0) return undefined
    return this.#considered.splice(this.#considered.indexOf(pick(random, candidates)), 1)[0]?.conflict
  }

  #decide(node: Observed, shown: Conflict, random: Random): Committed<unknown> {
    const { decisions } = node.layer
    const { id, revision } = shown
    const isCurrent = this.#oracle.list(node).includes(shown)
    const isProposal = isCurrent && random.below(4) === 0
    const inBulk = isCurrent && !isProposal && random.below(6) === 0 ? bulkChoiceFor(shown, random) : undefined
    const choice = inBulk ?? someChoice(shown, random)
    const agent = isProposal ? 'resolver:model' : pick(random, [person, person, 'ann'])
    const reason = inBulk === undefined ? 'by chance' : bulkReason
    const what = `${isProposal ? 'proposes' : 'decides'} ${JSON.stringify(choice)} ${reason}`
    this.last = `${agent} ${what} on ${isCurrent ? '' : 'an earlier reading of '}"${shown.summary}"`
    const author = { agent, reason, nowMs: node.nowMs() }
    if (!isProposal) return decisions.resolve(id, { ...author, choice, revision }, author.nowMs)
    return decisions.changeTriage(id, () => ({ kind: 'proposed', choice, revision, confidence: 1 }), author)
  }
}

function pick<T>(random: Random, items: readonly T[]): T {
  return items[random.below(items.length)] as T
}

function someOperation(random: Random): Operation {
  const key = pick(random, cards)
  const fields = someFields(random)
  const paths = [pick(random, ['amount', 'status', 'place', ['place', 'city']])]
  const set = { key, type: 'record', op: 'set', args: { fields } } as const
  const setSetting = { key: setting, type: 'register', op: 'set', args: { value: random.below(3) } } as const
  const ttlMs = 100 + random.below(1_500)
  return pick<Operation>(random, [
    ...Array.from({ length: 10 }, () => set),
    { ...set, args: { fields: { updatedAt: random.below(1_000) } } },
    pick<Operation>(random, [
      { ...set, ttlMs },
      { ...setSetting, ttlMs },
    ]),
    { ...set, op: 'replace' },
    pick<Operation>(random, [
      { ...set, op: 'unset', args: { paths } },
      { ...set, args: { fields: { updatedAt: random.below(1_000) }, unset: paths } },
    ]),
    { key, type: undefined, op: 'delete', args: {} },
    setSetting,
    pick<Operation>(random, [setSetting, { key: setting, type: undefined, op: 'delete', args: {} }]),
    { key: `lock/${key}`, type: 'claim', op: 'acquire', args: { ttlMs: 1_000 } },
  ])
}

function renewIfHeld(node: Observed, agent: string, operation: Operation): Operation {
  if (operation.op !== 'acquire') return operation
  const { holder, fence, until } = claim.read(node.layer.space.entry(operation.key).cells(claim.id)).value
  const isHeld = holder === agent && until >= node.nowMs()
  return isHeld ? { ...operation, op: 'renew', args: { ...operation.args, fence } } : operation
}

function laterWriteTo({ sides }: Conflict, random: Random): Operation | undefined {
  const values = sides.flatMap((side) => side.values)
  if (values.length === 0) return undefined
  const { key, type, path } = pick(random, values)
  if (type === 'register') return { key, type, op: 'set', args: { value: random.below(5) } }
  if (type !== 'record') return undefined
  const [disputed = ''] = path as readonly string[]
  const name = random.below(3) === 0 ? 'updatedAt' : disputed
  return { key, type, op: 'set', args: { fields: { [name]: someValue(name, random) } } }
}

/** Makes an update name fields with the values that it has read, besides or instead of those that it changes. */
function withRepeats(operation: Operation, read: Read, random: Random): Operation {
  if (operation.type !== 'record' || operation.op !== 'set' || 'unset' in operation.args) return operation
  const repeated = Object.entries(read.fields).filter(([name]) => !name.startsWith('note') && random.below(3) > 0)
  const changed = repeated.length > 0 && random.below(2) === 0 ? {} : (operation.args['fields'] as object)
  return { ...operation, args: { fields: { ...changed, ...Object.fromEntries(repeated) }, exact: true } }
}

/** Returns what `resolveAll` would decide, unless it would leave the conflict open. */
function bulkChoiceFor(conflict: Conflict, random: Random): Choice | undefined {
  if (conflict.sides.length === 0) return undefined
  const { name, canPick } = pick(random, conflict.sides)
  const kind = pick(random, ['keep-first', 'keep-last', ...(canPick ? (['pick'] as const) : [])] as const)
  try {
    return choiceFor(conflict, { kind, ...(kind === 'pick' && { side: name }) })
  } catch (error) {
    if (error instanceof SkeinError && error.code === 'invalid_argument') return undefined
    throw error
  }
}

/** Besides the shared fields, there are some that are seldom written. */
function someFields(random: Random): Record<string, unknown> {
  const names = Array.from({ length: 1 + random.below(3) }, () =>
    pick(random, ['amount', 'amount', 'status', 'seat', 'place', 'updatedAt', `note ${random.below(8)}`]),
  )
  return Object.fromEntries(names.map((name) => [name, someValue(name, random)]))
}

/** Few values, so that writers also agree by chance. */
function someValue(name: string, random: Random): unknown {
  switch (name) {
    case 'amount':
      return random.below(3)
    case 'status':
      return pick(random, ['open', 'done', 'cancelled'])
    case 'seat':
      return random.below(4)
    case 'place':
      return pick(random, ['home', {}, { city: 'Oslo' }, { city: 'Rome', zip: 1 }, { city: { name: 'Rome' } }])
    case 'updatedAt':
      return random.below(1_000)
    default:
      return 'only here'
  }
}

function someChoice({ kind, sides, keys, canWriteValue }: Conflict, random: Random): Choice {
  const accepting: Choice[] = [{ kind: 'keep-both' }, { kind: 'dismiss' }]
  if (kind === 'deleted-space') return pick(random, accepting)
  const picks = sides.flatMap(({ name, canPick }): Choice[] => (canPick ? [{ kind: 'pick', side: name }] : []))
  const operations = keys
    .filter((key) => cards.includes(key))
    .map((key) => ({
      key,
      type: 'record',
      op: 'set',
      fields: { [pick(random, ['amount', 'seat'])]: 10 + random.below(50) },
    }))
  return pick<Choice>(random, [
    ...picks,
    ...picks,
    ...picks,
    ...accepting,
    ...(canWriteValue ? [{ kind: 'write', value: `decided ${random.below(2)}` } as const] : []),
    ...(operations.length > 0 ? [{ kind: 'write', operations: operations.slice(0, 1) } as const] : []),
  ])
}
