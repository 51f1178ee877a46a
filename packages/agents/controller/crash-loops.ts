/**
 * Asks an operator about an agent that keeps exiting or hanging, while its reconciler restarts it with a growing delay.
 * One question covers the whole loop. It is withdrawn once the agent has recovered, or its runtime was changed or stopped.
 */
import type { ClientSpace } from '@skein/client'
import { asFields } from '@skein/core/base'
import { digestOf } from '@skein/core/codecs'
import { systemTaskPrefix } from '@skein/core/primitives'
import { object, parseLenient, string, type ValueOf } from '@skein/core/schema'
import { desiredStatePrefix } from '@skein/core/tasks'
import { recoveredMs } from '@skein/worker/internal'
import { parseConditions } from '../conditions.ts'
import { capitalize } from '../diagnosis.ts'
import { parseHolds } from '../manifest.ts'
import { conditionsPrefix, holdPrefix, ranPrefix, type ControllerWrite } from './agent-recorded-state.ts'
import { askOperator } from './escalations.ts'
import type { WatchedEntries } from './watched-entry-cache.ts'

/** The open question, in the field `loop` of the agent's record under `ranPrefix`. `runtime` is a digest. */
const openQuestion = object({ escalation: string, reason: string, runtime: string })

/** A restart that is being delayed. */
export interface DelayedRestart {
  readonly task: string
  /** Distinguishes this failure from the agent's others. */
  readonly failure: string
  readonly reason: string
  /** When the last failed start began, or else when the agent was found to be down. */
  readonly atMs: number
}

interface Options {
  readonly space: ClientSpace
  readonly entries: WatchedEntries
  /** The kind of this host's runtimes. */
  readonly kind: string
  readonly owner: string | undefined
}

export function crashLoopOf({ read }: WatchedEntries, id: string): ValueOf<typeof openQuestion> | undefined {
  const { loop } = asFields(read(ranPrefix + id))
  return Array.isArray(loop) ? parseLenient(openQuestion, loop[0]) : undefined
}

/** Asks, withdraws or carries out the question about one agent, and returns the resulting writes. */
export async function followCrashLoop(
  { space, entries, kind, owner }: Options,
  id: string,
  restart: DelayedRestart | undefined,
): Promise<readonly ControllerWrite[]> {
  const open = crashLoopOf(entries, id)
  const runtimeKey = `${desiredStatePrefix}${kind}/${id}`
  const runtime = digestOf(asFields(entries.read(runtimeKey)))
  if (open === undefined) {
    // The failure may have preceded a decision or a new manifest, and then says nothing about the present runtime.
    if (restart === undefined || restart.atMs < entries.changedAtMs(runtimeKey)) return []
    if (entries.read(runtimeKey) === undefined || parseHolds(entries.read(holdPrefix + id)).stop !== undefined)
      return []
    if ((await space.tasks.get(restart.task))?.state !== 'waiting') return []
    const escalation = `${systemTaskPrefix}crash-loop/${id}/${restart.failure}`
    const choices = {
      restart: `${id} is started without further delay. You are asked again if it fails again.`,
      stop: `${id} stays stopped until you run \`skein-agents start ${id}\`.`,
    }
    const task = await askOperator(
      space,
      escalation,
      `What should happen to ${id}? ${capitalize(restart.reason)}`,
      choices,
      owner,
    )
    const loop = [{ escalation, reason: restart.reason, runtime }]
    return task?.state === 'escalated' ? [[ranPrefix + id, 'set', { loop }]] : []
  }
  const closed: ControllerWrite = [ranPrefix + id, 'set', { loop: null }]
  const { state, result, decision } = (await space.tasks.get(open.escalation)) ?? {}
  if (state === 'escalated') {
    const { Running } = parseConditions(entries.read(conditionsPrefix + id))
    const hasRecovered = Running?.is === 'yes' && Date.now() - Running.since >= recoveredMs
    if (!hasRecovered && runtime === open.runtime) return []
    await space.tasks.decide(
      open.escalation,
      'drop',
      hasRecovered ? 'it has recovered' : 'its runtime was changed or stopped',
    )
  } else if (result === 'stop' && decision !== undefined) {
    return [closed, [holdPrefix + id, 'set', { stop: { by: decision.by, at: decision.at, reason: 'it kept failing' } }]]
  } else if (result === 'restart' && restart !== undefined) {
    // This fails only if the restart has begun meanwhile.
    await space.tasks.decide(restart.task, 'retry', `${decision?.by} decided to restart it`).catch(() => undefined)
  }
  return [closed]
}
