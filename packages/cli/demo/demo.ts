/** The main demo: gossip, one winner, a partition, repair by anti-entropy, and a conflict that is flagged and resolved. */
import { countText, durationText, SkeinError } from '@skein/core/base'
import { defineSpace, type SkeinNode } from '@skein/core'
import type { CommandResult, Call } from '../command.ts'
import { short } from '../terminal.ts'
import { actorAt, isolateCairo, nodeNames, runDemo, sceneTimeoutMs, waitUntilSynced } from './demo-harness.ts'
import type { DemoNodeName, DemoResult, DemoFleet, DemoStage } from './demo-harness.ts'

const spaceName = 'hotel'
const waitlist = { where: { status: { ne: 'waitlisted' } }, loser: { status: 'waitlisted' } }
const hotel = defineSpace({ rules: [{ rule: 'overlap', by: ['room'], start: 'arrives', end: 'leaves', ...waitlist }] })

/** The days on which the guest of each node's agent arrives and leaves. Any two of these stays overlap. */
const datesAt = {
  oslo: { arrives: '2027-03-01', leaves: '2027-03-05' },
  lima: { arrives: '2027-03-02', leaves: '2027-03-06' },
  cairo: { arrives: '2027-03-03', leaves: '2027-03-08' },
} satisfies Record<DemoNodeName, unknown>

export function demo(call: Call): Promise<CommandResult | undefined> {
  return runDemo(call, play)
}

interface MainDemoResult extends DemoResult {
  /** The Merkle root at the end, which is the same on all nodes. */
  readonly root: string
  readonly healedMs: number
  readonly stays: readonly unknown[]
}

async function play(stage: DemoStage, fleet: DemoFleet): Promise<MainDemoResult> {
  await gossip(stage, fleet)
  await race(stage, fleet)
  await diverge(stage, fleet)
  const healedMs = await repair(stage, fleet)
  await resolve(stage, fleet)
  const stays = staysInRoom12(fleet.nodes.cairo)
  return { ok: stage.allPassed, root: rootAt(fleet, 'oslo'), healedMs: Math.round(healedMs), stays }
}

async function gossip(stage: DemoStage, { nodes, received }: DemoFleet): Promise<void> {
  await stage.scene('Gossip. Three nodes each hold a replica. A write is local, and its delta is pushed to the peers.')
  // Deltas are pushed only to peers that are known to replicate the space.
  const space = nodes.oslo.space(spaceName, hotel)
  await waitUntilSynced(stage, nodes)
  received.length = 0
  const receipt = space.counter('calls').incr(1)
  const tookMs = await stage.measure(async () => {
    await receipt.reached({ timeoutMs: sceneTimeoutMs })
  })
  await stage.write('oslo', 'counter calls: add 1', () => receipt)
  await stage.line(received.map(({ node, by }) => `${node} received it by ${by}`).join(', '))
  await stage.check(received.length === 2, `The write was on all three disks after ${durationText(tookMs)}.`)
}

async function race(stage: DemoStage, fleet: DemoFleet): Promise<void> {
  await stage.scene('One winner. By a rule, stays in a room must not overlap. Three agents book room 11 at once.')
  await waitUntilSynced(stage, fleet.nodes)
  const bookings = await Promise.allSettled(nodeNames.map((name) => book(fleet, name, 11)))
  let winnersInTurn = 0
  for (const [at, outcome] of bookings.entries()) {
    const name = nodeNames[at] as DemoNodeName
    let text: string
    if (outcome.status === 'fulfilled') {
      if (outcome.value) winnersInTurn++
      text = outcome.value ? 'wins' : 'goes on without its turn, because a node did not answer in time'
    } else if (outcome.reason instanceof SkeinError && outcome.reason.code === 'constraint_violation') {
      text = 'is rejected, because the room is taken'
    } else throw outcome.reason
    await stage.check(winnersInTurn <= 1, `${actorAt(name)} ${bookingText(name, 11)}, and ${text}`)
  }
  await waitUntilSynced(stage, fleet.nodes)
}

/** Books a room for the guest of a node's agent. Returns whether the write had its turn. */
async function book({ nodes }: DemoFleet, name: DemoNodeName, room: number): Promise<boolean> {
  const stay = nodes[name].space(spaceName).record(stayKey(room, nodes[name].settings.agent))
  const { withoutTurn } = await stay.create({ room, ...datesAt[name], status: 'booked' })
  return withoutTurn !== true
}

function bookingText(name: DemoNodeName, room: number): string {
  return `books room ${room} from ${datesAt[name].arrives} to ${datesAt[name].leaves}`
}

