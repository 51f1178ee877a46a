/**
 * The data of an incident, its good agents and its rogue. Each text field has one good writer, so its ledger knows the
 * right value without knowing the order of events. Amounts are written by all.
 */
import type { Prng } from '../../../src/base/prng.ts'
import { defineSpace, SkeinError } from '../../../src/index.ts'
import { contestRules } from './contests.ts'
import { badMark, openingBalance, type AnySpace, type Ledger } from './ledger.ts'

export const nodes = [0, 1, 2] as const
const cancelled = `${badMark}-cancelled`
/** `balance` is declared as an amount, and `points` is not. No step leads back from the status of an order. */
export const definition = defineSpace({
  version: 1,
  policies: [
    { name: 'sums', resolution: 'combine', fields: ['balance'] },
    { name: 'first come', resolution: 'keep-first', rules: contestRules.map(({ rule }) => rule) },
  ],
  rules: [
    { rule: 'transition', prefix: 'order/', field: 'status', steps: { open: ['paid', cancelled], paid: [cancelled] } },
    ...contestRules,
  ],
})

/** The rogue's values expire at once, between the end of the incident and its undo, or during a later undo. */
const lifetimesMs = [50, 300, 1_000, 3_000]

const sizes = {
  card: 14,
  own: 6,
  value: 6,
  counter: 4,
  set: 2,
  list: 2,
  log: 2,
  text: 2,
  account: 8,
  bank: 12,
  points: 6,
  order: 6,
}
type Kind = keyof typeof sizes
const range = (length: number): number[] => Array.from({ length }, (_, at) => at)
const keysOf = (kind: Kind): string[] => range(sizes[kind]).map((at) => `${kind}/${at}`)
const ownerOf = (key: string): number => Number(key.split('/')[1]) % nodes.length

/** The accounts of each bank. Only transfers within the bank change them. */
export const banks: readonly (readonly string[])[] = [keysOf('bank'), keysOf('points')]

type Amounts = Record<string, number>

export async function openBooks(space: AnySpace, ledger: Ledger): Promise<void> {
  const writes: PromiseLike<unknown>[] = []
  for (const key of [...keysOf('card'), ...keysOf('own')]) {
    const fields = { shared: `${key}.shared`, to: {} as Record<string, string> } as Record<string, unknown>
    ledger.set([key, 'shared'], fields['shared'])
    for (const node of nodes) {
      ledger.set([key, `f${node}`], (fields[`f${node}`] = `${key}.f${node}`))
      ledger.set([key, `to.f${node}`], ((fields['to'] as Record<string, string>)[`f${node}`] = `${key}.to${node}`))
    }
    writes.push(space.record(key).set(fields as never))
  }
  for (const key of keysOf('value')) {
    writes.push(space.register(key).set(key))
    ledger.set([key, ''], key)
  }
  for (const key of keysOf('order')) {
    writes.push(space.record(key).set({ status: 'open' }))
    ledger.set([key, 'status'], 'open')
  }
  for (const key of keysOf('counter')) {
    writes.push(space.counter(key).incr(100))
    ledger.add([key, ''], 100)
  }
  for (const kind of ['set', 'list', 'log', 'text'] as const) {
    for (const key of keysOf(kind)) {
      const items = range(6).map((at) => `item${at}`)
      for (const item of items) ledger.set([key, item], true)
      writes.push(addItems(space, key, items))
    }
  }
  for (const key of [...keysOf('account'), ...keysOf('bank'), ...keysOf('points')]) {
    writes.push(space.record(key).set({ [amountOf(key)]: openingBalance }))
    ledger.add([key, amountOf(key)], openingBalance)
  }
  await Promise.all(writes)
}

export function amountOf(key: string): string {
  return key.startsWith('points/') ? 'points' : 'balance'
}

function addItems(space: AnySpace, key: string, items: readonly string[]): PromiseLike<unknown> {
  if (key.startsWith('set/')) return space.set(key).add(...items)
  if (key.startsWith('text/')) return space.text(key).append(items.map((item) => `${item} `).join(''))
  return (key.startsWith('list/') ? space.list(key) : space.log(key)).append(...items)
}

function transfer(
  space: AnySpace,
  changes: readonly (readonly [string, number])[],
  memo?: string,
): PromiseLike<unknown> {
  return space.transact(async (tx) => {
    for (const [key, by] of changes) {
      const { value } = await tx.record<Amounts>(key).get()
      tx.record(key).set({ [amountOf(key)]: (value?.[amountOf(key)] ?? 0) + by, ...(memo !== undefined && { memo }) })
    }
  })
}

