/**
 * A node sends consecutive changes to a watcher in compact form: the shared fields once, then one row per change. This
 * function expands one row into a full event.
 */
import type { EntryChanged, OriginId } from '@skein/core'
import type { EventHead, EventRow } from '@skein/core/plugin'

export function eventOf({ space, type, agent, reason, local, origin, token }: EventHead, row: EventRow): EntryChanged {
  const [key, at, seq, localSeq] = row
  const event: { -readonly [Field in keyof EntryChanged]: EntryChanged[Field] } = {
    kind: 'change',
    space,
    key,
    type,
    deleted: false,
    agent,
    reason,
    at,
    dot: { origin: origin as OriginId, seq },
    local,
    conflict: false,
    token: `${token}${localSeq}.${origin}-${seq.toString(36)}`,
  }
  if (row.length > 4) event.value = row[4]
  return event
}
