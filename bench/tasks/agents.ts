/** Agents as files: 1,000 of them with one keeper, on a node with a disk. Their systems are in memory, so all time is Skein's. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Fields, Found, System } from '../../packages/world/index.ts'
import { connect } from '../../packages/client/index.ts'
import { createHttp } from '../../src/service/http/http.ts'
import { openNode } from '../../src/index.ts'
import { AgentController, keeperName } from '../../packages/agents/keeper/keeper.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { exactly, heldMb } from '../harness/measure.ts'
import type { Figure, Outcome, Scenario, Suite } from '../harness/scenario.ts'

class Things implements System {
  readonly things: Map<string, Found> = new Map()
  readonly findAfterMs = 0
  readonly #more: Fields

  constructor(more: Fields = {}) {
    this.#more = more
  }

  async *list({ only }: Parameters<System['list']>[0]): AsyncGenerator<Found> {
    if (only === undefined) return yield* this.things.values()
    const found = this.things.get(only.of)
    if (found !== undefined) yield found
  }

  async create(of: string, fields: Fields): Promise<Found> {
    const made = { id: of, of, fields: { ...fields, ...this.#more } }
    this.things.set(of, made)
    return made
  }

  async update({ id, of = '', fields }: Found, changes: Fields): Promise<void> {
    this.things.set(of, { id, of, fields: { ...fields, ...changes } })
  }

  async remove({ of = '' }: Found): Promise<void> {
    this.things.delete(of)
  }
}

/** A run that takes longer has failed. */
const mostMs = 480_000
const pollMs = 50
const quietLooks = 10

const fleet: Scenario = {
  name: 'one keeper',
  measures:
    'From the request that applies all files until every agent has its subscription, its program and its channel, and is ready. Then nothing differs, and everything is looked at again and again.',
  run: ({ quick, progress }) =>
    inFolder(async (dir): Promise<Outcome> => {
      const count = quick ? 200 : 1_000
      await writeFile(join(dir, 'bot'), 'token')
      await using node = await openNode({ dir: join(dir, 'node'), agent: 'bench' })
      await using server = await createHttp({ node, port: 0 })
      const space = node.space('cloud')
      const [access, runtime, telegram] = [new Things({ status: 'active' }), new Things(), new Things()]
      const client = await connect({ node: server.url, agent: keeperName('bench') })
      const stop = new AbortController()
      const working = new AgentController({
        client,
        node: server.url,
        settings: { repair: 'now', ask: [], secrets: dir },
        systems: { access, runtime, telegram },
        host: 'bench',
        startedMs: 0,
        folder: dir,
        signal: stop.signal,
        tell: progress,
      }).run()

      const plan = { plan: 'pro', price: 'price_1' }
      const apply = async (version: string): Promise<void> => {
        const agents = Array.from({ length: count }, (_, at) => ({
          agent: `a-${at}`,
          tenant: 'acme',
          plan: 'pro',
          runtime: { command: ['agent', version] },
          channels: { telegram: { secret: 'bot', webhook: `https://agents.example/a-${at}` } },
        }))
        const body = JSON.stringify({ files: [plan, ...agents], now: true })
        const headers = { 'content-type': 'application/json' }
        const answer = await fetch(`${server.url}/v1/agents/cloud`, { method: 'POST', headers, body })
        if (!answer.ok) throw new Error(await answer.text())
      }
      const areReady = (version: string): boolean =>
        [access, telegram].every(({ things }) => things.size === count) &&
        runtime.things.size === count &&
        [...runtime.things].every(([id, { fields }]) => {
          const { Ready } = (space.record(`seen/agent/${id}`).get().value ?? {}) as {
            readonly Ready?: { readonly is: string }
          }
          return Ready?.is === 'yes' && JSON.stringify(fields['command']) === JSON.stringify(['agent', version])
        })
      const secondsUntil = async (version: string): Promise<number> => {
        const startMs = performance.now()
        await apply(version)
        while (!areReady(version)) {
          if (performance.now() - startMs > mostMs) throw new Error(`agents are not ready after ${mostMs / 1_000} s`)
          progress(`${access.things.size} ${runtime.things.size} ${telegram.things.size}`)
          await sleep(pollMs)
        }
        return (performance.now() - startMs) / 1_000
      }
      const used = process.cpuUsage()
      const first = await secondsUntil('1')
      const { user, system } = process.cpuUsage(used)
      const second = await secondsUntil('2')

      let writes = 0
      const ended = new AbortController()
      const countWrites = async (prefix: string): Promise<void> => {
        for await (const event of space.watch({ prefix, signal: ended.signal })) {
          // The summary of a sweep is one entry for all things.
          if (event.kind === 'change' && event.key.split('/').length > 2) writes += 1
        }
      }
      const look = async (request: string): Promise<void> => {
        const tasks = ['access', 'runtime-bench', 'telegram'].map((kind) => `${kind}:look/${request}`)
        for (const task of tasks) await space.tasks.add(task, { input: { request } })
        for (const task of tasks) while ((await space.tasks.get(task))?.state !== 'done') await sleep(pollMs)
      }
      // Consequences of the last changes may still be written.
      for (let at = 0; at < 3; at++) await look(`settle-${at}`)
      await sleep(1_000)
      const counting = Promise.allSettled(['want/', 'seen/'].map(countWrites))
      const before = heldMb()
      const startMs = performance.now()
      for (let at = 0; at < quietLooks; at++) await look(`quiet-${at}`)
      const lookMs = (performance.now() - startMs) / quietLooks
      const after = heldMb()
      ended.abort()
      await counting
      stop.abort()
      await client.close({ timeoutMs: 0 })
      await working.catch(() => undefined)
      const figures: readonly Figure[] = [
        { name: `first start of ${count} agents`, unit: 's', value: exactly(first), goal: { atMost: 10 } },
        { name: 'its processor time', unit: 's', value: exactly((user + system) / 1e6) },
        { name: `a new command for ${count} agents`, unit: 's', value: exactly(second), goal: { atMost: 10 } },
        { name: 'records written while nothing differs', unit: 'entries', value: exactly(writes), goal: { atMost: 0 } },
        { name: `a look at ${3 * count} things`, unit: 'ms', value: exactly(lookMs) },
        {
          name: `heap after ${quietLooks} looks / before`,
          unit: 'x',
          value: exactly(after / before),
          goal: { atMost: 1.1 },
        },
        { name: 'heap of node and keeper', unit: 'MB', value: exactly(after) },
      ]
      return { figures }
    }),
}

export const agents: Suite = {
  name: 'agents',
  says: 'agents as files: a fleet that starts, changes, and stays as it is',
  scenarios: [fleet],
}
