/** The first join of a space with many records, beside a full sync of Redis. */
import { join } from 'node:path'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { Daemons, pump, type Daemon } from './daemons.ts'
import { proseOf } from './prose.ts'
import { redisVersion, startRedis } from './redis.ts'
import { replicate } from './redis-replica.ts'

const textBytes = 600
const recordsPerWrite = 250

export async function fillWithRecords(daemon: Daemon, records: number): Promise<void> {
  await using client = await daemon.connect()
  await pump(records / recordsPerWrite, 2, (write) =>
    client.space('s').transact((tx) => {
      for (let at = write * recordsPerWrite; at < (write + 1) * recordsPerWrite; at++)
        tx.record(`record/${at}`).set({
          status: 'open',
          owner: `agent-${at % 100}`,
          rank: at,
          text: proseOf(at, textBytes),
        })
    }),
  )
}

const fillRedis = `for at = 1, ARGV[1] do
  local from = math.random(#ARGV[2] - ${textBytes})
  redis.call('HSET', 'record/' .. at, 'status', 'open', 'owner', 'agent-' .. at % 100, 'rank', at,
    'text', string.sub(ARGV[2], from, from + ${textBytes} - 1))
end`

async function redisSyncSeconds(dir: string, records: number): Promise<number> {
  await using primary = await startRedis(join(dir, 'redis-0'), '--repl-diskless-sync-delay', '0')
  await primary.call('EVAL', fillRedis, '0', String(records), proseOf(0, 100_000))
  await using replica = await startRedis(join(dir, 'redis-1'))
  const startMs = performance.now()
  await replicate(replica, primary)
  return (performance.now() - startMs) / 1000
}

async function measure(records: number, progress: Plan['progress']): Promise<Figure[]> {
  const size = `${records.toLocaleString('en')} records`
  await using daemons = await Daemons.open()
  progress(`writing ${size}`)
  const sender = await daemons.start(0)
  await fillWithRecords(sender, records)
  await sender.usage()
  progress(`fetching ${size}`)
  const receiver = await daemons.start(1)
  const startMs = performance.now()
  await receiver.usage()
  await receiver.equals(sender, 's')
  const seconds = (performance.now() - startMs) / 1000
  const [sent, received] = [await sender.usage(), await receiver.usage()]
  const figures: Figure[] = [
    { name: `first join, ${size}`, unit: 's', value: spread([seconds]) },
    { name: `processor time of the sender, ${size}`, unit: 's', value: spread([sent.cpuMs / 1000]) },
    { name: `processor time of the new node, ${size}`, unit: 's', value: spread([received.cpuMs / 1000]) },
    { name: `longest stall of the new node, ${size}`, unit: 'ms', value: spread([received.stallMs]) },
  ]
  if (redisVersion === undefined) return figures
  await Promise.all([sender.stop('SIGKILL'), receiver.stop('SIGKILL')])
  const redisSeconds = await redisSyncSeconds(daemons.dir, records)
  return [
    ...figures,
    { name: `full sync of Redis, ${size}`, unit: 's', value: spread([redisSeconds]) },
    {
      name: `first join beside Redis, ${size}`,
      unit: 'x',
      value: spread([seconds / redisSeconds]),
      goal: { atMost: 3 },
    },
  ]
}

async function run({ quick, size, progress }: Plan): Promise<Outcome> {
  const largest = size ?? (quick ? 20_000 : 1_000_000)
  return { figures: [...(await measure(largest / 10, progress)), ...(await measure(largest, progress))] }
}

export const firstJoin: Scenario = {
  name: 'first join',
  measures:
    'Elapsed time until a new daemon, which already listens, has all records of four fields and 680 bytes, beside a new replica of Redis with a hash for each.',
  run,
}
