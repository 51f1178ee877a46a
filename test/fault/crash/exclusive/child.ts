/** A process that embeds a node and makes refunds as exclusive tasks. */
import { openNode, SkeinError } from '../../../../src/index.ts'
import { createWorker, type TaskView } from '../../../../packages/worker/index.ts'
import { serveCommands, syncWithPeer } from '../tasks/commands.ts'
import type { VerifiedArbiter } from '../../../../src/tasks/driver/arbiter/verified-arbiter.ts'
import { names } from './provider.ts'

export interface ChildConfig {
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

/** The commands that this process serves. */
export interface Commands {
  /** The port at which the node listens. */
  port(): Promise<number>
  /** Grants budget for refunds. */
  grant(amount: number): Promise<void>
  add(ids: readonly string[]): Promise<void>
  synced(): Promise<void>
  tasks(ids: readonly string[]): Promise<readonly (TaskView | undefined)[]>
  /** A late result can finish an escalated task before the operator decides it. */
  decide(id: string, choice: string): Promise<'decided' | 'already done'>
  spent(): Promise<number>
  /** Starts or stops the worker. */
  work(does: boolean): Promise<void>
  /** Does what `skein arbiter accept` does. After either error, an operator would retry the command. */
  accept(): Promise<'accepted' | 'dependency_failed' | 'replication_timeout'>
}

interface Input {
  readonly id: string
}

/** The timeout of a call to the provider. */
const timeoutMs = 1_000
const leaseMs = 3_000
const visibilityDelayMs = 200
const concurrency = 20

async function serve(config: ChildConfig): Promise<Commands> {
  const { dir, agent, advertise, join, provider, arbiter, sessionMs, exclusive } = config
  const node = await openNode({
    dir,
    agent,
    listen: 'ws://127.0.0.1:0',
    advertise,
    join,
    // The peers can dial this node only once it has reported its port.
    joinTimeoutMs: 0,
    arbiter,
    arbiterSessionMs: sessionMs,
  })
  const space = node.space('shop')
  const worker = createWorker(space)
  const refundOf = (name: string) => {
    const call = async (id: string, method: string): Promise<Input | undefined> => {
      const response = await fetch(`${provider}${name}/${id}`, {
        method,
        headers: { 'x-agent': agent, 'x-begun': String(Date.now()) },
        signal: AbortSignal.timeout(timeoutMs),
      })
      if (!response.ok) throw new Error(`status ${response.status}`)
      const { id: receipt } = (await response.json()) as { readonly id: string | null }
      return receipt === null ? undefined : { id: receipt }
    }
    return worker.task(name, {
      key: ({ id }: Input) => id,
      exclusive,
      run: async ({ id }) => (await call(id, 'POST')) as Input,
      once: {
        receipt: ({ id }) => id,
        ...(name === 'findable' && { find: ({ id }: Input) => call(id, 'GET'), visibilityDelayMs }),
      },
      spend: () => ({ budget: 'refunds', amount: 1 }),
      leaseMs,
    })
  }
  const refunds = new Map(names.map((name) => [name as string, refundOf(name)]))
  let stop = new AbortController()
  let working = worker.work({ concurrency: concurrency, signal: stop.signal })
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
    synced: () => syncWithPeer(node, 30_000),
    tasks: (ids) => Promise.all(ids.map((id) => space.tasks.get(id))),
    async decide(id, choice) {
      try {
        await space.tasks.decide(id, choice)
        return 'decided'
      } catch (error) {
        const isClosed = error instanceof SkeinError && error.code === 'conflict_closed'
        if (isClosed && (await space.tasks.get(id))?.state === 'done') return 'already done'
        throw error
      }
    },
    spent: async () => space.budget('refunds').get().value.spent,
    async work(isEnabled) {
      stop.abort()
      await working
      if (!isEnabled) return
      stop = new AbortController()
      working = worker.work({ concurrency: concurrency, signal: stop.signal })
    },
    accept: () =>
      (node.tasks.arbiter as VerifiedArbiter).accept(false).then(
        () => 'accepted',
        (error: unknown) => {
          const code = error instanceof SkeinError ? error.code : undefined
          if (code === 'dependency_failed' || code === 'replication_timeout') return code
          throw error
        },
      ),
  }
}

serveCommands(serve(JSON.parse(process.argv[2] as string) as ChildConfig))
