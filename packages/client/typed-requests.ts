/**
 * Helpers that send requests with the argument and response types of the node's operations. They are plain functions
 * rather than methods of `Session`, in order to keep those types out of the package's declaration files. Those files
 * include every type that a class mentions.
 */
import type { CallInput, CallName, PagedCallName, ResponseOf } from '@skein/core/plugin'
import type { Session } from './reconnecting-session.ts'
import type { RequestKind } from './request-queue.ts'

/** The operations that change nothing. */
const reads: ReadonlySet<string> = new Set(
  `spaces space schemas find list prefixes get docChanges history authors changes query count indexes purged listPresence
  readText versions listTasks task taskCounts conflicts conflictStats conflictActions conflict conflictHistory audit verifyAudit
  me status peers replication verify visibility synced barrier roster joinTokenStatus health timeline budgets budget
  memories searchMemories drift driftResource activity agents agent explainAgent agentHistory customers benchProgress`.split(
    /\s+/,
  ),
)

/** The changes that do no harm if two nodes both execute them. */
const idempotentChanges: ReadonlySet<string> = new Set(
  'declare declareSchemas lastWriteWins createIndex dropIndex setPresence sync addTask nextTask heartbeatTask finishTask'.split(
    ' ',
  ),
)

/** The writes that a node recognizes by their number in the session. */
const numberedWrites: ReadonlySet<string> = new Set(
  'op delete transact changeMemories deleteSpace raise resolve ack assign snooze propose'.split(' '),
)

/** The writes that a node recognizes by the ids of their task, attempt or request. */
const taskWrites: ReadonlySet<string> = new Set(
  'beginTask writeForTask finishTask compensateTask releaseTask verifyTask'.split(' '),
)

/** Says where a request may be resent. An operation that is not listed above is never resent. */
export function requestKindOf(name: string, args: object): RequestKind {
  if (reads.has(name)) return 'read'
  // `finishTask` may carry the writes of a transaction.
  if (idempotentChanges.has(name) && !('operations' in args)) return 'idempotent'
  return numberedWrites.has(name) || taskWrites.has(name) ? 'write' : 'unrepeatable'
}

/** Sends a request, and resolves with its response. */
export function call<Name extends CallName>(
  session: Session,
  name: Name,
  args: CallInput<Name>,
  signal?: AbortSignal,
  isCancelled?: boolean,
): Promise<ResponseOf<Name>> {
  const { idempotencyKey } = args as { readonly idempotencyKey?: unknown }
  const isNumbered = numberedWrites.has(name) && idempotencyKey === undefined
  const message = { do: name, ...(args as object), ...(isNumbered && { once: 'next' }) }
  return session.request(message, requestKindOf(name, message), signal, isCancelled) as Promise<ResponseOf<Name>>
}

/** Yields successive pages until a response has no cursor. */
export async function* pages<Name extends PagedCallName>(
  session: Session,
  name: Name,
  args: CallInput<Name>,
  signal?: AbortSignal,
): AsyncGenerator<ResponseOf<Name>, void, void> {
  let cursor: string | undefined
  do {
    const page: { readonly cursor?: string | undefined } = await call(
      session,
      name,
      { ...(args as object), cursor } as CallInput<Name>,
      signal,
    )
    yield page as Awaited<ResponseOf<Name>>
    cursor = page.cursor
  } while (cursor !== undefined)
}
