/** The handling of turns that is common to all agent frameworks. */
import { keyOfTask } from '@skein/core/primitives'
import type { ClientSpace } from '@skein/client'
import { RejectedError } from '@skein/worker/effect'

/**
 * A turn is an agent's handling of one prompt, up to its final reply. It runs as a task, so another host resumes it if
 * its worker dies.
 */
export interface Turn {
  /** Identifies the turn. */
  readonly id: string
  readonly signal: AbortSignal
  /**
   * Escalates a question to a human. The task releases its worker until there is a decision, and then reruns from the
   * start.
   */
  ask(name: string, question: string, options?: readonly string[]): Promise<string>
  /** Requeues the turn's task for `ms` milliseconds, or until the task with the id `behind` has finished. */
  later(ms: number, behind?: string): Promise<void>
}

/**
 * What happens when a new turn begins while another turn of the same conversation is unfinished:
 * - `wait`: the new turn waits.
 * - `refuse`: the new turn is cancelled.
 * - `interrupt`: the unfinished turn is cancelled.
 */
export type IfBusy = 'wait' | 'refuse' | 'interrupt' | undefined

export interface TurnOptions {
  readonly ifBusy?: IfBusy
  /** Receives each event of the run, as the framework streams it. */
  readonly onEvent?: (event: unknown) => unknown
}

/**
 * Locks a conversation for a turn until the turn finishes, including while it awaits a human decision. If the turn must
 * wait, it is requeued and the returned promise never resolves.
 */
export async function beginTurn(space: ClientSpace, turn: Turn, key: string, ifBusy: IfBusy = 'wait'): Promise<void> {
  const { value: holder, version } = await space.register<string>(key).get()
  if (holder === turn.id) return
  await space.as({ durability: 'memory' }).set<string>(turnsKeyOf(key)).add(turn.id)
  const state = holder === undefined ? undefined : (await space.tasks.get(holder))?.state
  if (holder !== undefined && state !== undefined && state !== 'done' && state !== 'cancelled') {
    if (ifBusy === 'refuse')
      throw new RejectedError(`${holder} of this conversation is not over`, { nonRetryable: true })
    if (ifBusy === 'interrupt') await space.tasks.decide(holder, 'drop', `${turn.id} interrupts it`)
    if (ifBusy === 'wait' || state === 'running') {
      // After an interrupt, wait ten seconds for the cancelled turn to stop. Its worker learns of the cancellation at
      // its next heartbeat, and with the default lease, heartbeats are ten seconds apart.
      await (ifBusy === 'wait' ? turn.later(0, holder) : turn.later(10_000))
      return new Promise(() => undefined)
    }
  }
  // Take the lock with a conditional write. If two turns begin concurrently, the write of one fails, and that turn is
  // retried.
  await space.as({ basedOn: version }).register<string>(key).set(turn.id).durable
}

/** Returns the key of the set with the ids of all turns that have asked for the lock `key`. */
function turnsKeyOf(key: string): string {
  return `${key}s`
}

/**
 * Returns the keys of the tasks that quote a conversation: its turns, and their questions. `key` is that of `beginTurn`.
 * The tasks of effects are not included, because their receipts keep the effects from being repeated.
 */
export async function turnTaskKeys(space: ClientSpace, key: string): Promise<string[]> {
  const { value: listed } = await space.set<string>(turnsKeyOf(key)).get()
  // If the conversation was deleted, or written by 0.7, only the history of the lock names its turns.
  const holders = (await space.history(key)).flatMap(({ changes }) => changes.map(({ value }) => value))
  const ids: string[] = []
  for (const id of new Set([...listed, ...holders])) {
    const task = typeof id === 'string' ? await space.tasks.get(id) : undefined
    if (task !== undefined)
      ids.push(task.id, ...(task.steps ?? []).filter((step) => step.startsWith('skein:question/')))
  }
  return ids.map(keyOfTask)
}
