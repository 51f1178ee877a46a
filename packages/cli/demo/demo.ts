/** The main demo: gossip, one winner, a partition, repair by anti-entropy, and a conflict that is flagged and resolved. */
import { countText, durationText, SkeinError } from '@skein/core/base'
import type { SkeinNode } from '@skein/core'
import type { CommandResult, Call } from '../command.ts'
import { short } from '../terminal.ts'
import { actorAt, isolateCairo, nodeNames, runDemo, sceneTimeoutMs, waitUntilSynced } from './demo-harness.ts'
import type { DemoNodeName, DemoResult, DemoFleet, DemoStage } from './demo-harness.ts'

const spaceName = 'demo'

export function demo(call: Call): Promise<CommandResult | undefined> {
  return runDemo(call, play)
}

interface MainDemoResult extends DemoResult {
  /** The Merkle root at the end, which is the same on all nodes. */
  readonly root: string
  readonly healedMs: number
  readonly task: unknown
}

async function play(stage: DemoStage, fleet: DemoFleet): Promise<MainDemoResult> {
  await gossip(stage, fleet)
  await race(stage, fleet)
  await diverge(stage, fleet)
  const healedMs = await repair(stage, fleet)
  await resolve(stage, fleet)
  const task = fleet.nodes.cairo.space(spaceName).record('t-2').get().value
  return { ok: stage.allPassed, root: rootAt(fleet, 'oslo'), healedMs: Math.round(healedMs), task }
}

async function gossip(stage: DemoStage, { nodes, received }: DemoFleet): Promise<void> {
  await stage.scene('Gossip. Three nodes each hold a replica. A write is local, and its delta is pushed to the peers.')
  // Deltas are pushed only to peers that are known to replicate the space.
  const space = nodes.oslo.space(spaceName)
  await space.transact((tx) => {
    tx.counter('runs').incr(1)
    tx.record('t-2').set({ title: 'translate report 7', owner: 'nobody' })
  })
  await waitUntilSynced(stage, nodes)
  received.length = 0
  const receipt = space.record('t-1').set({ title: 'summarise report 7', owner: 'nobody' })
  const tookMs = await stage.measure(async () => {
    await receipt.reached({ timeoutMs: sceneTimeoutMs })
  })
  await stage.write('oslo', 'record t-1: title = summarise report 7, owner = nobody', () => receipt)
  await stage.line(received.map(({ node, by }) => `${node} received it by ${by}`).join(', '))
  await stage.check(received.length === 2, `The write was on all three disks after ${durationText(tookMs)}.`)
}

async function race(stage: DemoStage, { nodes }: DemoFleet): Promise<void> {
  await stage.scene('One winner. Three agents take t-1 at the same moment. The nodes can talk, so they take turns.')
  await waitUntilSynced(stage, nodes)
  const takes = await Promise.allSettled(nodeNames.map((name) => take(nodes[name], 't-1')))
  let winnersInTurn = 0
  for (const [at, outcome] of takes.entries()) {
    const name = nodeNames[at] as DemoNodeName
    let text: string
    if (outcome.status === 'fulfilled') {
      if (outcome.value) winnersInTurn++
      text = outcome.value ? 'wins' : 'goes on without its turn, because a node did not answer in time'
    } else if (outcome.reason instanceof SkeinError && outcome.reason.code === 'version_mismatch') {
      text = `is rejected: ${(outcome.reason.details['value'] as { readonly owner: string }).owner} has taken it`
    } else throw outcome.reason
    await stage.check(winnersInTurn <= 1, `${actorAt(name)} ${text}`)
  }
  await waitUntilSynced(stage, nodes)
}

/** Reads a task, and makes the node's agent its owner on that basis. Returns whether the write had its turn. */
async function take(node: SkeinNode, key: string): Promise<boolean> {
  const task = node.space(spaceName).record(key).get()
  await task.update({ owner: node.settings.agent })
  return task.withoutTurn === false
}

async function diverge(stage: DemoStage, fleet: DemoFleet): Promise<void> {
  await stage.scene('Partition. cairo is cut off from oslo and lima. The nodes cannot talk, so both sides go on.')
  await isolateCairo(stage, fleet)
  const [oslo, cairo] = [fleet.nodes.oslo.space(spaceName), fleet.nodes.cairo.space(spaceName)]
  await stage.write('oslo', 'counter runs: add 2', () => oslo.counter('runs').incr(2))
  await stage.write('cairo', 'counter runs: add 4', () => cairo.counter('runs').incr(4))
  await stage.write('oslo', 'takes t-2', () => ({ durable: take(fleet.nodes.oslo, 't-2') }))
  await stage.write('cairo', 'takes t-2 as well', () => ({ durable: take(fleet.nodes.cairo, 't-2') }))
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
  const runs = nodes.lima.space(spaceName).counter('runs').get().value
  await stage.check(runs === 7, `The CRDTs have merged: runs = 1 + 2 + 4 = ${runs}`)
  return healedMs
}

async function resolve(stage: DemoStage, fleet: DemoFleet): Promise<void> {
  const { nodes } = fleet
  const listAt = async (name: DemoNodeName) =>
    (await Array.fromAsync(nodes[name].conflicts.list({ space: spaceName }))).filter(({ keys }) => keys.includes('t-2'))
  await stage.scene('Conflict. Two agents took t-2 during the partition. A merge can only pick one, so Skein flags it.')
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
  await stage.write('lima', "resolves it: ada's write stands", () =>
    nodes.lima.conflicts.resolve(id, {
      revision,
      choice: { kind: 'pick', side: 'ada' },
      reason: 'ada began first',
    }),
  )
  await waitUntilSynced(stage, nodes)
  const isResolvedAt = (name: DemoNodeName): boolean =>
    nodes[name].space(spaceName).record('t-2').get().value?.['owner'] === 'ada' &&
    nodes[name].conflicts.get(id)?.state === 'closed'
  await stage.check(nodeNames.every(isResolvedAt), 'The conflict is closed, and every replica has owner = ada.')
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
