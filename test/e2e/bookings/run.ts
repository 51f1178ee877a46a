/**
 * npm run test:suite -- bookings: the way from a rule to its repair, on three real processes. Agents book rooms through a
 * partition and its heal, and never rest. With a policy, every double booking is repaired, and the guide's service
 * gives the losers the rooms that become free. Without one, a webhook learns of every conflict. If one node takes all
 * bookings, there is no double one, although that node is cut off and killed. The data is judged by the agents' own ledger.
 */
import { deepStrictEqual, ok, rejects } from 'node:assert'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { connect, type SkeinClient } from '../../../packages/client/index.ts'
import { cluster, type Cluster } from '../../../packages/testing/cluster/index.ts'
import { prng } from '../../../src/base/prng.ts'
import { defineSpace, type Conflict, type RuleDeclaration, type SpaceDefinition } from '../../../src/index.ts'
import { freePort } from '../../cluster/ports.ts'
import { skein } from '../../support/cli/cli.test-kit.ts'

const { values } = parseArgs({
  options: { seed: { type: 'string', default: '1' }, only: { type: 'string' }, help: { type: 'boolean' } },
})
if (values.help === true) {
  console.log(
    'npm run test:suite -- bookings [--seed S] [--only PART]\n\n  --seed S     the seed of the bookings (default 1). Timing still differs\n  --only PART  policy, webhook or one-node',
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

/** Loads the service that docs/guide/conflicts.md prints. */
async function guideService(): Promise<(hotel: unknown, signal: AbortSignal) => Promise<void>> {
  const guide = await readFile(new URL('../../../docs/guide/conflicts.md', import.meta.url), 'utf8')
  const [source = ''] = /^async function promote\([^]*?^\}$/m.exec(guide) ?? []
  const module = (await import(`data:text/javascript,export default ${encodeURIComponent(source)}`)) as {
    default: never
  }
  return module.default
}

type Stay = Readonly<Record<'arrives' | 'leaves' | 'guest', string>> & { readonly room: number }

const codeOf = (error: unknown): string | undefined => (error as { readonly code?: string }).code

const dayText = (day: number): string => new Date(Date.UTC(2027, 0, 1 + day)).toISOString().slice(0, 10)

function overlaps(a: Stay, b: Stay): boolean {
  return a !== b && a.room === b.room && a.arrives < b.leaves && b.arrives < a.leaves
}

function doubleBooked(stays: readonly Stay[]): readonly Stay[] {
  return stays.filter((a) => stays.some((b) => overlaps(a, b)))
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

  /** With a token, all desks have its `agent`. */
  constructor(clients: readonly SkeinClient[], agent?: string) {
    this.#byNode = clients.map(() => 0)
    const agents = clients.flatMap((client, node) =>
      Array.from({ length: agentsPerNode }, (_, at) => this.#work(client, node, `desk-${node}-${at}`, agent)),
    )
    this.#agents = Promise.all(agents).catch((error: unknown) => (this.#failure = error as Error))
  }

  /** Cancels some of the bookings that stand, at the nodes in turn. */
  async cancel(clients: readonly SkeinClient[], keys: readonly string[]): Promise<void> {
    for (const [at, key] of keys.entries()) {
      await clients[at % clients.length]?.space('hotel').delete(key)
      this.ledger.delete(key)
    }
  }

  /** Waits until each node has made further bookings. */
  async progress(bookings: number = bookingsPerPhase): Promise<void> {
    const targets = this.#byNode.map((count) => count + bookings)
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

  async #work(client: SkeinClient, node: number, desk: string, agent: string = desk): Promise<void> {
    const hotel = client.space('hotel').as({ agent })
    for (let number = 0; !this.#isStopped; number++) {
      const day = Math.floor(this.ledger.size / bookingsPerDay) + random.below(windowDays)
      const nights = 1 + random.below(number % 10 === 0 ? 14 : 3)
      const stay = { room: random.below(rooms), arrives: dayText(day), leaves: dayText(day + nights), guest: desk }
      const record = hotel.record(`stay/${desk}/${number}`)
      try {
        await record.create({ ...stay, status: 'booked' })
      } catch (error) {
        // If its node was killed, the desk asks that node whether the booking has been made.
        if (codeOf(error) !== 'constraint_violation' && codeOf(error) !== 'outcome_unknown') throw error
        if (codeOf(error) === 'constraint_violation' || !(await record.get()).exists) {
          this.rejected++
          continue
        }
      }
      this.ledger.set(record.key, stay)
      this.#byNode[node] = (this.#byNode[node] ?? 0) + 1
      try {
        await record.update((old) => (old?.['status'] === 'booked' ? { status: 'confirmed' } : {}))
      } catch (error) {
        if (codeOf(error) !== 'outcome_unknown') throw error
      }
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
  const policies = [{ name: 'first come', resolution: 'keep-first', rules: ['overlap'] }] as const
  await using desks = await openDesks(fleet, defineSpace({ rules: [overlap], policies }))
  const stop = new AbortController()
  const promoting = (await guideService())(fleet.nodes[0].space('hotel').as({ agent: 'promoter' }), stop.signal)
  // Its failure is reported below, once the nodes can be shut down in order.
  promoting.catch(() => undefined)
  await bookThroughPartition(fleet, desks)
  const isRepaired = async (): Promise<boolean> =>
    (await Promise.all(fleet.nodes.map(openConflicts))).flat().length === 0
  await until('no conflict is left', isRepaired)
  await desks.progress()
  await desks.stop()
  await fleet.converged()

  const stayOf = (key: string): Stay => desks.ledger.get(key) as Stay
  const standingBeside = (waitlisted: ReadonlySet<string>): string[] =>
    [...desks.ledger.keys()].filter((key) => !waitlisted.has(key))
  const fitting = (waitlisted: ReadonlySet<string>): string[] =>
    [...waitlisted].filter((key) => !standingBeside(waitlisted).some((other) => overlaps(stayOf(key), stayOf(other))))
  const losers = await waitlistedAt(fleet.nodes[0], desks)
  ok(losers.size > 0, 'the partition has caused double bookings')
  const winners = standingBeside(losers).filter((key) =>
    [...losers].some((loser) => overlaps(stayOf(key), stayOf(loser))),
  )
  await desks.cancel(
    fleet.nodes,
    winners.filter(() => random.chance(0.5)),
  )
  await until('no waitlisted booking would fit, and no conflict is left', async () => {
    await Promise.race([promoting, fleet.converged()])
    // A turn that a starved node has missed leaves a late conflict.
    return fitting(await waitlistedAt(fleet.nodes[0], desks)).length === 0 && (await isRepaired())
  })
  stop.abort()
  await promoting
  await fleet.converged()
  for (const client of fleet.nodes) {
    const waitlisted = await waitlistedAt(client, desks)
    const standing = standingBeside(waitlisted).map(stayOf)
    deepStrictEqual(doubleBooked(standing), [], 'no two standing bookings overlap')
    deepStrictEqual(fitting(waitlisted), [], 'no waitlisted booking would fit')
    const promoted = losers.difference(waitlisted).size
    ok(promoted > 0, 'the cancellations have made room')
    if (client !== fleet.nodes[0]) continue
    console.log(
      `with a policy: ${standing.length} bookings stand, ${desks.rejected} were rejected, ${promoted} of ${losers.size} losers got back in after cancellations, none of the others would fit, and no conflict is left`,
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
  const doubles = Array.from(desks.ledger).flatMap(([key, a]) => (stays.some((b) => overlaps(a, b)) ? key : []))
  ok(doubles.length > 0, 'the partition has caused double bookings')
  for (const client of fleet.nodes) {
    deepStrictEqual(await waitlistedAt(client, desks), new Set(), 'nothing is decided without a policy')
    const named = (await openConflicts(client)).flatMap(({ keys }) => keys)
    deepStrictEqual(new Set(named), new Set(doubles), 'the conflicts name exactly the double bookings')
  }
  const { length } = await openConflicts(fleet.nodes[0])
  console.log(
    `without a policy: ${doubles.length} of ${stays.length} bookings are in ${length} conflicts, and the webhook has them all`,
  )
}

/** Creates a token as the fleet guide does, and so only for this node. */
async function tokenAt(
  fleet: Cluster<SkeinClient>,
  node: number,
  agent: string,
  grants: readonly string[],
): Promise<string> {
  const options = [
    '--json',
    '--dir',
    join(fleet.dir, `node-${node}`, 'data'),
    ...grants.flatMap((grant) => ['--grant', grant]),
  ]
  const { out } = await skein(['key', 'agent', 'new', agent, ...options])
  return (JSON.parse(out) as { readonly token: string }).token
}

async function bookAtOneNode(): Promise<void> {
  const args = ['--http', `127.0.0.1:${await freePort()}`]
  await using fleet = await cluster(3, { processes: true, node: (index) => (index === 0 ? { args } : {}) })
  await Promise.all(fleet.nodes.map((client) => client.space('hotel', defineSpace({ rules: [overlap] })).count()))
  await fleet.converged()
  const token = await tokenAt(fleet, 0, 'desk', ['read:hotel', 'write:hotel/stay/'])
  const elsewhere = await tokenAt(fleet, 1, 'desk', ['read:hotel', 'write:hotel/note/'])
  await using local = await connect({ node: fleet.url(1), token: elsewhere })
  const stray = { room: 0, arrives: dayText(0), leaves: dayText(1) }
  await rejects(async () => local.space('hotel').record('stay/stray').create(stray), { code: 'forbidden' })
  await rejects(connect({ node: fleet.url(1), token }), { code: 'unauthenticated' })

  await using client = await connect({ node: fleet.url(0), token, timeoutMs: hangTimeoutMs })
  await using desks = new Desks([client, client, client], 'desk')
  // No room is booked twice here, so the window fills up sooner.
  const bookings = bookingsPerPhase / 3
  for (const apart of [0, 1, 2]) {
    await fleet.partition([apart])
    await desks.progress(bookings)
    await local.space('hotel').record(`note/${apart}`).set({ isLocal: true })
    if (apart !== 1) {
      await fleet.kill(0)
      await fleet.restart(0)
    }
    await desks.progress(bookings)
    await fleet.heal()
  }
  await desks.stop()
  await fleet.converged()
  deepStrictEqual(doubleBooked([...desks.ledger.values()]), [], 'no two acknowledged bookings overlap')
  for (const node of fleet.nodes) {
    await waitlistedAt(node, desks)
    for (const state of ['open', 'closed'] as const)
      deepStrictEqual(
        await Array.fromAsync(node.conflicts.list({ space: 'hotel', state })),
        [],
        'no conflict has opened',
      )
  }
  console.log(
    `with one writing node: ${desks.ledger.size} bookings stand, ${desks.rejected} were rejected, and none is double`,
  )
}

const parts = { policy: repairByPolicy, webhook: escalateToWebhook, 'one-node': bookAtOneNode }
ok(
  values.only === undefined || Object.hasOwn(parts, values.only),
  `--only must be one of ${Object.keys(parts).join(', ')}`,
)
for (const [name, run] of Object.entries(parts)) if ((values.only ?? name) === name) await run()
