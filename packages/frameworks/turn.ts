/** The handling of turns that is common to all agent frameworks. */
import type { PurgeOptions, PurgeResult } from '@skein/core'
import { SkeinError } from '@skein/core/base'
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
  /** Lets the conversation with the lock `key` interrupt the turn's task, and erase it in a purge. */
  joinConversation?(key: string): Promise<void>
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
  await turn.joinConversation?.(key).catch((error: unknown) => {
    // A node of 0.7 rejects the argument. A purge then reports the task as spared.
    if (!(error instanceof SkeinError && error.code === 'invalid_argument')) throw error
  })
  const { state, conversations = [] } = (holder === undefined ? undefined : await space.tasks.get(holder)) ?? {}
  if (holder !== undefined && state !== undefined && state !== 'done' && state !== 'cancelled') {
    if (ifBusy === 'refuse')
      throw new RejectedError(`${holder} of this conversation is not over`, { nonRetryable: true })
    // Any writer of the conversation can put any id into its lock, and must not get that task cancelled.
    const mustWait = ifBusy === 'wait' || !conversations.includes(key)
    if (!mustWait) await space.tasks.decide(holder, 'drop', `${turn.id} interrupts it`)
    if (mustWait || state === 'running') {
      // After an interrupt, wait ten seconds for the cancelled turn to stop. Its worker learns of the cancellation at
      // its next heartbeat, and with the default lease, heartbeats are ten seconds apart.
      await (mustWait ? turn.later(0, holder) : turn.later(10_000))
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

export interface ConversationPurge extends PurgeResult {
  /**
   * The ids of tasks that the conversation names, and that are not erased: they do not name the conversation in turn, or
   * are effects, or the caller may not read them.
   */
  readonly sparedTasks: readonly string[]
}

/**
 * Purges the entries of a conversation, with its turns and their questions. `lock` is the key of `beginTurn`.
 *
 * Any writer of the conversation can list any task as a turn, so a task is erased only if its own record agrees. An
 * effect is never erased, because its receipt keeps it from being repeated.
 */
export async function purgeConversation(
  space: ClientSpace,
  lock: string,
  { keys = [], prefixes }: { readonly keys?: readonly string[]; readonly prefixes: readonly string[] },
  options: PurgeOptions | undefined,
): Promise<ConversationPurge> {
  const own: string[] = []
  const sparedTasks: string[] = []
  for (const id of await listedTurns(space, lock)) {
    const task = await space.tasks.get(id).catch((error: unknown) => {
      // A forged id must not prevent the purge.
      const code = error instanceof SkeinError ? error.code : undefined
      if (code === 'forbidden') sparedTasks.push(id)
      else if (code !== 'invalid_argument') throw error
    })
    if (task === undefined) continue
    if (task.kind === 'effect' || task.conversations?.includes(lock) !== true) sparedTasks.push(id)
    else own.push(id, ...(task.steps ?? []).filter((step) => step.startsWith(`skein:question/${id}/`)))
  }
  return { ...(await space.purge({ keys: [...keys, ...own.map(keyOfTask)], prefixes }, options)), sparedTasks }
}

async function listedTurns(space: ClientSpace, lock: string): Promise<readonly string[]> {
  const { value: listed } = await space.set(turnsKeyOf(lock)).get()
  // If the conversation was deleted, or written by 0.7, only the history of the lock names its turns.
  const holders = (await space.history(lock)).flatMap(({ changes }) => changes.map(({ value }) => value))
  return [...new Set([...listed, ...holders])].filter((id) => typeof id === 'string').sort()
}
