/** The main demo: what happens to writes, budgets and tasks when the network is partitioned and a worker is killed. */
import { durationText, valueText } from '@skein/core/common'
import type { CommandResult, Call } from '../command.ts'
import { waitUntilConnected, waitUntilSynced, names, sceneTimeoutMs, runDemo } from './demo-harness.ts'
import type { DemoNodeName, DemoResult, DemoFleet, Stage } from './demo-harness.ts'
import { Bank, refundOnce } from './effects-demo.ts'

export function demo(call: Call): Promise<CommandResult | undefined> {
  return runDemo(call, play)
}

interface MainDemoResult extends DemoResult {
  readonly root: string
  readonly healedMs: number
  readonly task: unknown
  readonly tokens: unknown
}

async function play(stage: Stage, fleet: DemoFleet): Promise<MainDemoResult> {
  const { nodes, network } = fleet
  const space = (name: DemoNodeName) => nodes[name].space('demo')
  const [oslo, lima, cairo] = [space('oslo'), space('lima'), space('cairo')] as const

  await stage.scene('Three nodes run on this host, each with its own data directory, connected over TCP.')
  await waitUntilConnected(stage, nodes)
  await stage.write('oslo', 'task t-1: title = refund order 9', () =>
    oslo.record('t-1').set({ title: 'refund order 9' }),
  )
  await stage.write('oslo', 'budget tokens: grant 100', () => oslo.budget('tokens').grant(100))
  await stage.line(
    `durable on all three nodes after ${durationText(await stage.measure(() => waitUntilSynced(stage, nodes)))}`,
  )

  await stage.scene('The network is partitioned: cairo is isolated. All agents keep working.')
  await network.isolate('cairo')
  await stage.until(() => nodes.cairo.peers.list().every(({ linked }) => !linked))
  await stage.write('oslo', 'task t-1: status = doing', () => oslo.record('t-1').set({ status: 'doing' }))
  await stage.write('cairo', 'task t-1: priority = high', () => cairo.record('t-1').set({ priority: 'high' }))
  await stage.write('oslo', 'budget tokens: spend 70', () => oslo.budget('tokens').spend(70))
  await stage.write('cairo', 'budget tokens: spend 70', () => cairo.budget('tokens').spend(70))

  await stage.scene('The partition heals.')
  network.heal()
  const healedMs = await stage.measure(async () => {
    await waitUntilConnected(stage, nodes)
    await waitUntilSynced(stage, nodes)
  })
  const { value: task } = lima.record('t-1').get()
  const { value: tokens } = lima.budget('tokens').get()
  const hasBoth = task?.['status'] === 'doing' && task['priority'] === 'high'
  await stage.check(hasBoth, `t-1     has the writes of both sides: ${valueText(task)}`)
  await stage.check(
    tokens.available === 30,
    `tokens  ${tokens.available} of ${tokens.granted} left: nothing was overspent`,
  )
  const [verdict] = (await nodes.oslo.verify({ timeoutMs: sceneTimeoutMs })).spaces
  const isEqual = verdict?.equal === true && verdict.members.length === names.length - 1
  const root = verdict?.root ?? ''
  await stage.check(isEqual, `All three nodes converged after ${durationText(healedMs)}: their Merkle root is ${root}`)

  await using bank = await Bank.open()
  await refundOnce(stage, fleet, bank)
  return { ok: stage.allPassed, root, healedMs: Math.round(healedMs), task, tokens }
}