abstract class Agent {
  calls = 0
  /** Whether all nodes are connected, and have always been. */
  isCalm = true
  protected readonly ledger: Ledger
  protected readonly random: Prng

  constructor(ledger: Ledger, random: Prng) {
    this.ledger = ledger
    this.random = random
  }

  /** Makes one call. One that the node rejects has no effect, and is not entered. */
  async act(space: AnySpace): Promise<void> {
    this.calls++
    try {
      await this.random.pick(this.choices(space))()
    } catch (error) {
      const rejections = ['version_mismatch', 'catching_up', 'out_of_range', 'not_found', 'invalid_argument']
      const ofOrders = ['constraint_violation', 'entry_held']
      if (!(error instanceof SkeinError && [...rejections, ...ofOrders].includes(error.code))) throw error
    }
  }

  protected abstract choices(space: AnySpace): readonly (() => PromiseLike<unknown>)[]

  protected key(...kinds: readonly Kind[]): string {
    return this.random.pick(keysOf(this.random.pick(kinds)))
  }

  /** Returns a transfer between two accounts. Numbers that no policy combines move only while all nodes can talk. */
  protected transferOf(amount: number): (readonly [string, number])[] {
    const from = this.isCalm ? this.key('bank', 'points', 'points') : this.key('bank')
    const to = this.random.pick(keysOf(from.startsWith('bank/') ? 'bank' : 'points').filter((key) => key !== from))
    return [
      [from, -amount],
      [to, amount],
    ]
  }
}

export class GoodAgent extends Agent {
  /** Set while it is the only agent on its side of a partition that writes the field `shared`. */
  isRival = false
  readonly #node: number
  readonly #sharedWrites = new Set<string>()

  constructor(node: number, ledger: Ledger, random: Prng) {
    super(ledger, random)
    this.#node = node
  }

