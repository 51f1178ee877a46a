/** The cost of many spaces, with one entry each, on nodes that have real disks and links. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { exactly } from '../harness/measure.ts'
import type { Figure, Goal, Scenario, Suite, Unit } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import type { Command, Usage } from './spaces-node.ts'

/** Long enough for the digests that follow a burst to end. */
const settleMs = 5000
const idleMs = 10_000
const writes = 2000

class NodeProcess implements AsyncDisposable {
  readonly #child = fork(new URL('spaces-node.ts', import.meta.url), { execArgv: [...process.execArgv, '--expose-gc'] })
  readonly #exit = once(this.#child, 'exit')

  async run(command: Command): Promise<Usage> {
    this.#child.send(command)
    const crash = this.#exit.then(([code]) => Promise.reject(new Error(`a node exited with code ${code}`)))
    const reply: unknown[] = await Promise.race([once(this.#child, 'message'), crash])
    return reply[0] as Usage
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#child.connected) this.#child.disconnect()
    await this.#exit
  }
}

/** Returns the processor time and the bytes that the nodes use together during `work`. */
async function costOf(
  nodes: readonly NodeProcess[],
  work: () => Promise<unknown>,
): Promise<{ ms: number; bytes: number }> {
  const total = async (): Promise<{ ms: number; bytes: number }> => {
    const usages = await Promise.all(nodes.map((node) => node.run({ kind: 'measure' })))
    const sum = (field: 'processorMs' | 'sentBytes'): number => usages.reduce((all, usage) => all + usage[field], 0)
    return { ms: sum('processorMs'), bytes: sum('sentBytes') }
  }
  const before = await total()
  await work()
  const after = await total()
  return { ms: after.ms - before.ms, bytes: after.bytes - before.bytes }
}

async function measure(spaces: number, dir: string): Promise<Figure[]> {
  const figures: Figure[] = []
  const report = (name: string, unit: Unit, value: number, goal?: Goal): void =>
    void figures.push({ name, unit, value: exactly(value), ...(goal && { goal }) })
  await using first = new NodeProcess()
  await using second = new NodeProcess()
  await using third = new NodeProcess()
  const { addresses } = await first.run({ kind: 'open', dir: join(dir, 'first'), join: [] })
  const open = (node: NodeProcess, name: string): Promise<Usage> =>
    node.run({ kind: 'open', dir: join(dir, name), join: addresses })
  await open(second, 'second')
  const empty = await second.run({ kind: 'collect' })

  const created = await costOf([first, second], async () => {
    await first.run({ kind: 'create', spaces })
    await first.run({ kind: 'synced' })
  })
  report('create a space: sent', 'bytes', created.bytes / spaces)
  report('create a space: processor time', 'ms', created.ms / spaces)
  report('memory of a node', 'MB', (await second.run({ kind: 'collect' })).heldMb - empty.heldMb)

  await sleep(settleMs)
  const idle = await costOf([first, second], () => sleep(idleMs))
  report('idle second: sent', 'bytes', (1000 * idle.bytes) / idleMs)
  report('idle second: processor time', 'ms', (1000 * idle.ms) / idleMs)

  const written = await costOf([first, second], () => first.run({ kind: 'write', writes }))
  report('1,000 writes to one space: processor time', 'ms', (1000 * written.ms) / writes)

  await second.run({ kind: 'close' })
  const restarted = await costOf([second], () => second.run({ kind: 'open', dir: join(dir, 'second'), join: [] }))
  report('restart: processor time until open', 'ms', restarted.ms)
  const linked = await costOf([first, second], async () => {
    await second.run({ kind: 'synced' })
    await sleep(settleMs)
  })
  report('reconnect and sync: sent', 'kB', linked.bytes / 1000)
  report('reconnect and sync: processor time', 'ms', linked.ms)

  const joined = await costOf([first, second, third], async () => {
    await open(third, 'third')
    await third.run({ kind: 'synced' })
  })
  report('a third node joins: sent', 'kB', joined.bytes / 1000)
  report('a third node joins: processor time', 'ms', joined.ms)

  const usages = await Promise.all([first, second, third].map((node) => node.run({ kind: 'measure' })))
  report(
    'live nodes declared dead',
    'nodes',
    usages.reduce((sum, { deaths }) => sum + deaths, 0),
    { atMost: 0 },
  )
  return figures
}

function scenarioOf(count: number): Scenario {
  return {
    name: `spaces-${count}`,
    measures: `Two nodes with ${count} spaces of one entry each. Bytes and processor time are the sums of all nodes.`,
    run: async () => ({ figures: await inFolder((dir) => measure(count, dir)) }),
  }
}

export const spaces: Suite = {
  name: 'spaces',
  description: 'the cost of 100, 1,000 and 10,000 spaces: creation, memory, idling, restart and joining',
  scenarios: [100, 1000, 10_000].map(scenarioOf),
}
