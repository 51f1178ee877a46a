/** Effects: what `kill -9` does to refunds, and what a refund costs, with Skein and with other engines. */
import { fileURLToPath } from 'node:url'
import { inFolder } from '../../harness/temp-dir.ts'
import { exactly, spread } from '../../harness/measure.ts'
import type { Figure, Goal, Outcome, Plan, Scenario, Suite } from '../../harness/scenario.ts'
import { ChildRpc } from './calls.ts'
import type { Cost } from './cost.ts'
import { accounts } from './engine.ts'
import { exclusive, missing, others, skein, versionsOf, type Engine } from './engines.ts'
import { endings, ordersEach, type Ends } from './kills.ts'
import type { Delays } from './payments.ts'
import type { StageCalls } from './stage-process.ts'

const stageProgram = fileURLToPath(new URL('stage-process.ts', import.meta.url))

async function onStage<T>(
  { name, server }: Engine,
  delays: Delays,
  work: (stage: ChildRpc<StageCalls>) => Promise<T>,
): Promise<T> {
  return inFolder(async (dir) => {
    const stage = new ChildRpc<StageCalls>([...(server?.within ?? []), process.execPath, stageProgram, name, dir])
    try {
      await stage.call('open', delays)
      return await work(stage)
    } finally {
      await stage.call('close', undefined)
      await stage.kill()
    }
  })
}

async function unlessMissing(engine: Engine, work: () => Promise<Outcome>): Promise<Outcome> {
  const reason = engine.server && (await missing(engine.server))
  if (reason !== undefined) return { figures: [], notes: [`left out: ${reason}`] }
  const { figures, notes = [] } = await work()
  return { figures, notes: [versionsOf(engine), ...notes].filter((note) => note !== '') }
}

/** Skein's guarantees. */
const killGoals: Partial<Record<keyof Ends, Goal>> = {
  'refunded twice, silently': { atMost: 0 },
  'never refunded': { atMost: 0 },
  'refunded without a receipt': { atMost: 0 },
  'not finished in time': { atMost: 0 },
}

const kills = (engine: Engine): Scenario => ({
  name: `kills, ${engine.name}`,
  measures:
    'Refunds at a payment provider, while the worker is repeatedly killed with `kill -9`. The provider then reports how many times each order was refunded.',
  run: ({ quick, progress }: Plan) =>
    unlessMissing(engine, async () => {
      const campaign = quick ? { kills: 3, finishMs: 8_000 } : { kills: 200, finishMs: 120_000 }
      progress(`${engine.name}: ${campaign.kills} kills`)
      const ends = await onStage(engine, { bookMs: 20, responseMs: 20 }, (stage) => stage.call('kill', campaign))
      const figures = endings.map((name): Figure => {
        const count = accounts.reduce((sum, account) => sum + ends[account][name], 0)
        const goal = engine === skein ? killGoals[name] : undefined
        return { name, unit: 'orders', value: exactly(count), ...(goal && { goal }) }
      })
      const notes = figures
        .filter(({ value }) => value.median > 0)
        .map(({ name }) => {
          const counts = accounts.map((account) => `${account} ${ends[account][name as keyof Ends]}`)
          return `${name}: ${counts.join(', ')}`
        })
      const each = campaign.kills * ordersEach
      return { figures, notes: [`${campaign.kills} kills, ${each} orders in each account`, ...notes] }
    }),
})

const concurrency = 64

/** Skein divided by the other engine. */
const costGoals: Readonly<Record<string, { readonly added?: Goal; readonly rate?: Goal }>> = {
  'Graphile Worker': { added: { atMost: 1 } },
  BullMQ: { rate: { atLeast: 1 } },
}

const cost = (engine: Engine): Scenario => ({
  name: `cost, ${engine.name}`,
  measures: `The latency that Skein and ${engine.name} add to a call to the payment provider, and their throughput with ${concurrency} concurrent refunds. They run alternately, and both wait for the disk.`,
  run: ({ quick, progress }: Plan) =>
    unlessMissing(engine, async () => {
      const sample = quick ? { refunds: 50, forMs: 500, concurrency } : { refunds: 300, forMs: 2_000, concurrency }
      const rounds = quick ? 1 : 5
      const delays = { bookMs: 0, responseMs: 0 }
      const [own, theirs]: [Cost[], Cost[]] = [[], []]
      await onStage(skein, delays, (first) =>
        onStage(engine, delays, async (second) => {
          // The first round of each warms up the compiler.
          for (let round = 0; round <= rounds; round++) {
            progress(`cost, ${engine.name}: round ${round} of ${rounds}`)
            const turns = [
              async () => own.push(await first.call('cost', sample)),
              async () => theirs.push(await second.call('cost', sample)),
            ]
            for (const turn of round % 2 === 0 ? turns : turns.reverse()) await turn()
          }
        }),
      )
      return { figures: costFigures(engine, own.slice(1), theirs.slice(1)) }
    }),
})

function costFigures({ name }: Engine, own: readonly Cost[], theirs: readonly Cost[]): Figure[] {
  const { added, rate } = costGoals[name] ?? {}
  const ratio = (of: 'addedMs' | 'perSecond'): Figure['value'] =>
    spread(own.map((cost, at) => cost[of] / (theirs[at]?.[of] ?? NaN)))
  const valuesOf = (who: string, costs: readonly Cost[]): Figure[] => [
    { name: `${who}: added`, unit: 'ms', value: spread(costs.map(({ addedMs }) => addedMs)) },
    { name: `${who}: ${concurrency} at once`, unit: 'ops/s', value: spread(costs.map(({ perSecond }) => perSecond)) },
  ]
  const requests = theirs.flatMap((cost) => cost.requests ?? [])
  const requestsFigure = (): Figure => {
    const name = 'arbiter requests per refund'
    return { name, unit: 'requests', value: spread(requests), goal: { atMost: 1.01 } }
  }
  return [
    ...(requests.length > 0 ? [requestsFigure()] : []),
    { name: `added, Skein / ${name}`, unit: 'x', value: ratio('addedMs'), ...(added && { goal: added }) },
    {
      name: `${concurrency} at once, Skein / ${name}`,
      unit: 'x',
      value: ratio('perSecond'),
      ...(rate && { goal: rate }),
    },
    ...valuesOf('Skein', own),
    ...valuesOf(name, theirs),
  ]
}

export const effects: Suite = {
  name: 'effects',
  description: 'refunds with killed workers, and their cost, compared with other engines',
  scenarios: [...[skein, ...others].map(kills), ...[exclusive, ...others].map(cost)],
}
