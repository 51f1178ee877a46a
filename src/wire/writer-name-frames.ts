/** The frame with which hosts lend writer names to diskless nodes. */
import { frameOf, listPart, nodeId, nodeIds, recordPart, spaceId, uint } from './frame-fields.ts'
import type { FrameCodecs, Part } from './frame-fields.ts'
import { nameSteps, type NameFrame, type NameHead, type NameRights, type NameStep } from './frame-types.ts'
import { wireLimits } from '../base/wire-limits.ts'

/** A flag of `request`: the node accepts a name that has a history in spaces which it does not replicate. */
export const acceptsOtherSpaces = 1

const step: Part<NameStep> = {
  write: (writer, value) => uint.write(writer, nameSteps.indexOf(value)),
  read: (reader) => nameSteps[reader.uint(nameSteps.length - 1)] as NameStep,
}

const key: Part<string> = {
  write: (writer, value) => writer.string(value),
  read: (reader) => reader.string(),
}

export const writerNameFrames: FrameCodecs<'name'> = {
  name: frameOf('name', 0x2d, {
    step,
    name: nodeId,
    lease: uint,
    holder: nodeId,
    witnesses: nodeIds,
    heads: listPart(recordPart<NameHead>({ space: spaceId, seq: uint }), wireLimits.nameSpaces, 'heads'),
    rights: listPart(
      recordPart<NameRights>({ space: spaceId, key, received: uint, pooled: uint }),
      wireLimits.nameBudgets,
      'rights',
    ),
  }),
}

/** Builds a `name` frame about a lease. */
export function nameFrame(
  frameStep: NameStep,
  { name, lease, holder }: Pick<NameFrame, 'name' | 'lease' | 'holder'>,
  { witnesses = [], heads = [], rights = [] }: Partial<Pick<NameFrame, 'witnesses' | 'heads' | 'rights'>> = {},
): NameFrame {
  return { kind: 'name', step: frameStep, name, lease, holder, witnesses, heads, rights }
}
