/**
 * Agents that work on a few shared records, as applications do: several fields per write, versions that they read some
 * time ago, deletions, claims. They also decide and propose, and the owner replaces the rules now and then.
 */
import { SkeinError } from '../../../src/base/errors.ts'
import type { Choice } from '../../../src/conflicts/record/choice.ts'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import { declareRules, type RuleSet } from '../../../src/conflicts/rule-set.ts'
import { checkVersion, noteConditionalWrites } from '../../../src/crdt/based-on.ts'
import type { ChangeSet } from '../../../src/crdt/change-set.ts'
import type { CrdtType } from '../../../src/crdt/crdt-type-interface.ts'
import { summarizeEntry } from '../../../src/crdt/entry-summary.ts'
import { versionOf } from '../../../src/crdt/entry-version.ts'
import { requireOperation, typeOf } from '../../../src/crdt/types/all-types.ts'
import { claim } from '../../../src/crdt/types/claim.ts'
import { record } from '../../../src/crdt/types/record.ts'
import { register } from '../../../src/crdt/types/register.ts'
import type { Prng } from '../../../src/base/prng.ts'
import type { Committed } from '../../../src/replica/replica.ts'
import type { ConflictOracle, Observed, Reading } from './conflict-properties.test-model.ts'

const person = 'pia'
const agents = ['ann', 'bob', 'cyd', person]
const cards = ['card/0', 'card/0', 'card/1', 'card/2']
const setting = 'setting'
const approvers = [person]
const accept = { name: 'advice', resolution: 'accept', from: ['resolver:*'] } as const

