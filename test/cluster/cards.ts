/**
 * What agents do with cards, the records on which they collide. A card is in use for longer than most faults last, and
 * whoever reviews its conflict often writes to it before deciding. So writes go on through every heal and decision.
 *
 * | Cards | Are decided | Are removed |
 * | --- | --- | --- |
 * | `card/` | by agents on all hosts, with every choice | sometimes |
 * | `draft/` | by a policy, and in bulk | never |
 * | `ticket/` | never | never |
 * | `order/` | never, and require a person | often |
 * | `refund/`, which are based on a ticket | never, and require a person | never |
 * | `hot/`, which all hosts write at the same moments | see `HotCards` | never |
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { defineSpace, SkeinError, type Conflict, type SpaceDefinition } from '../../src/index.ts'
import { ifAnswered, noResult, type Activity, type Caller, type Space } from './caller.ts'
import type { TestCluster } from './cluster.ts'
import type { CardChoice, Fields, FieldValue, History, ListedConflict, Recipient, Result } from './history.ts'
import type { TestMember } from './member.ts'

/** Each kind gets a new card at this interval. Agents write the last few, and any that is in conflict. */
const cardIntervalMs = 3_000
const writtenCards = 3
const writtenKinds = ['card', 'card', 'draft', 'ticket', 'ticket', 'order', 'refund']
const reviewedKinds = ['card', 'card', 'card', 'draft', 'draft', 'ticket', 'order', 'order', 'refund']
const contestedKinds = ['card', 'order', 'draft', 'card']
const contestMs = 700
const removedShares: Readonly<Record<string, number>> = { card: 0.1, order: 0.25 }
/** How often a reviewer removes what is in conflict. */
const tidiedShares: Readonly<Record<string, number>> = { card: 0.2, order: 0.5 }
const cardFields = ['owner', 'status', 'note']
export const planKey = 'hot/plan.'
/** In each round, all hosts but one leave a hidden value. A field keeps 64. */
const overfillRounds = 50
/** Long enough for all hosts to write before any of their writes arrives. */
const overfillDelayMs = 30

export const resolverName = 'reviewer'

export function cardRules({ hasPolicies }: { readonly hasPolicies: boolean }): SpaceDefinition {
  const policies = [
    { name: 'first draft', resolution: 'keep-first', rules: ['field'], prefix: 'draft/', afterMs: 2_500 },
    { name: 'hot', resolution: 'keep-both', prefix: 'hot/policy' },
    { name: 'ask', resolution: 'accept', resolver: resolverName, prefix: 'hot/resolver' },
  ] as const
  return defineSpace({
    version: hasPolicies ? 1 : 2,
    rules: [
      { rule: 'field', name: 'order fields', prefix: 'order/', needsPerson: true },
      { rule: 'delete', name: 'deleted orders', prefix: 'order/', needsPerson: true },
      { rule: 'stale', name: 'stale refunds', prefix: 'refund/', needsPerson: true },
    ],
    lastWriteWins: ['seenAt'],
    approvers: ['person'],
    ...(hasPolicies && { policies }),
  })
}

/** Spells the card's number in letters. Notifications about keys that differ only in digits are batched for a minute. */
function cardKey(kind: string, number: number): string {
  return `${kind}/${String(number).replaceAll(/\d/g, (digit) => 'abcdefghij'.charAt(Number(digit)))}.`
}

function recentCard({ nowMs, random }: Caller, kind: string): string {
  return cardKey(kind, Math.max(0, Math.floor(nowMs / cardIntervalMs) - random.below(writtenCards)))
}

/** Returns the card that all hosts write at this moment. Ordinary updates take turns, and collide only during faults. */
function contestedCard({ nowMs }: Caller): string {
  const kind = contestedKinds[Math.floor(nowMs / contestMs) % contestedKinds.length] as string
  return cardKey(kind, Math.floor(nowMs / cardIntervalMs))
}

export function writeCard(caller: Caller): Promise<unknown> {
  return write(caller, recentCard(caller, caller.random.pick(writtenKinds)))
}

