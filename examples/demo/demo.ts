/** The main demo: what happens to writes, budgets and tasks when the network is partitioned and a worker is killed. */
import { durationText, valueText } from '../../src/base/readable.ts'
import type { CommandResult, Call } from '../../packages/cli/command.ts'
import { waitUntilConnected, waitUntilSynced, names, sceneTimeoutMs, runDemo } from './stage.ts'
import type { DemoNodeName, DemoResult, DemoFleet, Stage } from './stage.ts'
import { Bank, refundOnce } from './tasks.ts'

export function demo(call: Call): Promise<CommandResult | undefined> {
  return runDemo(call, play)
}

interface MainDemoResult extends DemoResult {
  readonly root: string
  readonly healedMs: number
  readonly task: unknown
  readonly tokens: unknown
}

async function play(stage: Stage, scenery: DemoFleet): Promise<MainDemoResult> {
  const { nodes, cables } = scenery
  const space = (name: DemoNodeName) => nodes[name].space('demo')
  const [oslo, lima, cairo] = [space('oslo'), space('lima'), space('cairo')] as const

  await stage.scene('Three nodes run on this host, each with a directory of its own. They are connected over TCP.')
  await waitUntilConnected(stage, nodes)
  await stage.write('oslo', 'task t-1: title = refund order 9', () =>
    oslo.record('t-1').set({ title: 'refund order 9' }),
  )
  await stage.write('oslo', 'budget tokens: grant 100', () => oslo.budget('tokens').grant(100))
  await stage.line(`on all three disks after ${durationText(await stage.took(() => waitUntilSynced(stage, nodes)))}`)

  await stage.scene('The network breaks: cairo is cut off. All agents continue to work.')
  await cables.cut('cairo')
  await stage.until(() => nodes.cairo.peers.list().every(({ linked }) => !linked))
  await stage.write('oslo', 'task t-1: status = doing', () => oslo.record('t-1').set({ status: 'doing' }))
  await stage.write('cairo', 'task t-1: priority = high', () => cairo.record('t-1').set({ priority: 'high' }))
  await stage.write('oslo', 'budget tokens: spend 70', () => oslo.budget('tokens').spend(70))
  await stage.write('cairo', 'budget tokens: spend 70', () => cairo.budget('tokens').spend(70))

  await stage.scene('The network is repaired.')
  cables.mend()
  const healedMs = await stage.took(async () => {
    await waitUntilConnected(stage, nodes)
    await waitUntilSynced(stage, nodes)
  })
  const { value: task } = lima.record('t-1').get()
  const { value: tokens } = lima.budget('tokens').get()
  const hasBoth = task?.['status'] === 'doing' && task['priority'] === 'high'
  await stage.finding(hasBoth, `t-1     has the writes of both sides: ${valueText(task)}`)
  await stage.finding(
    tokens.available === 30,
    `tokens  ${tokens.available} of ${tokens.granted} left: nothing was overspent`,
  )
  const [verdict] = (await nodes.oslo.verify({ timeoutMs: sceneTimeoutMs })).spaces
  const isEqual = verdict?.equal === true && verdict.members.length === names.length - 1
  const root = verdict?.root ?? ''
  await stage.finding(
    isEqual,
    `All three nodes have the same content after ${durationText(healedMs)}: their hash is ${root}`,
  )

  await using bank = await Bank.open()
  await refundOnce(stage, scenery, bank)
  return { well: stage.isWell, root, healedMs: Math.round(healedMs), task, tokens }
}
