/** What a heal with thousands of conflicts costs the notification target, and the agents that have no part in it. */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { newJoinToken } from '@skein/core'
import { connect } from '../../packages/client/index.ts'
import { Cluster } from '../../packages/testing/cluster/cluster.ts'
import { ProcessMember, type Launcher } from '../../packages/testing/cluster/process-member.ts'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'
import { Reaper } from '../../packages/testing/cluster/reaper.ts'
import type { NotificationBody } from '../../src/conflicts/driver/endpoints.ts'
import { exactly } from '../harness/measure.ts'
import type { Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { pump } from './daemons.ts'
import type { ProbeRequest, Usage } from './probe.ts'

const nodeCount = 3
const spaceName = 'crm'
const writerPauseMs = 20
/** Only ends a hang. */
const maxWaitMs = 300_000
/** Long enough for the outcome of the last notification to be written and replicated. */
const settleMs = 3_000

class ProbedMember extends ProcessMember {
  /** Returns what the node has used since the previous call. */
  async usage(): Promise<Usage> {
    return (await this.ask('usage' satisfies ProbeRequest)) as Usage
  }

  /** The processor time of the main thread so far, which can be read while that thread is busy. 0 except on Linux. */
  get threadMs(): number {
    if (process.platform !== 'linux') return 0
    return Number.parseInt(readFileSync(`/proc/${this.pid}/schedstat`, 'utf8'), 10) / 1e6
  }

  protected override launcher(): Launcher {
    const { command, environment } = super.launcher()
    const probe = new URL('probe.ts', import.meta.url).href
    return { command: command.toSpliced(1, 0, '--import', probe), environment, hasChannel: true }
  }
}

class Webhook implements Disposable {
  readonly notified = new Set<string>()
  mentions = 0
  readonly messageBytes: number[] = []
  readonly #server = createServer((request, response) => {
    void buffer(request).then((bytes) => {
      const body = JSON.parse(bytes.toString()) as NotificationBody
      const conflicts = body.event === 'conflict' ? [body.conflict] : body.conflicts
      for (const { id } of conflicts) this.notified.add(id)
      this.mentions += conflicts.length
      this.messageBytes.push(bytes.length)
      response.end()
    })
  })

  /** Returns the URL. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening')
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/`
  }

  [Symbol.dispose](): void {
    this.#server.close()
  }
}

/** The longest wait of any write, as elapsed time and as processor time of the writer's node. */
interface Waits {
  elapsedMs: number
  processorMs: number
  writes: number
}

async function keepWriting(
  member: ProbedMember,
  waits: Waits,
  stop: AbortSignal,
  write: (round: number) => PromiseLike<unknown>,
): Promise<void> {
  for (let round = 0; !stop.aborted; round++) {
    const startMs = performance.now()
    const startThreadMs = member.threadMs
    await write(round)
    waits.elapsedMs = Math.max(waits.elapsedMs, performance.now() - startMs)
    waits.processorMs = Math.max(waits.processorMs, member.threadMs - startThreadMs)
    waits.writes++
    await sleep(writerPauseMs)
  }
}