/** Writes a card in one of the ways that agents do. */
async function write(caller: Caller, key: string): Promise<unknown> {
  const { random, client } = caller
  const [kind = ''] = key.split('/')
  if (random.chance(removedShares[kind] ?? 0)) return remove(caller, key)
  const changed = { [random.pick(cardFields)]: caller.unique(), [random.pick(cardFields)]: caller.unique() }
  const inTransaction = random.chance(0.3)
  const send = (space: Space, fields: Fields, basedOn?: Readonly<Record<string, string>>): Promise<Result> =>
    betweenReads(space, key, () => {
      const beating = { ...fields, seenAt: caller.nowMs }
      if (inTransaction) return space.transact((tx) => void tx.record(key).set(beating), basedOn && { basedOn })
      return (basedOn === undefined ? space : space.as({ basedOn })).record(key).set(beating)
    })
  if (random.chance(0.35)) return caller.do({ f: 'set', key, fields: changed }, (space) => send(space, changed))

  const keys = kind === 'refund' ? [key, recentCard(caller, 'ticket')] : [key]
  const reads = await ifAnswered(Promise.all(keys.map((each) => client.space(caller.space).record(each).get())))
  if (reads === undefined || (random.chance(0.3) && !(await caller.think()))) return undefined
  const read: Fields = reads[0]?.value ?? {}
  // Many agents send back fields as they have read them.
  const repeated = cardFields.filter((field) => field in read && random.chance(0.5))
  const fields = { ...changed, ...Object.fromEntries(repeated.map((field) => [field, read[field]])) }
  const basedOn = Object.fromEntries(reads.map((each) => [each.key, each.version]))
  return caller.do({ f: 'update', key, read, fields }, (space) => send(space, fields, basedOn))
}

function remove(caller: Caller, key: string): Promise<unknown> {
  if (caller.random.chance(0.6)) return caller.do({ f: 'remove', key }, (space) => noResult(space.delete(key)))
  const field = caller.random.pick(cardFields)
  return caller.do({ f: 'remove', key, field }, (space) => noResult(space.record(key).unset(field)))
}

/** Makes a write between two reads, which tell whether its node had already merged a collision. */
async function betweenReads(space: Space, key: string, send: () => PromiseLike<unknown>): Promise<Result> {
  const readHidden = async (): Promise<FieldValue[]> => {
    const { concurrent = [] } = (await ifAnswered(space.read(key))) ?? {}
    return concurrent.map(({ value }) => fieldValueOf(value as Fields)).filter(({ field }) => field !== 'seenAt')
  }
  // A pipelined read whose response is lost would be repeated after the write.
  const before = await readHidden()
  const [, after] = await Promise.all([send(), readHidden()])
  return { hidden: before.filter(({ value }) => after.some((other) => other.value === value)) }
}

/** Reads an open conflict, often writes to its card, and decides if the card is of a kind for that. */
export async function reviewCard(caller: Caller): Promise<void> {
  const { random, client } = caller
  const open = await ifAnswered(Array.fromAsync(client.conflicts.list({ space: caller.space })))
  const keysByKind = Map.groupBy((open ?? []).map(cardOf), (key) => key.split('/')[0])
  const kinds = reviewedKinds.filter((each) => keysByKind.has(each))
  if (kinds.length === 0) return
  const kind = random.pick(kinds)
  const key = random.pick(keysByKind.get(kind) as string[])
  const conflict = await review(caller, key, 'open')
  if (conflict === undefined) return
  if (random.chance(tidiedShares[kind] ?? 0)) {
    await remove(caller, key)
    return
  }
  if (random.chance(0.6)) await write(caller, key)
  else if (random.chance(0.7))
    await ifAnswered(noResult(client.space(caller.space).record(key).set({ seenAt: caller.nowMs })))
  if (random.chance(0.3) && !(await caller.think())) return
  if (kind === 'draft') {
    const choice = { kind: random.pick(['keep-first', 'keep-last'] as const) }
    const options = { space: caller.space, prefix: key, choice, agent: 'bulk' }
    await caller.do({ f: 'decide-all', key }, () => noResult(client.conflicts.resolveAll(options)))
    // Shows what this decision, or the policy, has discarded.
    await review(caller, key, 'closed')
  } else if (kind === 'card' && !(await decide(caller, key, conflict))) {
    // The reviewer's own write may have made the decision stale.
    const present = await review(caller, key, 'open')
    if (present !== undefined) await decide(caller, key, present)
  }
}

async function review(caller: Caller, key: string, state: Conflict['state']): Promise<Conflict | undefined> {
  let conflict: Conflict | undefined
  await caller.do({ f: 'review', key }, async () => {
    const listed = await Array.fromAsync(caller.client.conflicts.list({ space: caller.space, prefix: key, state }))
    conflict = listed.find((each) => cardOf(each) === key)
    return conflict && { conflict: listedConflictOf(conflict) }
  })
  return conflict
}

