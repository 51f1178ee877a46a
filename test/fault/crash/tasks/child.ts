/** A process that embeds a node and runs effects. It advances each of them to its step, and then kills itself. */
import { pbkdf2 } from 'node:crypto'
import { setImmediate as turn, setTimeout as sleep } from 'node:timers/promises'
import { openNode } from '../../../../src/index.ts'
import { RejectedError, createWorker, type TaskView } from '../../../../packages/worker/index.ts'
import { apart, visibilityDelayMs, killed, kinds, struck, type Case } from './cases.ts'
import { serveCommands, syncWithPeer } from './commands.ts'

export interface ChildConfig {
  readonly dir: string
  readonly agent: string
  /** The address at which the other node finds this one. */
  readonly advertise?: string
  readonly join?: string
  readonly provider: string
}

/** The commands that this process serves. */
export interface Commands {
  /** The port at which the node listens. */
  port(): Promise<number>
  /** Adds the tasks, which become ready after `afterMs`. */
  add(ids: readonly string[], afterMs?: number): Promise<void>
  synced(): Promise<void>
  /** Advances each effect to its step. Returns the ids of those that did not reach it. */
  steps(ids: readonly string[]): Promise<readonly string[]>
  /** The process kills itself. */
  die(): Promise<never>
  /** Runs all tasks from now on. */
  work(): Promise<void>
  /** Returns the tasks once all are finished or escalated. */
  over(ids: readonly string[]): Promise<readonly TaskView[]>
  decide(id: string, choice: string): Promise<void>
}

const leaseMs = 2_000
/** The timeout of a call to the provider. A timeout escalates some tasks, so it is generous enough for a busy host. */
const providerTimeoutMs = 15_000
/** Only a call hangs, never a query. */
const callTimeoutOf = (id: string): number => (id.endsWith('/hangs') ? 1_000 : providerTimeoutMs)
/** A task that has not finished within this time is stuck. */
const overMs = 30_000
/** The time allowed for all cases to reach their step. */
const stepsMs = 15_000
const concurrency = 40
/** The default size of Node's thread pool. */
const diskThreads = 4

interface Input {
  readonly id: string
}
const never = new Promise<never>(() => undefined)

