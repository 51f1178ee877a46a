/**
 * npm run test:suite -- bookings: the way from a rule to its repair, on three real processes. Agents book rooms through a
 * partition and its heal, and never rest. With a policy, every double booking is repaired. Without one, a webhook learns
 * of every conflict. The data is judged by the agents' own ledger.
 */
import { deepStrictEqual, ok } from 'node:assert'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { SkeinClient } from '../../../packages/client/index.ts'
import { cluster, type Cluster } from '../../../packages/testing/cluster/index.ts'
import { prng } from '../../../src/base/prng.ts'
import { defineSpace, type Conflict, type RuleDeclaration, type SpaceDefinition } from '../../../src/index.ts'

const { values } = parseArgs({ options: { seed: { type: 'string', default: '1' }, help: { type: 'boolean' } } })
if (values.help === true) {
  console.log(
    'npm run test:suite -- bookings [--seed S]\n\n  --seed S  the seed of the bookings (default 1). Timing still differs',
  )
  process.exit()
}
const random = prng(Number(values.seed))

const rooms = 6
const agentsPerNode = 2
/** The agents look for rooms in a window of days, which moves on as they fill it. */
const windowDays = 40
const bookingsPerDay = 3
/** Bookings that each node must have made in one phase of the story. */
const bookingsPerPhase = 60
/** This only ends a hang. The first notifications of a burst take up to two minutes. */
const hangTimeoutMs = 300_000

const overlap: RuleDeclaration = {
  rule: 'overlap',
  prefix: 'stay/',
  by: ['room'],
  start: 'arrives',
  end: 'leaves',
  where: { status: { ne: 'waitlisted' } },
  loser: { status: 'waitlisted' },
}

type Stay = Readonly<Record<'arrives' | 'leaves' | 'guest', string>> & { readonly room: number }

const dayText = (day: number): string => new Date(Date.UTC(2027, 0, 1 + day)).toISOString().slice(0, 10)

function overlaps(a: Stay, b: Stay): boolean {
  return a !== b && a.room === b.room && a.arrives < b.leaves && b.arrives < a.leaves
}

async function until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
  for (const endMs = performance.now() + hangTimeoutMs; !(await isDone()); await sleep(200))
    ok(performance.now() < endMs, `timed out while waiting until ${what}`)
}

const openConflicts = (client: SkeinClient): Promise<Conflict[]> =>
  Array.fromAsync(client.conflicts.list({ space: 'hotel' }))

/** The agents of all nodes, which book until they are stopped. */
class Desks {
  /** The bookings that were acknowledged. Any other must not exist. */
  readonly ledger = new Map<string, Stay>()
  rejected = 0
  readonly #byNode: number[]
  readonly #agents: Promise<unknown>
  #isStopped = false
  #failure: Error | undefined

