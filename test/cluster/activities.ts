/**
 * What agents do. An activity pipelines a burst of calls, awaits their answers, and may go on with further bursts. The
 * entries that belong to one agent are used briefly and then left, so that no later write covers up a wrong one.
 */
import type { SkeinClient } from '../../packages/client/index.ts'
import type { Prng } from '../../src/base/prng.ts'
import { noResult, type Activity, type Caller, type Space } from './caller.ts'
import { cardOf, listedConflictOf } from './cards.ts'
import type { Call } from './checks/entry-model.ts'
import type { Fields, History, ListedConflict, ListedEntry, Listing, Result } from './history.ts'
import type { TestMember } from './member.ts'
import { budgets, claimMs, claims, counters, sets } from './workload.ts'

const maxBurstCalls = 4
/** The probability that an agent sends a further burst to the same entry. */
const continueShare = 0.55
const accountPrefix = 'account/'
export const longLog = 'log/long'
/** Enough for the log's directory to need a second level, and for a transfer to take it in several steps. */
const longLogItems = 200
const longItemBytes = 2_000
const accounts = [0, 1, 2, 3].map((number) => `${accountPrefix}${number}`)

function burst<T>(random: Prng, call: () => T): T[] {
  return Array.from({ length: 1 + random.below(maxBurstCalls) }, call)
}

/** Calls of every type on a new entry, whose key it returns. Many are rejected or change nothing, depending on the calls before them. */
export async function usePrivateEntry(caller: Caller): Promise<string> {
  const { random } = caller
  const key = `private/${caller.unique()}`
  const type = random.pick(entryTypes)
  do {
    const calls = burst(random, () => {
      const call = drawCall(caller, random.chance(0.8) ? type : random.pick(entryTypes))
      return caller.do({ f: 'call', key, call }, async (space) => ({ changed: await send(space, key, call).changed }))
    })
    const read = async (space: Space): Promise<Result> => {
      const entry = await space.read(key)
      return { entry: entry && { type: entry.type, value: entry.value } }
    }
    if (random.chance(0.4)) calls.push(caller.do({ f: 'read-private', key }, read))
    await Promise.all(calls)
  } while (random.chance(continueShare) && (await caller.think()))
  return key
}

/** Uses a new entry and deletes it, so that the space gets a longer past and no more data. */
export async function useScratchEntry(caller: Caller): Promise<void> {
  const key = await usePrivateEntry(caller)
  const call = { type: 'any', op: 'delete' } as const
  await caller.do({ f: 'call', key, call }, async (space) => ({ changed: await send(space, key, call).changed }))
}

const entryTypes = ['register', 'record', 'counter', 'set', 'flag', 'log', 'list', 'text', 'doc'] as const

function drawCall(caller: Caller, type: (typeof entryTypes)[number]): Call {
  const { random } = caller
  if (random.chance(0.2)) return { type: 'any', op: 'delete' }
  const [value, field, at] = [caller.unique(), random.pick(['a', 'b']), random.below(2)]
  const removes = random.chance(0.35)
  switch (type) {
    case 'register':
      return { type, op: 'set', value }
    case 'record':
      if (removes) return { type, op: 'unset', field }
      return { type, op: 'set', field, value, ...(random.chance(0.5) && { basedOn: random.pick(['', '*'] as const) }) }
    case 'counter':
      return { type, op: 'incr', by: 1 + random.below(1_000) }
    case 'set':
      return { type, op: removes ? 'remove' : 'add', value: field }
    case 'flag':
      return { type, op: removes ? 'disable' : 'enable' }
    case 'log':
      return { type, op: 'append', value }
    case 'list':
      return removes ? { type, op: 'remove', at } : { type, op: 'insert', at, value }
    case 'text':
      return { type, op: 'insert', at, value }
    case 'doc':
      return { type, op: 'set', field, value }
  }
}

function send(space: Space, key: string, call: Call): { readonly changed: Promise<boolean> } {
  switch (call.type) {
    case 'any':
      return space.delete(key)
    case 'register':
      return space.register(key).set(call.value)
    case 'record': {
      if (call.op === 'unset') return space.record(key).unset(call.field)
      const { basedOn, field, value } = call
      return (basedOn === undefined ? space : space.as({ basedOn })).record(key).set({ [field]: value })
    }
    case 'counter':
      return space.counter(key).incr(call.by)
    case 'set':
      return space.set(key)[call.op](call.value)
    case 'flag':
      return space.flag(key)[call.op]()
    case 'log':
      return space.log(key).append(call.value)
    case 'list':
      return call.op === 'insert' ? space.list(key).insert(call.at, call.value) : space.list(key).remove(call.at, 1)
    case 'text':
      return space.text(key).insert(call.at, call.value)
    case 'doc':
      return space.doc(key).set([call.field], call.value)
  }
}

/** Moves a new job through some steps, whatever the answers are, and sometimes deletes it. */
export async function advanceJob(caller: Caller): Promise<void> {
  const { random } = caller
  const key = `job/${caller.unique()}`
  let steps = 0
  do {
    const calls = burst(random, () => {
      const step = ++steps
      return caller.do({ f: 'advance', key, step }, (space) => noResult(space.record(key).set({ step })))
    })
    const read = async (space: Space): Promise<Result> => {
      const entry = await space.read(key)
      return entry === undefined ? {} : { job: listedEntryOf(entry) }
    }
    if (random.chance(0.3)) calls.push(caller.do({ f: 'read-job', key }, read))
    await Promise.all(calls)
  } while (random.chance(continueShare) && (await caller.think()))
  if (random.chance(0.2)) await caller.do({ f: 'delete-job', key }, (space) => noResult(space.delete(key)))
}

