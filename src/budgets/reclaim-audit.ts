import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import { dotName } from '../crdt/dot-codec.ts'
import { budget } from '../crdt/types/budget/budget.ts'
import { reclaimPath } from '../crdt/types/budget/budget-ledger.ts'
import type { Protocol } from '../node/machine/protocol.ts'
import { boundedDetails, type Audit } from '../replica/audit-log.ts'

/** Appends each reclaim of budget rights to the audit log, in the batch that stores its delta. */
export function reclaimAuditing(audit: Audit): Protocol {
  return {
    changed(change, nowMs) {
      if (change.kind !== 'applied' || change.fault !== undefined) return
      const { space, delta } = change
      for (const { key, type, path, value } of delta.writes) {
        if (type !== budget.id || path !== reclaimPath || value === undefined) continue
        // The claim that precedes a reclaim is null, and one that took nothing is false.
        const reclaimed = tryDecodeValue(value) ?? null
        if (reclaimed === null || reclaimed === false) continue
        const cause = { agent: delta.agent, reason: delta.reason, dot: dotName(delta) }
        const details = boundedDetails(reclaimed)
        audit.append({ what: 'reclaimed', space: space.name, id: key, ...cause, details }, nowMs)
      }
    },
  }
}
