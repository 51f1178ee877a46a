/**
 * Converts between `Position` and `Head`. Both say how far a replica has applied the deltas of one origin: `Position`
 * in memory, and `Head` in frames. Within a frame, each causal context is encoded as its difference from the previous
 * one.
 */
import type { Dot } from '../../crdt/version-vector.ts'
import type { Head } from '../../wire/frame-types.ts'
import { Context } from './causal-context.ts'
import type { Position } from './origin-delta-log.ts'
import type { SpaceBase } from '../rows/space-base.ts'

/**
 * Converts a position to its wire form. Its causal context is encoded as a difference from `before`, the causal context
 * of the previous head in the same frame.
 */
export function headOf({ origins }: SpaceBase, { context, ...position }: Position, before: Context | undefined): Head {
  const changes = (before ?? Context.none).changesTo(context)
  return { ...position, context: changes.map(([number, seq]): Dot => ({ origin: origins.nameOf(number), seq })) }
}

export function positionsOf({ origins }: SpaceBase, frames: readonly (readonly Head[])[]): Position[] {
  return frames.flatMap((heads) => {
    let { none: context } = Context
    return heads.map(({ context: changes, ...head }): Position => {
      context = context.changedBy(changes.map(({ origin, seq }) => [origins.numberOf(origin), seq]))
      return { ...head, context }
    })
  })
}
