/** The frames with which nodes read and write the objects of a node-hosted arbiter. */
import { limits } from '../base/limits.ts'
import { bool, frameOf, textPart, uint, type FrameCodecs } from './fields.ts'

const key = textPart(limits.arbiterKeyBytes, 'bytes of a key')
const value = textPart(limits.arbiterValueBytes, 'bytes of a value')
const version = textPart(limits.arbiterKeyBytes, 'bytes of a version')

export const arbiterFrames: FrameCodecs<'arbiter-ask' | 'arbiter-answer'> = {
  'arbiter-ask': frameOf('arbiter-ask', 0x2b, { seq: uint, isWrite: bool, key, value, version }),
  'arbiter-answer': frameOf('arbiter-answer', 0x2c, {
    seq: uint,
    isDone: bool,
    value,
    version,
    refusal: textPart(limits.refusalBytes, 'bytes of a reason'),
  }),
}
