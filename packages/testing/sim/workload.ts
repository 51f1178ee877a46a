/**
 * The default workload: random operations of every type on shared keys, in transactions, with deletions and expiries.
 * Each write is recorded with the durability at which it is acknowledged. Rejections are normal, for example for a
 * claim that another agent holds or for missing escrow rights.
 */
import { SkeinError } from '@skein/core/base'
import { declareRules, planDefinition } from '@skein/core/conflicts/node'
import {
  prng,
  typeNamed,
  typeOf,
  types,
  type Chain,
  type ChangeSet,
  type Committed,
  type PlannedWrite,
  type CrdtType,
  type Prng,
  type Space,
} from '@skein/core/simulator'
import type { ClaimState, Dot } from '@skein/core'
import { workload } from './crdt-workload.ts'
import type { Host, NodeRun } from './node-driver.ts'
import type { SimOptions } from './random-options.ts'
import type { Program } from './program-interface.ts'
import type { ActionOf } from './scenario.ts'

/** A fencing token that acquiring a claim returned. */
interface IssuedFence {
  readonly key: string
  readonly fence: number
  /** The previous fence, which `fence` must exceed. */
  readonly above: number
}

export interface IssuedWrite {
  readonly host: Host
  readonly nodeRun: NodeRun
  readonly space: Space
  /** The dot of the write's delta, or undefined if the write changed nothing. */
  readonly dot: Dot | undefined
  readonly fences: readonly IssuedFence[]
  readonly summary: string
  /** The hash chain over all deltas of the writing origin, up to and including this write. */
  readonly chain: Chain
  /** When the write was made, in virtual time. */
  readonly at: number
}

type WriteOutcome =
  | IssuedWrite
  | { readonly refused: string; readonly key: unknown }
  | { readonly needsTurn: PlannedWrite; readonly space: Space }

/** A `SkeinError`, because a host reports any other exception as a violation. */
const abandoned = new SkeinError('busy', 'the write is abandoned until its turn')

export const agents: readonly string[] = ['ann', 'bob', 'cyd']
/** The error codes with which a correct caller's write may be rejected. Any other error indicates a bug. */
const expectedRejections: ReadonlySet<string> = new Set([
  'space_deleted',
  'type_mismatch',
  'invalid_argument',
  'budget_exceeded',
  'invalid_operation',
  'reservation_pending',
  'claim_held',
  'stale_fence',
  'out_of_range',
  'busy',
  'too_large',
  'entry_held',
  'constraint_violation',
  'schema_violation',
])

/**
 * Performs the write of an action. Returns undefined if the node is down or its disk is corrupt. Only the writes of a
 * program take turns: the default workload is meant to collide, and acts as with the setting `local`.
 */
export function makeWrite(
  action: ActionOf<'write'>,
  host: Host,
  name: string,
  options: SimOptions,
  program: Program | undefined,
  hasTurn: boolean,
): WriteOutcome | undefined {
  const chance = prng(action.chance)
  const agent = chance.pick(agents)
  const summary: string[] = []
  const fences: IssuedFence[] = []
  let exhaustedBudget: string | undefined
  let postponed: WriteOutcome | undefined
  try {
    return host.transact((nodeRun) => {
      const { replica } = nodeRun.machine
      const space = replica.open(name)
      const layer = nodeRun.conflicts.of(space)
      if (program?.rules !== undefined && layer.rules.set.version === 0) layer.declare(program.rules, host.nowMs, agent)
      const plan = program?.schemas && planDefinition(layer.rules, { jsonSchemas: program.schemas })
      if (plan !== undefined && plan.schemaChanges.length > 0) layer.define(plan, host.nowMs, agent)
      const reason = chance.chance(0.2) ? 'because' : undefined
      const below = (count: number): number => chance.below(count)
      const writer = { agent, node: host.index, space: name, nowMs: host.nowMs, monotonicMs: host.at, below }
      const { conflicts } = nodeRun
      const decided =
        program === undefined
          ? decide(nodeRun, space, host, prng(action.chance).fork(1), agent, options, summary)
          : program.decide?.(conflicts, space, writer)
      const write = (change: ChangeSet): void => {
        if (program !== undefined) {
          const planned = program.write(change, space, writer, (key) => (exhaustedBudget = key))
          if (!hasTurn && planned !== undefined) {
            postponed = { needsTurn: { ...planned, versions: undefined, agent }, space }
            throw abandoned
          }
          for (const { entry } of change.touched()) summary.push(entry.key)
        } else {
          for (let remaining = action.operations; remaining > 0; remaining--) {
            operate(change, space, chance, options, summary, fences)
          }
          if (options.largeEntries) maybeEnlarge(change, space, prng(action.chance).fork(2), options, summary)
        }
        layer.admit(change)
      }
      const { dot } = decided ?? replica.transact(space, { nowMs: host.nowMs, agent, reason }, write)
      const issuedFences = dot === undefined ? [] : fences
      const chain = space.history.chainOf(replica.origin).slice()
      return { host, nodeRun, space, dot, fences: issuedFences, summary: summary.join('; '), chain, at: host.at }
    })
  } catch (error) {
    if (error === abandoned) return postponed
    // `invalid_argument` is expected from the default workload, which deliberately tries invalid arguments. From a
    // user's program it is a bug, and must be reported.
    const isProgramError = program !== undefined && error instanceof SkeinError && error.code === 'invalid_argument'
    if (error instanceof SkeinError && expectedRejections.has(error.code) && !isProgramError)
      return { refused: error.code, key: exhaustedBudget ?? summary.at(-1)?.split(' ')[0] }
    throw error
  }
}