  constructor(clients: readonly SkeinClient[]) {
    this.#byNode = clients.map(() => 0)
    const agents = clients.flatMap((client, node) =>
      Array.from({ length: agentsPerNode }, (_, at) => this.#work(client, node, `desk-${node}-${at}`)),
    )
    this.#agents = Promise.all(agents).catch((error: unknown) => (this.#failure = error as Error))
  }

  /** Waits until each node has made further bookings. */
  async progress(): Promise<void> {
    const targets = this.#byNode.map((count) => count + bookingsPerPhase)
    await until('each node has booked', () => {
      if (this.#failure !== undefined) throw this.#failure
      return this.#byNode.every((count, node) => count >= (targets[node] ?? 0))
    })
  }

  async stop(): Promise<void> {
    await this[Symbol.asyncDispose]()
    if (this.#failure !== undefined) throw this.#failure
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true
    await this.#agents
  }

  async #work(client: SkeinClient, node: number, agent: string): Promise<void> {
    const hotel = client.space('hotel').as({ agent })
    for (let number = 0; !this.#isStopped; number++) {
      const day = Math.floor(this.ledger.size / bookingsPerDay) + random.below(windowDays)
      const nights = 1 + random.below(number % 10 === 0 ? 14 : 3)
      const stay = { room: random.below(rooms), arrives: dayText(day), leaves: dayText(day + nights), guest: agent }
      const record = hotel.record(`stay/${agent}/${number}`)
      try {
        await record.create({ ...stay, status: 'booked' })
      } catch (error) {
        if ((error as { code?: string }).code !== 'constraint_violation') throw error
        this.rejected++
        continue
      }
      this.ledger.set(record.key, stay)
      this.#byNode[node] = (this.#byNode[node] ?? 0) + 1
      await record.update((old) => (old?.['status'] === 'booked' ? { status: 'confirmed' } : {}))
    }
  }
}

async function openDesks(fleet: Cluster<SkeinClient>, definition: SpaceDefinition): Promise<Desks> {
  await Promise.all(fleet.nodes.map((client) => client.space('hotel', definition).count()))
  await fleet.converged()
  return new Desks(fleet.nodes)
}

/** The desks still work when this returns, after the partition has healed. */
async function bookThroughPartition(fleet: Cluster<SkeinClient>, desks: Desks): Promise<void> {
  await desks.progress()
  await fleet.partition([0], [1], [2])
  await desks.progress()
  await fleet.heal()
  await desks.progress()
}

/** Checks that a node has exactly the acknowledged bookings, and returns the keys of those that are waitlisted. */
async function waitlistedAt(client: SkeinClient, { ledger }: Desks): Promise<ReadonlySet<string>> {
  const stored = new Map<string, unknown>()
  const waitlisted = new Set<string>()
  for await (const { key, value } of client.space('hotel').entries({ prefix: 'stay/' })) {
    const { status, ...stay } = value as Stay & { readonly status: string }
    stored.set(key, stay)
    if (status === 'waitlisted') waitlisted.add(key)
  }
  deepStrictEqual(stored, ledger, 'the node has exactly the acknowledged bookings')
  return waitlisted
}

async function repairByPolicy(): Promise<void> {
  await using fleet = await cluster(3, { processes: true })
  const policies = [{ name: 'first come', resolution: 'keep-first' }] as const
  await using desks = await openDesks(fleet, defineSpace({ rules: [overlap], policies }))
  await bookThroughPartition(fleet, desks)
  const isRepaired = async (): Promise<boolean> =>
    (await Promise.all(fleet.nodes.map(openConflicts))).flat().length === 0
  await until('no conflict is left', isRepaired)
  await desks.progress()
  await desks.stop()
  await fleet.converged()
  // A turn that a starved node has missed leaves a late conflict.
  await until('no conflict is left', isRepaired)
  await fleet.converged()
  for (const client of fleet.nodes) {
    const waitlisted = await waitlistedAt(client, desks)
    const standing = Array.from(desks.ledger).flatMap(([key, stay]) => (waitlisted.has(key) ? [] : stay))
    ok(waitlisted.size > 0, 'the partition has caused double bookings')
    deepStrictEqual(
      standing.filter((a) => standing.some((b) => overlaps(a, b))),
      [],
      'no two standing bookings overlap',
    )
    if (client !== fleet.nodes[0]) continue
    // A node that decides before it has the writes of a third can waitlist a booking whose rival loses later.
    const needless = [...waitlisted].filter((key) => !standing.some((b) => overlaps(desks.ledger.get(key) as Stay, b)))
    console.log(
      `with a policy: ${standing.length} bookings stand, ${waitlisted.size} are waitlisted (${needless.length} of them for a room that is free), ${desks.rejected} were rejected, and no conflict is left`,
    )
  }
}

async function escalateToWebhook(): Promise<void> {
  const notified = new Set<string>()
  await using webhook = createServer((request, response) => {
    void json(request).then((body) => {
      const { conflict, conflicts = [conflict] } = body as { conflict?: Conflict; conflicts?: Conflict[] }
      for (const each of conflicts) notified.add(each?.id ?? '')
      response.end()
    })
  })
  await once(webhook.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(webhook.address() as AddressInfo).port}/`
  const args = ['--conflict-targets', url, '--conflict-private', 'on']
  await using fleet = await cluster(3, { processes: true, node: { args } })
  await using desks = await openDesks(fleet, defineSpace({ rules: [overlap] }))
  await bookThroughPartition(fleet, desks)
  const isNotified = async (): Promise<boolean> =>
    (await openConflicts(fleet.nodes[0])).every(({ id }) => notified.has(id))
  await until('the webhook has every conflict', isNotified)
  await desks.stop()
  await fleet.converged()
  await until('the webhook has every conflict', isNotified)
  const stays = [...desks.ledger.values()]
  const doubleBooked = Array.from(desks.ledger).flatMap(([key, a]) => (stays.some((b) => overlaps(a, b)) ? key : []))
  ok(doubleBooked.length > 0, 'the partition has caused double bookings')
  for (const client of fleet.nodes) {
    deepStrictEqual(await waitlistedAt(client, desks), new Set(), 'nothing is decided without a policy')
    const named = (await openConflicts(client)).flatMap(({ keys }) => keys)
    deepStrictEqual(new Set(named), new Set(doubleBooked), 'the conflicts name exactly the double bookings')
  }
  const { length } = await openConflicts(fleet.nodes[0])
  console.log(
    `without a policy: ${doubleBooked.length} of ${stays.length} bookings are in ${length} conflicts, and the webhook has them all`,
  )
}

await repairByPolicy()
await escalateToWebhook()
