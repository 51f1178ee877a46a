/**
 * Frames small WebSocket messages, so that they leave as one buffer. The `ws` library writes header and payload
 * separately, which costs a third of the time of a send when messages are infrequent. Writing to its socket directly is
 * safe if compression is off, because the library then never leaves a frame half written.
 */

/** A message of this length or more goes through the library, because copying it would cost more. */
export const minUncopiedLength = 4_096

/**
 * Builds an unfragmented frame (RFC 6455, 5.2) of less than 64 KiB: a text frame for a string, and a binary one for
 * bytes. If a mask is required, it is all zeros and so leaves the payload unchanged.
 */
export function webSocketFrame(payload: Uint8Array | string, isMasked: boolean): Uint8Array {
  const isText = typeof payload === 'string'
  const length = isText ? Buffer.byteLength(payload) : payload.length
  const isLong = length > 125
  const start = (isLong ? 4 : 2) + (isMasked ? 4 : 0)
  const frame = Buffer.allocUnsafe(start + length)
  frame[0] = isText ? 0x81 : 0x82
  frame[1] = (isMasked ? 0x80 : 0) | (isLong ? 126 : length)
  if (isLong) frame.writeUInt16BE(length, 2)
  if (isMasked) frame.writeUInt32BE(0, start - 4)
  if (isText) frame.write(payload, start)
  else frame.set(payload, start)
  return frame
}