const rules = declareRules([{ rule: 'field' }, { rule: 'delete' }, { rule: 'claim' }])
const extendedRules = declareRules([
  { rule: 'field', hold: true },
  { rule: 'delete' },
  { rule: 'schema', schema: { not: { required: ['a', 'b'] } } },
  { rule: 'unique', name: 'unique c', prefix: 'record/', field: 'c' },
  { rule: 'text' },
  { rule: 'document', hold: true },
])

/**
 * Declares the workload's conflict rules if the space has none. With a probability of 25 %, then resolves a random open
 * conflict that the writing node knows.
 */
function decide(
  { conflicts }: NodeRun,
  space: Space,
  host: Host,
  chance: Prng,
  agent: string,
  options: SimOptions,
  summary: string[],
): Committed<unknown> | undefined {
  if (!options.rules) return undefined
  const { nowMs } = host
  const layer = conflicts.of(space)
  layer.declare(options.extendedRules ? extendedRules : rules, nowMs, agent)
  if (!chance.chance(0.25)) return undefined
  const { index, decisions } = layer
  const open = index.rows.sortedIds.flatMap((id) => index.open(id) ?? [])
  if (open.length === 0) return undefined
  const { id, revision, sides, canWriteValue } = decisions.evidence(chance.pick(open), nowMs)
  const pickable = sides.filter(({ canPick }) => canPick)
  const drawn = chance.pick(['pick', 'pick', 'write', 'keep-both', 'dismiss'] as const)
  const kind =
    (drawn === 'pick' && pickable.length === 0) || (drawn === 'write' && !canWriteValue) ? 'keep-both' : drawn
  const choice = {
    kind,
    ...(kind === 'pick' && { side: chance.pick(pickable).name }),
    ...(kind === 'write' && { value: 'decided' }),
  }
  summary.push(`decides ${id.slice(0, 8)}: ${JSON.stringify(choice)}`)
  return decisions.resolve(id, { choice, revision, agent, reason: 'by chance' }, nowMs)
}

/** Occasionally adds more than a chunk's worth of values to an entry that the other operations use too. */
function maybeEnlarge(change: ChangeSet, space: Space, chance: Prng, options: SimOptions, summary: string[]): void {
  const [typeName, operation] = chance.pick([
    ['log', 'append'],
    ['set', 'add'],
  ] as const)
  if (!options.types.includes(typeName) || !chance.chance(0.05)) return
  const type = typeNamed(typeName) as CrdtType
  const run = type.operations[operation]
  if (run === undefined) throw new RangeError(`${typeName} has no operation ${operation}`)
  const values = Array.from({ length: 8 }, () => String(chance.below(100)).padEnd(600, '.'))
  summary.push(`${typeName}/0 ${operation} ${values.length} long values`)
  change.run(space.entry(`${typeName}/0`), type, run, { values })
}

export function isMergingLargeEntry({ snapshotMerge, entries }: Space): boolean {
  return ['log/0', 'set/0'].some((key) => snapshotMerge?.isUnfinished(key) === true && entries.cached(key)?.isChunked)
}

function operate(
  change: ChangeSet,
  space: Space,
  chance: Prng,
  options: SimOptions,
  summary: string[],
  fences: IssuedFence[],
): void {
  const typeName = chance.pick(options.types)
  const type = typeNamed(typeName) as CrdtType
  // Occasionally use a key of another CRDT type, so that one key gets values of several types.
  const keyPrefix = chance.chance(0.02) ? types[chance.below(types.length)]?.name : typeName
  const key = `${keyPrefix}/${chance.below(options.keysPerType)}`
  const entry = space.entry(key)
  if (chance.chance(0.06)) {
    summary.push(`delete ${key}`)
    change.delete(entry, typeOf)
    return
  }
  const generator = workload[typeName]
  if (generator === undefined) throw new RangeError(`no workload for ${typeName}`)
  const value = type.read(change.cells(entry, type)).value
  const [operation, args] = generator(chance, value)
  const ttlMs = type.expiring === true && chance.chance(0.05) ? 1 + chance.below(5_000) : 0
  const run = type.operations[operation]
  if (run === undefined) throw new RangeError(`${typeName} has no operation ${operation}`)
  summary.push(`${key} ${operation} ${JSON.stringify(args).slice(0, 80)}${ttlMs > 0 ? ` for ${ttlMs} ms` : ''}`)
  const result = change.run(entry, type, run, args, ttlMs)
  if (typeName === 'claim' && operation === 'acquire') {
    const above = (value as ClaimState).fence
    fences.push({ key, fence: (result as { readonly fence: number }).fence, above })
  }
}