async function serve({ dir, agent, advertise, join, provider }: ChildConfig): Promise<Commands> {
  const node = await openNode({
    dir,
    agent,
    listen: advertise === undefined ? [] : 'ws://127.0.0.1:0',
    ...(advertise !== undefined && { advertise }),
    ...(join !== undefined && { join }),
  })
  const space = node.space('shop')
  const { tasks } = space
  // The worker must end its attempts through this same object, so that the `finish` below intercepts them.
  Object.defineProperty(space, 'tasks', { value: tasks })
  const worker = createWorker(space)
  const steps = new Map<string, Case['step']>()
  const arrived = new Set<string>()
  const ended = Promise.withResolvers<void>()

  const at = async (step: Case['step'], id: string): Promise<void> => {
    if (steps.get(id) !== step) return
    arrived.add(id)
    await never
  }
  // An effect must stay at its step, even if its lease expires while `die` blocks the disk. A retry might be stored but
  // not sent before the kill, which the other node cannot tell from a partition.
  const next = tasks.next.bind(tasks)
  tasks.next = (names, options) => (arrived.has(options?.id ?? '') ? never : next(names, options))
  const finish = tasks.finish.bind(tasks)
  tasks.finish = async (id, ...rest) => {
    if (steps.get(id) !== 'ended') return finish(id, ...rest)
    arrived.add(id)
    await ended.promise
    await finish(id, ...rest)
    arrived.add(`${id} ended`)
    await never
  }

  const run = async ({ id }: Input, { idempotencyKey }: { readonly idempotencyKey: string }): Promise<Input> => {
    if (steps.get(id) === 'struck') process.kill(process.pid, 'SIGKILL')
    const isHeld = steps.get(id) === 'sent'
    const response = await fetch(provider + id, {
      method: 'POST',
      headers: { 'idempotency-key': idempotencyKey, 'x-hold': String(isHeld) },
      signal: AbortSignal.timeout(callTimeoutOf(id)),
    }).catch((error: unknown) => error as Error)
    await at('sent', id)
    await at('answered', id)
    if (response instanceof Error) throw response
    if (response.status === 400) throw new RejectedError('rejected')
    if (!response.ok) throw new Error(`status ${response.status}`)
    return (await response.json()) as Input
  }
  const find = async ({ id }: Input): Promise<Input | undefined> => {
    await at('confirmed', id)
    const response = await fetch(provider + id, { signal: AbortSignal.timeout(providerTimeoutMs) })
    const found = (await response.json()) as Input | null
    await at('looked', id)
    return found ?? undefined
  }

  const effects = new Map(
    [...killed, ...apart, struck].map(({ id, kind }) => {
      const [name = ''] = id.split('/')
      return [name, kind] as const
    }),
  )
  const byName = new Map(
    [...effects].map(([name, kind]) => {
      const { idempotencyWindowMs, canFind = false } = kinds[kind]
      const effect = worker.task(name, {
        key: ({ id }: Input) => id.slice(name.length + 1),
        async run(input, attempt) {
          if (!canFind) await at('confirmed', input.id)
          return run(input, attempt)
        },
        once: {
          receipt: ({ id }) => id,
          ...(idempotencyWindowMs !== undefined && { idempotencyWindowMs }),
          ...(canFind && { find, visibilityDelayMs }),
        },
        leaseMs,
        // Without an attempt limit, an effect is escalated only after a day.
        attempts: 5,
      })
      return [name, effect] as const
    }),
  )
  const effectOf = (id: string) =>
    byName.get(id.slice(0, id.indexOf('/'))) as NonNullable<ReturnType<typeof byName.get>>

  return {
    port: async () => Number(new URL(node.status().listening[0] ?? 'ws://none:0').port),
    async add(ids, afterMs) {
      const options = afterMs === undefined ? {} : { notBefore: new Date(Date.now() + afterMs) }
      await space.transact((tx) => {
        for (const id of ids) effectOf(id).addTo(tx, { id }, options)
      }).durable
    },
    synced: () => syncWithPeer(node, 15_000),
    async steps(ids) {
      for (const testCase of killed) if (ids.includes(testCase.id)) steps.set(testCase.id, testCase.step)
      const others = [...steps].filter(([, step]) => step !== 'added' && step !== 'begun').map(([id]) => id)
      const ending = others.filter((id) => steps.get(id) === 'ended')
      for (const id of others) effectOf(id)({ id }).catch(() => undefined)
      const until = async (isThere: () => boolean): Promise<void> => {
        for (const end = Date.now() + stepsMs; !isThere() && Date.now() < end;) await sleep(10)
      }
      await until(() => others.every((id) => arrived.has(id)))
      ended.resolve()
      await until(() => ending.every((id) => arrived.has(`${id} ended`)))
      return others.filter((id) => !arrived.has(id))
    },
    async die() {
      const begun = [...steps].filter(([, step]) => step === 'begun').map(([id]) => id)
      const isOpen = async (id: string): Promise<boolean> => (await tasks.get(id))?.attempts.length === 0
      // A task is offered to the other node first, so it may take a moment.
      for (let open = begun; open.length > 0; await turn()) {
        for (const id of open) tasks.next([id.slice(0, id.indexOf('/'))], { id }).catch(() => undefined)
        await turn()
        const isStillOpen = await Promise.all(open.map(isOpen))
        open = open.filter((_, at) => isStillOpen[at])
      }
      // From here on, the node has loaded all tasks.
      await tasks.get(struck.id)
      // Occupy the threads that write to disk, so that an attempt that does not wait for them is missing after the
      // crash.
      const occupy = (): void => pbkdf2('', '', 200_000, 64, 'sha512', occupy)
      for (let thread = 0; thread < diskThreads; thread++) occupy()
      steps.set(struck.id, 'struck')
      await effectOf(struck.id)({ id: struck.id }).catch((error: unknown) => {
        // On a busy host, the lease can expire while the attempt waits for the disk, and then the call is never made.
        if ((error as { readonly code?: unknown }).code !== 'task_escalated') throw error
        process.kill(process.pid, 'SIGKILL')
      })
      return never
    },
    async work() {
      void worker.work({ concurrency: concurrency })
    },
    async over(ids) {
      const end = Date.now() + overMs
      const views: TaskView[] = []
      for (const id of ids) {
        const view = await tasks.get(id, { waitMs: Math.max(0, end - Date.now()) })
        if (view !== undefined) views.push(view)
      }
      return views
    },
    decide: (id, choice) => tasks.decide(id, choice),
  }
}

serveCommands(serve(JSON.parse(process.argv[2] as string) as ChildConfig))
