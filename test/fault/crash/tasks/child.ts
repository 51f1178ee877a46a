/** A process that embeds a node and works on effects. It brings each of them to its step, and then kills itself there. */
import { pbkdf2 } from 'node:crypto'
import { setImmediate as turn, setTimeout as sleep } from 'node:timers/promises'
import { openNode } from '../../../../src/index.ts'
import { NotDone, openWorld, type TaskView } from '../../../../packages/world/index.ts'
import { apart, findAfterMs, killed, kinds, struck, type Case } from './cases.ts'
import { serveCommands } from './commands.ts'

export interface Life {
  readonly dir: string
  readonly agent: string
  /** The address at which the other node finds this one. */
  readonly advertise?: string
  readonly join?: string
  readonly provider: string
}

/** What the tester can ask of this process. */
export interface Commands {
  /** The port at which the node listens. */
  port(): Promise<number>
  /** They can be done after this time. */
  add(ids: readonly string[], afterMs?: number): Promise<void>
  synced(): Promise<void>
  /** Brings each effect to its step. Returns those that are not there. */
  steps(ids: readonly string[]): Promise<readonly string[]>
  /** The process kills itself. */
  die(): Promise<never>
  /** Does all tasks from now on. */
  work(): Promise<void>
  /** The tasks, once they are all over or ask. */
  over(ids: readonly string[]): Promise<readonly TaskView[]>
  answer(id: string, answer: string): Promise<void>
}

const leaseMs = 2_000
/** The program gives a call up after this time. Without an answer, some tasks ask, so a provider on a busy host has time enough. */
const patienceFor = (id: string): number => (id.endsWith('/hangs') ? 1_000 : 15_000)
/** A task that is not over by then is stuck. */
const overMs = 30_000
/** To bring all cases to their step. */
const stepsMs = 15_000
const atOnce = 40
/** Node's usual number. */
const diskThreads = 4

interface Input {
  readonly id: string
}
const never = new Promise<never>(() => undefined)

async function serve({ dir, agent, advertise, join, provider }: Life): Promise<Commands> {
  const node = await openNode({
    dir,
    agent,
    listen: advertise === undefined ? [] : 'ws://127.0.0.1:0',
    ...(advertise !== undefined && { advertise }),
    ...(join !== undefined && { join }),
  })
  const space = node.space('shop')
  const { tasks } = space
  // The world ends its attempts through the same object, so that `finish` below is told.
  Object.defineProperty(space, 'tasks', { value: tasks })
  const world = openWorld(space)
  const steps = new Map<string, Case['step']>()
  const arrived = new Set<string>()
  const ended = Promise.withResolvers<void>()

  const at = async (step: Case['step'], id: string): Promise<void> => {
    if (steps.get(id) !== step) return
    arrived.add(id)
    await never
  }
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
    const answer = await fetch(provider + id, {
      method: 'POST',
      headers: { 'idempotency-key': idempotencyKey, 'x-hold': String(isHeld) },
      signal: AbortSignal.timeout(patienceFor(id)),
    }).catch((error: unknown) => error as Error)
    await at('sent', id)
    await at('answered', id)
    if (answer instanceof Error) throw answer
    if (answer.status === 400) throw new NotDone('refused')
    if (!answer.ok) throw new Error(`answer ${answer.status}`)
    return (await answer.json()) as Input
  }
  const find = async ({ id }: Input): Promise<Input | undefined> => {
    await at('confirmed', id)
    const answer = await fetch(provider + id, { signal: AbortSignal.timeout(patienceFor(id)) })
    const found = (await answer.json()) as Input | null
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
      const { keyForMs, canFind = false } = kinds[kind]
      const effect = world.task(name, {
        key: ({ id }: Input) => id.slice(name.length + 1),
        async run(input, attempt) {
          if (!canFind) await at('confirmed', input.id)
          return run(input, attempt)
        },
        once: {
          receipt: ({ id }) => id,
          ...(keyForMs !== undefined && { keyForMs }),
          ...(canFind && { find, findAfterMs }),
        },
        leaseMs,
        // Without a number, somebody is asked after a day.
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
    synced: () => node.synced({ peers: 1, timeoutMs: 15_000 }),
    async steps(ids) {
      for (const one of killed) if (ids.includes(one.id)) steps.set(one.id, one.step)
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
      // The node has read all tasks from now on.
      await tasks.get(struck.id)
      // The threads that write to the disk are busy, so an attempt that does not wait for them is not there after the crash.
      const occupy = (): void => pbkdf2('', '', 200_000, 64, 'sha512', occupy)
      for (let thread = 0; thread < diskThreads; thread++) occupy()
      steps.set(struck.id, 'struck')
      await effectOf(struck.id)({ id: struck.id })
      return never
    },
    async work() {
      void world.work({ atOnce })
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
    answer: (id, answer) => tasks.answer(id, answer),
  }
}

serveCommands(serve(JSON.parse(process.argv[2] as string) as Life))
