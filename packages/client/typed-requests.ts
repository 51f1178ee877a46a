/**
 * Helpers that send requests with the argument and response types of the node's operations. They are plain functions
 * rather than methods of `Session`, in order to keep those types out of the package's declaration files. Those files
 * include every type that a class mentions.
 */
import type { CallInput, CallName, PagedCallName, ResponseOf } from '@skein/core/plugin'
import type { Session } from './reconnecting-session.ts'

/** Sends a request. It may be resent after a lost connection, so a write needs an idempotency key. */
export function call<Name extends CallName>(
  session: Session,
  name: Name,
  args: CallInput<Name>,
  signal?: AbortSignal,
  isCancelled?: boolean,
): Promise<ResponseOf<Name>> {
  const message = { do: name, ...(args as object) }
  return session.request(message, 'read', signal, isCancelled) as Promise<ResponseOf<Name>>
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
