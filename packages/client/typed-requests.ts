/**
 * Helpers that send requests with the argument and response types of the node's operations. They are plain functions
 * rather than methods of `Session`, in order to keep those types out of the package's declaration files. Those files
 * include every type that a class mentions.
 */
import type { CallInput, CallName, PagedCallName, ResponseOf } from '@skein/core/plugin'
import { conditionalChanges, idempotentChanges, numberedWrites, reads, sameNodeWrites } from './generated-operations.ts'
import type { Session } from './reconnecting-session.ts'
import type { RequestKind } from './request-queue.ts'

/** Says where a request may be resent. An operation that the tables lack, as of a third party's plugin, never is. */
export function requestKindOf(name: string, args: Readonly<Record<string, unknown>>): RequestKind {
  if (reads.has(name)) return 'read'
  if (idempotentChanges.has(name)) return 'idempotent'
  if (numberedWrites.has(name) || sameNodeWrites.has(name)) return 'write'
  const condition = conditionalChanges.get(name)
  if (condition === undefined) return 'unrepeatable'
  return requestKinds[args[condition.argument] === undefined ? condition.absent : condition.present]
}

const requestKinds = { idempotent: 'idempotent', 'same-node': 'write', never: 'unrepeatable' } as const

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
