/** Codecs for the frames with which a link paces bulk data: `fragment` and `mark`. */
import { bin, bool, frameOf, spaceId, uint, type FrameCodecs } from './frame-fields.ts'

export const pacingFrames: FrameCodecs<'fragment' | 'mark'> = {
  fragment: frameOf('fragment', 0x14, { space: spaceId, isLast: bool, packet: uint, offset: uint, bytes: bin }),
  mark: frameOf('mark', 0x15, { isEcho: bool, seq: uint }),
}
