import type { Frame } from '../../src/wire/frame-types.ts'
import { fc } from '../support/fast-check.ts'
import { framesOfKind } from '../support/wire/frames.test-kit.ts'

/** A few frames of each kind, the same in every run. */
export const sampledFrames: readonly (readonly Frame[])[] = await Promise.all(
  Object.values(framesOfKind).map((frames) => fc.sample(frames as fc.Arbitrary<Frame>, { numRuns: 4, seed: 11 })),
)