/** Each set withdraws the rules of the one before it, or makes them lenient. */
const ruleSets: readonly ((version: number) => RuleSet)[] = [
  (version) =>
    declareRules(
      [
        { rule: 'field', name: 'status', fields: ['status'], safe: 'hold', decides: 'person' },
        { rule: 'unique', name: 'seat', prefix: 'card/', field: 'seat', decides: 'person' },
      ],
      version,
      { approvers, policies: [accept, { name: 'last', resolution: 'keep-last' }] },
    ),
  (version) =>
    declareRules([], version, {
      lastWriteWins: ['updatedAt'],
      policies: [accept, { name: 'first', resolution: 'keep-first', afterMs: 1_000 }],
    }),
  (version) =>
    declareRules(
      [
        { rule: 'exclusive', name: 'outcome', field: 'status', values: [['done', 'cancelled']], decides: 'person' },
        { rule: 'delete', name: 'deletion', prefix: 'card/0', decides: 'person' },
        { rule: 'claim', name: 'lock', decides: 'person' },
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
    declareRules([{ rule: 'field', name: 'amount', fields: ['amount'], safe: 'hold' }], version, {
      disable: ['stale'],
    }),
  (version) =>
    declareRules(
      [
        { rule: 'stale', name: 'premise', prefix: 'card/', decides: 'person' },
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
  return (ruleSets[version % ruleSets.length] as (typeof ruleSets)[number])(version)
}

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
  readonly values: Reading
}

/** The agents of one space. They remember what they have read, on whichever node. */
export class DisputingAgents {
  readonly #oracle: ConflictOracle
  readonly #reads: Read[] = []
  readonly #shown: Conflict[] = []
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
      if (drawn < 3) return this.#declare(node, random)
      const open = drawn < 40 ? this.#oracle.list(node) : []
      return open.length > 0 ? this.#decide(node, pick(random, open), random) : this.#write(node, random)
    } catch (error) {
      if (!(error instanceof SkeinError) || !expectedRejections.has(error.code)) throw error
      this.last += `, rejected with ${error.code}`
      return nothing
    }
  }

  #declare(node: Observed, random: Random): Committed<unknown> {
    const version = node.layer.rules.set.version + 1 + random.below(2)
    this.last = `the owner declares version ${version}`
    return node.layer.declare(ruleSetOf(version), node.nowMs(), 'owner')
  }

  #write(node: Observed, random: Random): Committed<void> {
    const { space } = node.layer
    const agent = pick(random, agents)
    const card = pick(random, cards)
    const fields = someFields(random)
    const [key, type, op, args] = pick<readonly [string, CrdtType | undefined, string, Record<string, unknown>]>(
      random,
      [
        ...Array.from({ length: 10 }, () => [card, record, 'set', { fields }] as const),
        [card, record, 'replace', { fields }],
        [card, record, 'unset', { paths: [pick(random, ['amount', 'status', 'place', ['place', 'city']])] }],
        [card, undefined, 'delete', {}],
        [setting, register, 'set', { value: random.below(3) }],
        [setting, ...pick(random, [[register, 'set', { value: 'x' }] as const, [undefined, 'delete', {}] as const])],
        [`lock/${card}`, claim, 'acquire', { ttlMs: 1_000 }],
      ],
    )
    const isConditional = type !== claim && random.below(2) === 0
    const premises = isConditional && random.below(3) === 0 ? [pick(random, [setting, ...cards])] : []
    const reads = isConditional ? [...new Set([key, ...premises])].map((each) => this.#read(node, each, random)) : []
    const versions = Object.fromEntries(reads.map((read) => [read.key, read.version]))
    this.last = `${agent}: ${key} ${op} ${JSON.stringify(args)}${isConditional ? ` based on ${Object.keys(versions).join()}` : ''}`
    const work = (change: ChangeSet): void => {
      for (const read of reads) checkVersion(space.entry(read.key), read.version, space.vector)
      if (type === undefined) change.delete(space.entry(key), typeOf)
      else change.run(space.entry(key), type, requireOperation(type, op), args)
      node.layer.admit(change)
      if (isConditional) noteConditionalWrites(change, versions, (other) => space.entry(other))
    }
    const write = (): Committed<void> =>
      node.replica.transact(space, { nowMs: node.nowMs(), agent, reason: undefined }, work)
    return reads[0] === undefined ? write() : this.#oracle.writeConditionally(node, key, reads[0].values, write)
  }

  /** Reads an entry, and returns this read or a recent one. */
  #read(node: Observed, key: string, random: Random): Read {
    const { heads, digest } = summarizeEntry(node.layer.space.entry(key))
    const read = { key, version: `${versionOf(heads)}~${digest}`, values: this.#oracle.read(node, key) }
    const earlier = this.#reads.findLast((other) => other.key === key)
    this.#reads.push(read)
    return random.below(4) === 0 ? (earlier ?? read) : read
  }

  #decide(node: Observed, current: Conflict, random: Random): Committed<unknown> {
    const { decisions, index } = node.layer
    const earlier = this.#shown.findLast(({ id }) => id === current.id)
    this.#shown.push(current)
    const isProposal = random.below(4) === 0
    const { id, revision } = !isProposal && random.below(4) === 0 ? (earlier ?? current) : current
    const choice = someChoice(current, random)
    const agent = isProposal ? 'resolver:model' : pick(random, [person, person, 'ann'])
    this.last = `${agent} ${isProposal ? 'proposes' : 'decides'} ${JSON.stringify(choice)} on "${current.summary}"`
    const author = { agent, reason: 'by chance', nowMs: node.nowMs() }
    if (!isProposal) return decisions.resolve(id, { ...author, choice, revision }, author.nowMs)
    const signature = index.open(id)?.signature ?? ''
    return decisions.changeTriage(id, () => ({ kind: 'proposed', choice, revision, signature, confidence: 1 }), author)
  }
}

function pick<T>(random: Random, items: readonly T[]): T {
  return items[random.below(items.length)] as T
}

/** Few values, so that writers also agree by chance. Each agent also has fields that are seldom written. */
function someFields(random: Random): Record<string, unknown> {
  const field = (): readonly [string, unknown] =>
    pick<readonly [string, unknown]>(random, [
      ['amount', random.below(3)],
      ['amount', random.below(2)],
      ['status', pick(random, ['open', 'done', 'cancelled'])],
      ['seat', random.below(4)],
      ['place', pick(random, ['home', {}, { city: 'Oslo' }, { city: 'Rome', zip: 1 }, { city: { name: 'Rome' } }])],
      ['updatedAt', random.below(1_000)],
      [`note ${random.below(8)}`, 'only here'],
    ])
  return Object.fromEntries(Array.from({ length: 1 + random.below(3) }, field))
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
