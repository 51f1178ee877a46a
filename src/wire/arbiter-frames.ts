/** The frames with which nodes read and write the objects of a node-hosted arbiter. */
import { wireLimits } from '../base/wire-limits.ts'
import { bool, frameOf, textPart, uint, type FrameCodecs } from './frame-fields.ts'

const method = textPart(wireLimits.arbiterKeyBytes, 'bytes of a method')
const key = textPart(wireLimits.arbiterKeyBytes, 'bytes of a key')
const value = textPart(wireLimits.arbiterValueBytes, 'bytes of a value')
const version = textPart(wireLimits.arbiterKeyBytes, 'bytes of a version')

export const arbiterFrames: FrameCodecs<'arbiter-request' | 'arbiter-response'> = {
  'arbiter-request': frameOf('arbiter-request', 0x2b, { seq: uint, method, key, value, version }),
  'arbiter-response': frameOf('arbiter-response', 0x2c, {
    seq: uint,
    ok: bool,
    value,
    version,
    rejection: textPart(wireLimits.rejectReasonBytes, 'bytes of a reason'),
  }),
}