async function diverge(stage: DemoStage, fleet: DemoFleet): Promise<void> {
  await stage.scene('Partition. cairo is cut off from oslo and lima. The nodes cannot talk, so both sides go on.')
  await isolateCairo(stage, fleet)
  const [oslo, cairo] = [fleet.nodes.oslo.space(spaceName), fleet.nodes.cairo.space(spaceName)]
  await stage.write('oslo', 'counter calls: add 2', () => oslo.counter('calls').incr(2))
  await stage.write('cairo', 'counter calls: add 4', () => cairo.counter('calls').incr(4))
  for (const name of ['oslo', 'cairo'] as const)
    await stage.write(name, bookingText(name, 12), () => ({ durable: book(fleet, name, 12) }))
  await waitUntilSynced(stage, { oslo: fleet.nodes.oslo, lima: fleet.nodes.lima })
  await stage.check(countRoots(fleet) === 2, `The replicas have diverged. Merkle roots: ${describeRoots(fleet)}`)
}

/** Returns the time from the end of the partition until the replicas had converged. */
async function repair(stage: DemoStage, fleet: DemoFleet): Promise<number> {
  const { nodes, network, received } = fleet
  await stage.scene('Anti-entropy. The partition heals. Nodes compare version vectors, and fetch what they missed.')
  received.length = 0
  await network.heal()
  const healedMs = await stage.measure(() => stage.until(() => countRoots(fleet) === 1))
  for (const name of nodeNames) {
    const routes = Map.groupBy(
      received.filter(({ node }) => node === name),
      ({ by }) => by,
    )
    const parts = Array.from(routes, ([by, { length }]) => `${countText(length, 'delta')} by ${by}`)
    await stage.line(`${name.padEnd(13)} received ${parts.join(' and ')}`)
  }
  await stage.line(`The replicas converged after ${durationText(healedMs)}. Merkle roots: ${describeRoots(fleet)}`)
  const calls = nodes.lima.space(spaceName).counter('calls').get().value
  await stage.check(calls === 7, `The CRDTs have merged: calls = 1 + 2 + 4 = ${calls}`)
  return healedMs
}

async function resolve(stage: DemoStage, fleet: DemoFleet): Promise<void> {
  const { nodes } = fleet
  const listAt = async (name: DemoNodeName) =>
    (await Array.fromAsync(nodes[name].conflicts.list({ space: spaceName }))).filter(({ keys }) =>
      keys.includes(stayKey(12, 'ada')),
    )
  await stage.scene('Conflict. Both stays in room 12 have merged. Together they break the rule, so Skein flags them.')
  await stage.until(async () => (await listAt('lima')).length > 0)
  await waitUntilSynced(stage, nodes)
  const all = (await Promise.all(nodeNames.map(listAt))).flat()
  const [conflict] = await listAt('lima')
  if (conflict === undefined) return stage.check(false, 'no conflict is open')
  const { id, revision, summary } = conflict
  await stage.line(`${short(id)}      ${summary}`)
  await stage.check(
    all.length === nodeNames.length && all.every((other) => other.id === id),
    'All three nodes derive it from their replicas, under the same id.',
  )
  await stage.write('lima', "decides: keep ada's stay", () =>
    nodes.lima.conflicts.resolve(id, {
      revision,
      choice: { kind: 'pick', side: 'ada' },
      reason: 'ada booked first',
    }),
  )
  await waitUntilSynced(stage, nodes)
  const isResolvedAt = (name: DemoNodeName): boolean =>
    staysInRoom12(nodes[name])
      .map((stay) => stay?.['status'])
      .join() === 'booked,waitlisted' && nodes[name].conflicts.get(id)?.state === 'closed'
  await stage.check(nodeNames.every(isResolvedAt), "The conflict is closed, and cyd's stay is waitlisted everywhere.")
}

function stayKey(room: number, agent: string): string {
  return `stay/${room}/${agent}`
}

function staysInRoom12(node: SkeinNode): (Readonly<Record<string, unknown>> | undefined)[] {
  return ['ada', 'cyd'].map((agent) => node.space(spaceName).record(stayKey(12, agent)).get().value)
}

function rootAt({ nodes }: DemoFleet, name: DemoNodeName): string {
  return nodes[name].space(spaceName).status().root
}

function countRoots(fleet: DemoFleet): number {
  return new Set(nodeNames.map((name) => rootAt(fleet, name))).size
}

function describeRoots(fleet: DemoFleet): string {
  return nodeNames.map((name) => `${name} ${short(rootAt(fleet, name))}`).join(', ')
}
