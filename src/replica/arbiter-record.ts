/**
 * The replicated record of which arbiter a space uses for exclusive work. A node whose arbiter has a different id must
 * not use it.
 */
import { asList } from '../base/encoding/value.ts'
import { rootPath } from '../crdt/cell-model-and-merge.ts'
import type { CrdtType } from '../crdt/crdt-type-interface.ts'
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import type { Committed, Replica } from './replica.ts'
import type { Space } from './space.ts'

export interface ArbiterId {
  /** A random id, which is also stored in the arbiter's own storage. */
  readonly id: string
  /**
   * The arbiter numbers the locks that it grants. All of this arbiter's lock numbers are above this value, so that a
   * lock granted by a former arbiter is never mistaken for a current one.
   */
  readonly from: number
}

const arbiterKey = '\u0000arbiter'

const arbiterType: CrdtType<readonly ArbiterId[]> = {
  id: 204,
  name: 'arbiter',
  merge: 'all ids that were written concurrently',
  operations: {
    set: {
      parameters: ['id', 'from'],
      run(_, change, { id, from }) {
        change.put(rootPath, [id as string, from as number])
        return undefined
      },
    },
  },
  read: (cells) => ({
    value: cells.get(rootPath).flatMap(({ value }) => {
      const [id, from] = asList(tryDecodeValue(value))
      return typeof id === 'string' && typeof from === 'number' ? [{ id, from }] : []
    }),
    concurrent: [],
  }),
}

/**
 * Returns the arbiters recorded for a space: none if it has seen no exclusive work, and several if parts of the fleet
 * used different arbiters.
 */
export function arbitersOf(replica: Replica, space: Space): readonly ArbiterId[] {
  return arbiterType.read(replica.read(space).entry(arbiterKey).cells(arbiterType.id)).value
}

export function recordArbiter(
  replica: Replica,
  space: Space,
  { id, from }: ArbiterId,
  nowMs: number,
): Committed<undefined> {
  return replica.transact(space, { nowMs, agent: 'skein', reason: 'arbiter' }, (change) => {
    change.run(space.entry(arbiterKey), arbiterType, arbiterType.operations['set'] as SetArbiter, { id, from })
    return undefined
  })
}

type SetArbiter = NonNullable<(typeof arbiterType.operations)[string]>