async function measure(dir: string, { quick, progress }: Plan): Promise<Outcome> {
  const count = quick ? 300 : 5_000
  using webhook = new Webhook()
  const args = ['--conflict-private', 'on', '--conflict-targets', await webhook.listen()]
  const [network, reaper, joinToken] = [new Proxies(), new Reaper(undefined), newJoinToken()]
  const members = (await network.openEndpoints(nodeCount, 'ws')).map((endpoint, index) => {
    const options = { name: `node-${index}`, agent: `agent-${index}`, args }
    return new ProbedMember({ index, home: join(dir, options.name), endpoint, joinToken, reaper, options })
  })
  await using fleet = new Cluster({ members, network, reaper, dir, joinToken })
  await Promise.all(members.map(({ index }) => fleet.restart(index)))
  await fleet.awaitFullMesh()
  await fleet.nodes[0]?.space(spaceName).register('created').set(true)
  await fleet.converged()
  // Each agent has its own connection, on which a write would wait for the earlier ones.
  await using clients = new AsyncDisposableStack()
  const recordOf = async ({ index, socketPath }: ProbedMember, kind: string) => {
    const client = clients.use(await connect({ node: `unix:${socketPath}`, agent: `${kind}-${index}` }))
    const record = client.space(spaceName).record(`${kind}/${index}`)
    // The agents are at work before the partition. A node's first turn has a wait of its own, as after a restart.
    await record.update(() => ({ round: -1 }))
    return record
  }
  const bystanders = await Array.fromAsync(members, async (member) => ({
    member,
    note: await recordOf(member, 'note'),
    tally: await recordOf(member, 'tally'),
  }))

  progress(`writing ${count} records on both sides of a partition`)
  await fleet.partition([0], { mode: 'reset' })
  for (const [side, node] of fleet.nodes.slice(0, 2).entries()) {
    const space = node.space(spaceName)
    await pump(count, 200, (at) => space.record(`customer/c${at}@example.com`).set({ status: `status ${side}` }))
  }
  await fleet.converged({ nodes: [1, 2], timeoutMs: maxWaitMs })
  await Promise.all(members.map((member) => member.usage()))

  progress('healing')
  const stop = new AbortController()
  const plain: Waits = { elapsedMs: 0, processorMs: 0, writes: 0 }
  const conditional = { ...plain }
  const healedMs = performance.now()
  await fleet.heal()
  const writers = bystanders.flatMap(({ member, note, tally }) => [
    keepWriting(member, plain, stop.signal, (round) => note.set({ round })),
    keepWriting(member, conditional, stop.signal, (round) => tally.update(() => ({ round }))),
  ])
  const written = Promise.all(writers)
  while (webhook.notified.size < count && performance.now() - healedMs < maxWaitMs) {
    progress(`${webhook.notified.size} conflicts were notified`)
    await Promise.race([sleep(250), written])
  }
  const notifiedSeconds = (performance.now() - healedMs) / 1000
  await sleep(settleMs)
  stop.abort()
  await written
  const usages = await Promise.all(members.map((member) => member.usage()))
  const stallMs = Math.max(...usages.map((usage) => usage.stallMs))
  const { notified, messageBytes } = webhook
  const second = { atMost: 1_000 }
  return {
    figures: [
      { name: 'conflicts notified', unit: 'entries', value: exactly(notified.size), goal: { atLeast: count } },
      { name: 'repeated notifications', unit: 'entries', value: exactly(webhook.mentions - notified.size) },
      { name: 'until the last of them', unit: 's', value: exactly(notifiedSeconds), goal: { atMost: 180 } },
      { name: 'messages', unit: 'requests', value: exactly(messageBytes.length), goal: { atMost: 50 } },
      { name: 'largest message', unit: 'kB', value: exactly(Math.max(...messageBytes) / 1000), goal: { atMost: 100 } },
      { name: 'slowest plain write', unit: 'ms', value: exactly(plain.elapsedMs), goal: second },
      { name: 'slowest conditional write', unit: 'ms', value: exactly(conditional.elapsedMs), goal: second },
      { name: "a node's processor time during one plain write", unit: 'ms', value: exactly(plain.processorMs) },
      { name: 'the same during one conditional write', unit: 'ms', value: exactly(conditional.processorMs) },
      { name: 'longest stall of a node, in processor time', unit: 'ms', value: exactly(stallMs) },
    ],
    notes: [
      `${count.toLocaleString('en')} conflicts, beside ${plain.writes} plain and ${conditional.writes} conditional writes.`,
    ],
  }
}

export const conflictStorm: Scenario = {
  name: 'a storm of conflicts',
  measures:
    'Two of three daemons have written the same records during a partition, and all have one webhook as their target. From the heal on, agents on every node write other records of that space. A busy machine inflates the elapsed times, but hardly the processor times.',
  run: (plan) => inFolder((dir) => measure(dir, plan)),
}
