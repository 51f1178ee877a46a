/** A process that embeds a node and makes refunds, which are exclusive tasks. */
import { openNode, SkeinError } from '../../../../src/index.ts'
import { openWorld, type TaskView } from '../../../../packages/world/index.ts'
import { serveCommands } from '../tasks/commands.ts'
import type { CheckedArbiter } from '../../../../src/node/fleet/checked-arbiter.ts'
import { names } from './provider.ts'

export interface Life {
  readonly dir: string
  readonly agent: string
  readonly advertise: string
  /** Other nodes. */
  readonly join: readonly string[]
  readonly provider: string
  readonly arbiter: string
  readonly sessionMs: number
  readonly exclusive: boolean
}

/** What the tester can ask of this process. */
export interface Commands {
  /** The port at which the node listens. */
  port(): Promise<number>
  /** Money for refunds. */
  grant(amount: number): Promise<void>
  add(ids: readonly string[]): Promise<void>
  synced(): Promise<void>
  tasks(ids: readonly string[]): Promise<readonly (TaskView | undefined)[]>
  answer(id: string, answer: string): Promise<void>
  spent(): Promise<number>
  /** Begins to work, or stops. */
  work(does: boolean): Promise<void>
  /** What an operator does with `skein arbiter accept`. The other answers are errors after which the command is repeated. */
  accept(): Promise<'accepted' | 'arbiter_away' | 'not_reached'>
}

interface Input {
  readonly id: string
}

/** The program gives a call up after this time. */
const patienceMs = 1_000
const leaseMs = 3_000
const findAfterMs = 200
const atOnce = 20

async function serve(life: Life): Promise<Commands> {
  const { dir, agent, advertise, join, provider, arbiter, sessionMs, exclusive } = life
  const node = await openNode({
    dir,
    agent,
    listen: 'ws://127.0.0.1:0',
    advertise,
    join,
    arbiter,
    arbiterSessionMs: sessionMs,
  })
  const space = node.space('shop')
  const world = openWorld(space)
  const refundOf = (name: string) => {
    const call = async (id: string, method: string): Promise<Input | undefined> => {
      const answer = await fetch(`${provider}${name}/${id}`, {
        method,
        headers: { 'x-agent': agent, 'x-begun': String(Date.now()) },
        signal: AbortSignal.timeout(patienceMs),
      })
      if (!answer.ok) throw new Error(`answer ${answer.status}`)
      const { id: receipt } = (await answer.json()) as { readonly id: string | null }
      return receipt === null ? undefined : { id: receipt }
    }
    return world.task(name, {
      key: ({ id }: Input) => id,
      exclusive,
      run: async ({ id }) => (await call(id, 'POST')) as Input,
      once: {
        receipt: ({ id }) => id,
        ...(name === 'findable' && { find: ({ id }: Input) => call(id, 'GET'), findAfterMs }),
      },
      spend: () => ({ budget: 'refunds', amount: 1 }),
      leaseMs,
    })
  }
  const refunds = new Map(names.map((name) => [name as string, refundOf(name)]))
  let stop = new AbortController()
  let working = world.work({ atOnce, signal: stop.signal })
  return {
    port: async () => Number(new URL(node.status().listening[0] ?? 'ws://none:0').port),
    grant: async (amount) => space.budget('refunds').grant(amount).durable,
    async add(ids) {
      await space.transact((tx) => {
        for (const id of ids) {
          const [name = '', key = ''] = id.split('/')
          refunds.get(name)?.addTo(tx, { id: key })
        }
      }).durable
    },
    synced: () => node.synced({ peers: 1, timeoutMs: 30_000 }),
    tasks: (ids) => Promise.all(ids.map((id) => space.tasks.get(id))),
    answer: (id, answer) => space.tasks.answer(id, answer),
    spent: async () => space.budget('refunds').get().value.spent,
    async work(does) {
      stop.abort()
      await working
      if (!does) return
      stop = new AbortController()
      working = world.work({ atOnce, signal: stop.signal })
    },
    accept: () =>
      (node.exclusive.arbiter as CheckedArbiter).accept(false).then(
        () => 'accepted',
        (error: unknown) => {
          const code = error instanceof SkeinError ? error.code : undefined
          if (code === 'arbiter_away' || code === 'not_reached') return code
          throw error
        },
      ),
  }
}

serveCommands(serve(JSON.parse(process.argv[2] as string) as Life))