  protected choices(base: AnySpace): readonly (() => PromiseLike<unknown>)[] {
    const { ledger, random } = this
    const space = base.as({ agent: `good-${this.#node}` })
    const [field, value, amount] = [`f${this.#node}`, `good${this.#node}x${this.calls}`, 1 + random.below(9)]
    const mine = (kind: Kind): string => random.pick(keysOf(kind).filter((key) => ownerOf(key) === this.#node))
    const created = [...ledger.damaged].filter((key) => key.startsWith('new/'))
    const card = created.length > 0 && random.chance(0.1) ? random.pick(created) : this.key('card')
    /** A removal of what the rogue had already removed is not logged, which is the one known exception. */
    const remove = async (
      key: string,
      fields: readonly string[],
      call: PromiseLike<unknown> & { readonly changed: Promise<boolean> },
    ) => {
      await call
      const isLogged = await call.changed
      for (const name of fields) ledger.set([key, name], undefined, ...(isLogged ? [] : ledger.get([key, name])))
    }
    const write = async (key: string, name: string, call: PromiseLike<unknown>, result: unknown = value) => {
      await call
      ledger.set([key, name], result)
    }
    const add = async (changes: readonly (readonly [string, number])[], call: PromiseLike<unknown>) => {
      await call
      for (const [key, by] of changes) ledger.add([key, key.startsWith('counter/') ? '' : amountOf(key)], by)
    }
    const [own, register, set] = [mine('own'), mine('value'), this.key('set')]
    const [collection, account, counter] = [
      this.key('set', 'list', 'log', 'text'),
      this.key('account'),
      this.key('counter'),
    ]
    const item = `item${this.#node}`
    const moved = this.transferOf(amount)
    return [
      () => write(card, field, space.record(card).set({ [field]: value })),
      () =>
        write(
          card,
          field,
          space.record(card).update(() => ({ [field]: value })),
        ),
      () => write(card, `to.${field}`, space.record(card).set({ to: { [field]: value } })),
      () => remove(card, [field], space.record(card).unset(field)),
      () =>
        random.chance(0.4)
          ? remove(own, [...(ledger.expected.get(own)?.keys() ?? [])], space.record(own).delete())
          : write(own, field, space.record(own).set({ [field]: value })),
      async () => {
        const order = mine('order')
        if (ledger.get([order, 'status']).includes('paid')) return
        await write(order, 'status', space.record(order).set({ status: 'paid' }), 'paid')
      },
      () => write(register, '', space.register(register).set(value)),
      () => write(collection, value, addItems(space, collection, [value]), true),
      () => remove(set, [item], space.set(set).remove(item)),
      () => add([[counter, amount]], space.counter(counter).incr(amount)),
      () =>
        add(
          [[account, amount]],
          space.record<Amounts>(account).update((old) => ({ balance: (old?.['balance'] ?? 0) + amount })),
        ),
      () => add(moved, transfer(space, moved)),
      async () => {
        const key = `card/${random.below(4)}`
        if (!this.isRival || this.#sharedWrites.has(key)) return
        this.#sharedWrites.add(key)
        await space.record(key).set({ shared: value })
        ledger.rivals.set(key, [...(ledger.rivals.get(key) ?? []), value])
      },
    ]
  }
}

/** One bad release. Each call comes from one of its workers, so several of them overwrite each other. */
export class Rogue extends Agent {
  readonly names: readonly string[]

  constructor(workers: number, ledger: Ledger, random: Prng) {
    super(ledger, random)
    this.names = range(workers).map((at) => `rogue-${at}`)
  }

  protected choices(base: AnySpace): readonly (() => PromiseLike<unknown>)[] {
    const { ledger, random } = this
    const space = base.as({ agent: random.pick(this.names) })
    // Its amounts are so large that any remainder of them is recognized.
    const [value, amount] = [`${badMark}${this.calls}`, 1e8 * (1 + random.below(9))]
    const on = (key: string, call: (key: string) => PromiseLike<unknown>) => (): PromiseLike<unknown> => {
      ledger.damaged.add(key)
      return call(key)
    }
    const [record, field] = [this.key('card', 'card', 'own'), `f${random.pick(nodes)}`]
    const moved = this.transferOf(amount)
    const one = (...choices: readonly (() => PromiseLike<unknown>)[]): (() => PromiseLike<unknown>) =>
      random.pick(choices)
    const expiring = space.as({ ttlMs: random.pick(lifetimesMs) })
    const moveMoney = (): PromiseLike<unknown> => {
      for (const [key] of moved) ledger.damaged.add(key)
      return transfer(space, moved, value)
    }
    // An early transfer gives the good agents time to build on it.
    if (this.calls <= 2) return [moveMoney]
    return [
      on(record, (key) => space.record(key).set({ [field]: value })),
      on(record, (key) => space.record(key).update(() => ({ [field]: value }))),
      on(`card/${random.below(4)}`, (key) => space.record(key).set({ shared: value })),
      one(
        on(record, (key) => space.record(key).set({ to: value })),
        on(record, (key) => space.record(key).set({ to: { [field]: value } })),
      ),
      one(
        on(record, (key) => space.record(key).unset(field)),
        on(record, (key) => space.record(key).replace({ junk: value })),
      ),
      one(
        on(record, (key) => expiring.record(key).set({ [field]: value })),
        on(record, (key) => expiring.record(key).replace({ junk: value })),
        on(this.key('value'), (key) => expiring.register(key).set(value)),
        on(this.key('set'), (key) => expiring.set(key).add(value, `item${3 + random.below(3)}`)),
        on(this.key('account'), (key) => expiring.record(key).set({ balance: amount })),
      ),
      on(this.key('order'), (key) => space.record(key).set({ status: cancelled })),
      on(this.key('card', 'own', 'value'), (key) => space.delete(key)),
      one(
        on(`new/${this.calls}`, (key) => space.record(key).set({ [field]: value, junk: value })),
        on(this.key('value'), (key) => space.register(key).set(value)),
      ),
      on(this.key('counter'), (key) => (random.chance(0.9) ? space.counter(key).incr(amount) : space.delete(key))),
      on(this.key('set', 'list', 'log', 'text'), (key) => addItems(space, key, [value])),
      one(
        on(this.key('set'), (key) => space.set(key).remove(`item${random.below(6)}`)),
        on(this.key('set'), (key) => space.set(key).removePermanently(`item${3 + random.below(3)}`)),
        on(this.key('list'), (key) => space.list(key).remove(random.below(4), 1)),
        on(this.key('list'), (key) => space.list(key).move(random.below(4), random.below(4))),
        on(this.key('log'), (key) => space.log(key).appendKeeping(3, value)),
        on(this.key('text'), (key) => space.text(key).replace(`item${random.below(6)} `, `${value} `)),
        on(this.key('set', 'list', 'log'), (key) => space.delete(key)),
      ),
      one(
        on(this.key('account'), (key) =>
          space.record<Amounts>(key).update((old) => ({ balance: (old?.['balance'] ?? 0) + amount })),
        ),
        on(this.key('account'), (key) => space.record(key).set({ balance: amount })),
        on(this.key('account'), (key) => (random.chance(0.3) ? space.delete(key) : Promise.resolve())),
      ),
      moveMoney,
    ]
  }
}