/** Returns whether the decision was acknowledged. */
async function decide(caller: Caller, key: string, conflict: Conflict): Promise<boolean> {
  const { random, client } = caller
  const { id, revision, sides } = conflict
  const shown = listedConflictOf(conflict)
  const picks = sides.filter(({ canPick }) => canPick).map(({ name }): CardChoice => ({ kind: 'pick', side: name }))
  // A race may have no disputed field.
  const field = shown.values.length > 0 ? random.pick(shown.values).field : random.pick(cardFields)
  const fields = { [field]: caller.unique() }
  const choice = random.pick<CardChoice>([...picks, ...picks, { kind: 'keep-both' }, { kind: 'correct', fields }])
  const correction = { kind: 'write', operations: [{ key, type: 'record', op: 'set', fields }] } as const
  const options = { space: caller.space, revision, choice: choice.kind === 'correct' ? correction : choice }
  const send = (): Promise<undefined> => noResult(client.conflicts.resolve(id, options))
  return (await caller.do({ f: 'decide', key, shown, choice }, send)) !== undefined
}

/** Cards that never stop changing, as a plan that all agents share. Their writes are local, and collide without any fault. */
export class HotCards {
  readonly #keys = [planKey]
  readonly #intervalMs: number

  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs
  }

  /**
   * Makes the first card collide until it has more hidden values than a field may keep, so that the faults meet a full
   * conflict. Left to the agents, that would take minutes. Call it before the faults, while all links work.
   */
  async overfill(cluster: TestCluster, history: History): Promise<void> {
    const { hosts, network } = cluster
    for (const from of hosts) for (const to of hosts) network.set(from.index, to.index, { delayMs: overfillDelayMs })
    for (let round = 0; round < overfillRounds; round++) {
      const update = async ({ index, run, handle }: TestMember): Promise<void> => {
        const card = await handle.space(history.space).as({ local: true }).record(planKey).get()
        const fields = { status: `overfill-${index}.${round}` }
        const work = { f: 'update', key: planKey, read: card.value ?? {}, fields } as const
        const id = history.invoke(`overfill-${index}`, index, run, work)
        try {
          await card.update(fields)
          history.end(id, 'ok', {})
        } catch (error) {
          if (!(error instanceof SkeinError) || error.code !== 'version_mismatch') throw error
          history.end(id, 'fail', { reason: error.code })
        }
      }
      await Promise.all(hosts.map(update))
      await sleep(2 * overfillDelayMs)
    }
    network.clear()
  }

  /** Adds a new card for each recipient, and returns their keys. */
  addRecipients(): Readonly<Record<Recipient, string>> {
    const keys = { target: 'hot/target.', policy: 'hot/policy.', resolver: 'hot/resolver.' }
    this.#keys.push(...Object.values(keys))
    return keys
  }

  /** Updates each hot card and one of the others, at the same moment as the other agents. */
  readonly write: Activity = async (caller) => {
    const untilTick = (offsetMs: number): Promise<void> =>
      sleep(this.#intervalMs - ((caller.nowMs + offsetMs) % this.#intervalMs))
    const update = async (key: string): Promise<void> => {
      const card = await ifAnswered(caller.client.space(caller.space).as({ local: true }).record(key).get())
      await untilTick(0)
      if (card === undefined) return
      const fields = { status: caller.unique() }
      await caller.do({ f: 'update', key, read: card.value ?? {}, fields }, () => noResult(card.update(fields)))
    }
    await untilTick(this.#intervalMs / 4)
    await Promise.all([...this.#keys, contestedCard(caller)].map(update))
  }
}

/** Returns the key of the card that a conflict is about. That of a refund may also involve tickets. */
export function cardOf({ keys }: Pick<Conflict, 'keys'>): string {
  return keys.find((key) => key.startsWith('refund/')) ?? keys.join()
}

function fieldValueOf({ path, value }: { readonly path?: unknown; readonly value?: unknown }): FieldValue {
  return { field: Array.isArray(path) ? path.join('.') : '', value }
}

export function listedConflictOf(conflict: Conflict): ListedConflict {
  const { state, reasons, sides, current, droppedValues, decisions } = conflict
  return {
    isOpen: state === 'open',
    kinds: [...new Set(reasons.map(({ kind }) => kind))],
    values: sides.flatMap(({ name, values }) =>
      values.map((each) => ({ ...fieldValueOf(each), side: name, agent: each.agent, dot: JSON.stringify(each.dot) })),
    ),
    winners: sides.flatMap(({ won }) => (won === undefined ? [] : JSON.stringify(won.dot))),
    current: (current.find(({ key }) => key === cardOf(conflict))?.value ?? {}) as Fields,
    discards: Object.fromEntries(sides.map(({ name, discards = [] }) => [name, discards.map(({ value }) => value)])),
    droppedValues,
    decisions: decisions.map(({ dot, agent, choice: { kind, side, value, operations } }) => {
      const isEnd = kind === 'write' && value === undefined && operations === undefined
      return { dot: JSON.stringify(dot), agent, kind: isEnd ? 'end' : kind, ...(side !== undefined && { side }) }
    }),
  }
}
