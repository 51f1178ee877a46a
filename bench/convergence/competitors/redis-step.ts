/** A primary on host 0 that syncs each write, and a replica on each other host. A sorted set is the index. */
import { join } from 'node:path'
import { createClient } from '@redis/client'
import { freePorts, hosts } from '../../coordination/deployment.ts'
import {
  boardSize,
  fillCards,
  queriedCards,
  type StartSetups,
  type StepAgent,
  type StepCard,
} from '../../step/agent-step.ts'
import { Shaper } from '../shaper.ts'
import { retryWhileStarting } from './program.ts'
import { startServer } from './redis.ts'

const host = '127.0.0.1'
const queryScript = `return redis.call('MGET', unpack(redis.call('ZRANGE', 'todo', 0, ${queriedCards - 1})))`
const swapScript = `
  assert(redis.call('GET', KEYS[1]) == ARGV[1])
  redis.call('SET', KEYS[1], ARGV[2])
  redis.call('ZADD', 'todo', ARGV[3], KEYS[1])`

async function connect(stack: AsyncDisposableStack, port: number) {
  return stack.adopt(await createClient({ socket: { host, port } }).connect(), (client) => client.close())
}

type Redis = Awaited<ReturnType<typeof connect>>

function agentOf(reader: Redis, primary: Redis): StepAgent {
  return {
    async get(key) {
      const text = await reader.get(key)
      if (text === null) throw new Error(`${key} is absent`)
      const card = JSON.parse(text) as StepCard
      const priority = card.priority + 1
      return {
        postpone: () =>
          primary.eval(swapScript, {
            keys: [key],
            arguments: [text, JSON.stringify({ ...card, priority }), String(priority)],
          }),
      }
    },
    query: async () => ((await reader.evalRo(queryScript)) as string[]).map((text): unknown => JSON.parse(text)),
    put: (key, card) => primary.set(key, JSON.stringify(card)),
  }
}

export const startRedisSetups: StartSetups = async (stack, dir) => {
  const ports = await freePorts()
  // The second party stands for the replicas and the clients on the other hosts.
  const shaper = stack.adopt(await Shaper.open(ports.slice(0, 2), 1), (opened) => opened.close())
  const distantPrimary = shaper.ports[0] as number
  const distantPids = [process.pid]
  const plain: StepAgent[] = []
  const tuned: StepAgent[] = []
  for (const at of hosts) {
    const port = ports[at] as number
    const role = at === 0 ? ['always'] : ['everysec', '--replicaof', host, String(distantPrimary)]
    const options = ['--repl-diskless-sync-delay', '0', '--appendonly', 'yes', '--appendfsync', ...role]
    const server = await startServer({ host, port }, join(dir, `redis-${at}`), options)
    stack.defer(() => server.close())
    if (at > 0) distantPids.push(...(server.pids ?? []))
    await shaper.parties([[], distantPids])
    const local = await connect(stack, port)
    const primary = at === 0 ? local : await connect(stack, distantPrimary)
    if (at === 0)
      await fillCards((key, card) =>
        Promise.all([local.set(key, JSON.stringify(card)), local.zAdd('todo', { score: card.priority, value: key })]),
      )
    await retryWhileStarting(async () => {
      if ((await local.zCard('todo')) < boardSize) throw new Error(`the replica on host ${at} is behind`)
    })
    plain.push(agentOf(primary, primary))
    tuned.push(agentOf(local, primary))
  }
  const delay = (delayMs: number): Promise<void> => shaper.between([0], [1], { delayMs })
  return [
    { name: 'Redis, plain', agents: plain, delay },
    { name: 'Redis, tuned', agents: tuned, delay },
  ]
}
