/** The frames with which nodes read and write the objects of a node-hosted arbiter. */
import { limits } from '../base/limits.ts'
import { bool, frameOf, textPart, uint, type FrameCodecs } from './frame-fields.ts'

const method = textPart(limits.arbiterKeyBytes, 'bytes of a method')
const key = textPart(limits.arbiterKeyBytes, 'bytes of a key')
const value = textPart(limits.arbiterValueBytes, 'bytes of a value')
const version = textPart(limits.arbiterKeyBytes, 'bytes of a version')

export const arbiterFrames: FrameCodecs<'arbiter-request' | 'arbiter-response'> = {
  'arbiter-request': frameOf('arbiter-request', 0x2b, { seq: uint, method, key, value, version }),
  'arbiter-response': frameOf('arbiter-response', 0x2c, {
    seq: uint,
    ok: bool,
    value,
    version,
    rejection: textPart(limits.rejectReasonBytes, 'bytes of a reason'),
  }),
}
