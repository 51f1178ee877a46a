/**
 * Checks two guarantees. A decision never hides a write that follows all of its branches, whether that write came before
 * the decision or is concurrent with it. A pick changes only cells in dispute. The checks know every delta and its
 * writer's causal context, and share no code with the implementation.
 */
import { decodeValue } from '../../../src/base/encoding/msgpack.ts'
import { dotName } from '../../../src/conflicts/dot-codec.ts'
import type { CellWrite, Delta } from '../../../src/crdt/delta.ts'
import { covers, type Dot, type OriginId, type ReadonlyVector } from '../../../src/crdt/version-vector.ts'
import { hasDot, pathValue } from '../../../src/crdt/cell-model-and-merge.ts'
import type { Space } from '../../../src/replica/space.ts'

export interface KnownWrite {
  readonly delta: Delta
  readonly seen: ReadonlyVector
}

interface StoredDecision {
  readonly resolves: readonly (readonly [OriginId, number])[]
  readonly branch?: readonly [OriginId, number]
  readonly operations?: unknown
}

/** Registers and records. The other types do not order their values by time. */
const valueTypes: readonly number[] = [1, 2]

function parseCaseDecision({ writes }: Delta): StoredDecision | undefined {
  const cell = writes.find(({ key, path }) => key.startsWith('.skein/system/case/') && namesOf(path)[0] === 'd')
  return cell?.value && (decodeValue(cell.value) as unknown as StoredDecision)
}

function namesOf(path: string): readonly unknown[] {
  const value = pathValue(path)
  return Array.isArray(value) ? value : []
}

function overlap(a: CellWrite, b: CellWrite): boolean {
  if (a.key !== b.key || a.type !== b.type) return false
  const others = namesOf(b.path)
  return namesOf(a.path).every((name, at) => at >= others.length || name === others[at])
}

/** Describes each later write that a decision hides on this replica at present. */
export function hiddenWrites(space: Space, history: readonly KnownWrite[]): string[] {
  const applied = history.filter(({ delta }) => covers(space.vector, delta))
  const ofAgents = applied.filter(({ delta }) => !delta.agent.startsWith('policy:') && !parseCaseDecision(delta))
  return applied.flatMap(({ delta: decided, seen }) => {
    const decision = parseCaseDecision(decided)
    const changes = decided.writes.filter(
      ({ key, type }) => !key.startsWith('.skein/system/') && valueTypes.includes(type),
    )
    if (decision === undefined || changes.length === 0) return []
    const branches = decision.resolves.map(([origin, seq]): Dot => ({ origin, seq }))
    const later = ofAgents.filter(
      (write) => !hasDot(branches, write.delta) && branches.every((branch) => covers(write.seen, branch)),
    )
    const hides = (change: CellWrite, { delta }: KnownWrite): boolean => {
      const wasSeen = covers(seen, delta)
      // Operations are ordinary writes by an author who has seen the present state.
      if (wasSeen && decision.operations !== undefined) return false
      if (hasDot(change.supersedes, delta)) return true
      if (!hasDot(space.entry(change.key).cells(change.type).get(change.path), decided)) return false
      if (delta.clears.some(({ key, type }) => key === change.key && [0, change.type].includes(type))) return true
      return delta.writes.some((write) => overlap(write, change))
    }
    return later
      .filter((write) => changes.some((change) => hides(change, write)))
      .map(({ delta }) => `decision ${dotName(decided)} hides the later write ${dotName(delta)}`)
  })
}

/** Describes each cell that a pick changed although no side deleted its entry, and at most one side wrote to it. */
export function undisputedChanges(history: readonly KnownWrite[]): string[] {
  return history.flatMap(({ delta: decided }) => {
    const decision = parseCaseDecision(decided)
    if (decision?.branch === undefined) return []
    const branches = decision.resolves.map(([origin, seq]): Dot => ({ origin, seq }))
    const sides = history.flatMap(({ delta }) => (hasDot(branches, delta) ? [delta] : []))
    const isDisputed = (change: CellWrite): boolean =>
      sides.some(({ clears }) => clears.some(({ key }) => key === change.key)) ||
      sides.filter(({ writes }) => writes.some((write) => overlap(write, change))).length > 1
    return decided.writes
      .filter(
        (change) => !change.key.startsWith('.skein/system/') && valueTypes.includes(change.type) && !isDisputed(change),
      )
      .map(
        ({ key, path }) =>
          `pick ${dotName(decided)} changes ${key} ${namesOf(path).join('.')}, which is not in dispute`,
      )
  })
}