/** Gives one of the shared logs a long past. Call it before the faults. */
export async function fillLongLog({ index, run, handle }: TestMember, history: History): Promise<void> {
  const append = async (number: number): Promise<void> => {
    const item = `past.${number}`.padEnd(longItemBytes, '.')
    const id = history.invoke('reader', index, run, { f: 'append', key: longLog, item })
    await handle.space(history.space).log(longLog).append(item)
    history.end(id, 'ok', {})
  }
  await Promise.all(Array.from({ length: longLogItems }, (_, number) => append(number)))
}

/** Pipelines calls on the sets, counters, logs, accounts and budgets that all agents share. */
export function useSharedEntries(caller: Caller): Promise<unknown> {
  return Promise.all(burst(caller.random, () => caller.random.pick(sharedCalls)(caller)))
}

const sharedCalls: readonly Activity[] = [
  (caller) => {
    const [key, element] = [caller.random.pick(sets), caller.unique()]
    return caller.do({ f: 'add', key, element }, (space) => noResult(space.set(key).add(element)))
  },
  (caller) => {
    const key = caller.random.pick(sets)
    return caller.do({ f: 'read-set', key }, async (space) => ({
      elements: (await space.set(key).get()).value.map(String),
    }))
  },
  increment,
  appendItem,
  transfer,
  readAccounts,
  (caller) => {
    const { random } = caller
    const [key, amount] = [random.pick(budgets), 1 + random.below(8)]
    const f = random.chance(0.4) ? 'grant' : 'spend'
    return caller.do({ f, key, amount }, (space) => noResult(space.budget(key)[f](amount)))
  },
]

export function increment(caller: Caller): Promise<unknown> {
  const [key, by] = [caller.random.pick(counters), 1 + caller.random.below(5)]
  return caller.do({ f: 'incr', key, by }, (space) => noResult(space.counter(key).incr(by)))
}

export function appendItem(caller: Caller): Promise<unknown> {
  const { random } = caller
  const [key, item] = [random.chance(0.4) ? longLog : `log/${random.below(8)}`, caller.unique()]
  return caller.do({ f: 'append', key, item }, (space) => noResult(space.log(key).append(item)))
}

export function transfer(caller: Caller): Promise<unknown> {
  const { random } = caller
  const [key, to, amount] = [random.pick(accounts), random.pick(accounts), 1 + random.below(100)]
  const isInvalid = random.chance(0.25)
  return caller.do({ f: 'transfer', key, to, amount, isInvalid }, (space) => {
    const receipt = space.transact((tx) => {
      tx.counter(key).incr(-amount)
      tx.counter(to).incr(amount)
      if (isInvalid) tx.list('empty').remove(0, 1)
    })
    return noResult(receipt)
  })
}

export function readAccounts(caller: Caller): Promise<unknown> {
  return caller.do({ f: 'read-accounts', key: accountPrefix }, async (space) => {
    const rows = await Array.fromAsync(space.entries({ prefix: accountPrefix }))
    return { balances: Object.fromEntries(rows.map(({ key, value }) => [key, Number(value)])) }
  })
}

export async function holdClaim(caller: Caller): Promise<void> {
  const [key, owner] = [caller.random.pick(claims), caller.unique()]
  const held = await caller.do({ f: 'acquire', key, owner }, async (space) => {
    const receipt = space.as({ agent: owner }).claim(key).acquire(claimMs)
    return { fence: (await receipt).fence, ttlMs: claimMs, owner, withoutTurn: await receipt.withoutTurn }
  })
  const fence = held?.fence
  if (fence === undefined || !(await caller.think())) return
  await caller.do({ f: 'release', key, owner, fence }, (space) =>
    noResult(space.as({ agent: owner }).claim(key).release(fence)),
  )
}

function listedEntryOf(entry: NonNullable<Awaited<ReturnType<Space['read']>>>): ListedEntry {
  const { type, value, concurrent, conflicts = [] } = entry
  // A record's concurrent value is wrapped, with its path.
  const others = concurrent.map((other) => (type === 'record' ? (other.value as Fields)['value'] : other.value))
  return { type, value, concurrent: others, hasConflict: conflicts.length > 0 }
}

/** Lists everything except the claims and budgets, whose values depend on the time and on the node. */
export async function listAll(client: SkeinClient, space: string): Promise<Listing> {
  const isCompared = (key: string): boolean => !claims.includes(key) && !budgets.includes(key)
  const entries: Record<string, ListedEntry> = {}
  const conflicts: Record<string, ListedConflict> = {}
  for await (const entry of client.space(space).entries()) {
    if (isCompared(entry.key)) entries[entry.key] = listedEntryOf(entry)
  }
  for (const state of ['open', 'closed'] as const) {
    for await (const conflict of client.conflicts.list({ space, state })) {
      conflicts[cardOf(conflict)] = listedConflictOf(conflict)
    }
  }
  return { entries, conflicts }
}
