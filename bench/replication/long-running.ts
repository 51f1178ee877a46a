/** The costs of a fleet that has run for a year: restarts, finished tasks, many spaces and many clients. */
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../packages/client/index.ts'
import type { SkeinNode } from '../../src/index.ts'
import { createHttp } from '../../src/service/http/create-http-api.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { exactly, spread } from '../harness/measure.ts'
import type { Scenario, Suite } from '../harness/scenario.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

const used = (): number => {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1000
}
const trafficOf = ({ driver }: SkeinNode): number => driver.traffic.sentBytes + driver.traffic.receivedBytes

const restarts: Scenario = {
  name: 'restarts',
  measures:
    'Hosts with one shared space are deployed again, one after the other, and each writes after each start. One in a hundred is killed. A space remembers each writer for good.',
  run: ({ quick, progress }) =>
    inFolder(async (dir) => {
      const [hosts, days] = quick ? [5, 8] : [20, 50]
      const addresses: string[] = []
      const open = async (host: number): Promise<SkeinNode> => {
        const listen = 'ws://127.0.0.1:0'
        const options = { dir: join(dir, `${host}`), agent: `host-${host}`, fleet: 'year', durability: 'os' } as const
        const node = await openNodeWithPlugins({ ...options, listen, join: addresses.slice(0, 3) })
        addresses.unshift(...node.status().addresses)
        node.space('facts').counter('starts').incr(1)
        await node.synced({ peers: 1, timeoutMs: 10_000 }).catch(() => undefined)
        return node
      }
      const nodes: SkeinNode[] = []
      for (let host = 0; host < hosts; host++) nodes.push(await open(host))
      for (let start = 0; start < hosts * days; start++) {
        progress(`start ${start} of ${hosts * days}`)
        const host = start % hosts
        await nodes[host]?.close()
        nodes[host] = await open(host)
      }
      const writers = nodes[0]?.replica.find('facts')?.vector.size ?? 0
      await Promise.all(nodes.map((node) => node.close()))
      const name = `writers after ${hosts * days} starts of ${hosts} hosts`
      return { figures: [{ name, unit: 'nodes', value: exactly(writers), goal: { atMost: 2 * hosts } }] }
    }),
}

const history: Scenario = {
  name: 'history',
  measures:
    'Writers that each write once to a space, as after as many crashes. The first change of each names all earlier ones.',
  run: ({ quick, progress }) =>
    inFolder(async (dir) => {
      const writers = quick ? 3_000 : 5_000
      await using node = await openNodeWithPlugins({ dir, agent: 'ann', durability: 'os' })
      const space = node.space('facts')
      for (let made = 0; made < writers; made++) {
        if (made % 100 === 0) progress(`writer ${made} of ${writers}`)
        node.driver.feed({ kind: 'epoch', epoch: randomBytes(8).toString('hex') })
        await space.record(`k${made % 50}`).set({ made }).durable
      }
      let kept = 0
      for (let key = 0; key < 50; key++) kept += (await space.record(`k${key}`).history()).length
      const name = `changes in the history after ${writers.toLocaleString('en')} writers`
      return { figures: [{ name, unit: 'entries', value: exactly(kept), goal: { atLeast: writers } }] }
    }),
}

const finishedTasks: Scenario = {
  name: 'finished tasks',
  measures: 'The processor time to open a node and do one task, beside finished tasks.',
  run: ({ quick, progress }) =>
    inFolder(async (dir) => {
      const tasks = quick ? 10_000 : 100_000
      const open = (): Promise<SkeinNode> => openNodeWithPlugins({ dir, agent: 'ann', durability: 'os' })
      const node = await open()
      const space = node.space('shop')
      for (let made = 0; made < tasks; made += 500) {
        progress(`${made} tasks`)
        await space.transact((tx) => {
          for (let at = made; at < made + 500; at++) {
            const start = { by: 'ann', at: 1, leaseMs: 30_000 }
            const end = [{ kind: 'done', result: at }]
            tx.record(`task/mail/${at}`).set({ input: [at], attempts: { '1-a': { start: [start], end } } })
          }
        }).durable
      }
      // All tasks are read once.
      await space.tasks.list({ state: 'running' })
      await node.close()
      const costs: number[] = []
      for (let round = 0; round < 5; round++) {
        const startMs = used()
        await using again = await open()
        const { tasks: work } = again.space('shop')
        await work.add(`mail/new-${round}`, { input: 0 })
        const taken = await work.next(['mail'], { waitMs: 5_000 })
        if (taken?.id !== `mail/new-${round}`) throw new Error(`${taken?.id} was taken, and it was finished`)
        await work.finish(taken.id, taken.attempt, { result: 1 })
        costs.push(used() - startMs)
      }
      const name = `first task beside ${tasks.toLocaleString('en')} finished ones`
      return { figures: [{ name, unit: 'ms', value: spread(costs), goal: { atMost: 500 } }] }
    }),
}

const idleSpaces: Scenario = {
  name: 'idle spaces',
  measures: 'The traffic between two nodes with many spaces in which nothing changes, for a minute.',
  async run({ quick, progress }) {
    const spaces = 999
    const options = { memory: true, fleet: 'year' } as const
    await using one = await openNodeWithPlugins({ ...options, agent: 'one', listen: 'ws://127.0.0.1:0' })
    for (let at = 0; at < spaces; at++) one.space(`space-${at}`).register('k').set(at)
    await using other = await openNodeWithPlugins({
      ...options,
      agent: 'other',
      listen: [],
      join: one.status().addresses,
    })
    await other.synced({ peers: 1 })
    progress('waiting')
    await sleep(5_000)
    const [before, seconds] = [trafficOf(one), quick ? 20 : 60]
    await sleep(seconds * 1_000)
    const perSecond = (trafficOf(one) - before) / seconds / 1_000
    return { figures: [{ name: 'traffic a second', unit: 'kB', value: exactly(perSecond), goal: { atMost: 2 } }] }
  },
}

const programs: Scenario = {
  name: 'programs',
  measures: 'Clients that are connected to one node at once, and write.',
  async run({ quick }) {
    const count = quick ? 600 : 4_000
    await using node = await openNodeWithPlugins({ memory: true, agent: 'node' })
    await using server = await createHttp({ node, auth: 'none', port: 0 })
    const clients = await Promise.all(
      Array.from({ length: count }, (_, at) => connect({ node: server.url, agent: `agent-${at}` })),
    )
    await Promise.all(clients.map((client, at) => client.space('facts').register(`k${at}`).set(at).durable))
    const { entries: served = 0, origins: writers = 0 } = node.status().spaces[0] ?? {}
    await Promise.all(clients.map((client) => client.close()))
    return {
      figures: [
        { name: 'programs served', unit: 'nodes', value: exactly(served), goal: { atLeast: count } },
        { name: 'writers that they leave', unit: 'nodes', value: exactly(writers), goal: { atMost: 1 } },
      ],
    }
  },
}

export const year: Suite = {
  name: 'year',
  description: 'the costs of a fleet after a year',
  scenarios: [restarts, history, finishedTasks, idleSpaces, programs],
}
