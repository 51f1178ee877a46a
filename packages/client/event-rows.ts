/** Expands the compact rows in which a node sends consecutive changes into events. */
import type { OriginId } from '../../src/crdt/dot.ts'
import type { EntryChanged } from '../../src/node/watch/watch.ts'
import type { EventRow, EventHead } from '../../src/service/event-rows.ts'

export function eventOf({ space, type, agent, reason, local, origin, token }: EventHead, row: EventRow): EntryChanged {
  const [key, at, seq, localSeq] = row
  const event = {
    kind: 'change' as const,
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
  return row.length > 4 ? { ...event, value: row[4] } : event
}
