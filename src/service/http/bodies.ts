/** Reads the body of a request, and writes the body of a response. */
import { isUtf8 } from 'node:buffer'
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { gunzipSync } from 'node:zlib'
import { parseUntrustedJson } from '../../base/encoding/json.ts'
import { SkeinError } from '../../base/errors.ts'
import type { RequestSource, UnfinishedRequest } from './unfinished-requests.ts'

/** Returns whether the request has a body to read, which may be empty. Throws if the body is not JSON. */
export function hasJsonBody({ method, headers }: IncomingMessage): boolean {
  if (method === 'GET' || method === 'HEAD') return false
  const type = headers['content-type']
  const hasBody = Number(headers['content-length'] ?? 0) > 0 || headers['transfer-encoding'] !== undefined
  if (type === undefined ? hasBody : !/^application\/json\s*(?:;|$)/i.test(type)) {
    throw new SkeinError('unsupported_media', 'the Content-Type of a request body must be application/json')
  }
  return hasBody
}

/**
 * Rejects as soon as the body is known to be too large, or is evicted by the limit to which `track` reports it. The caller
 * must then close the connection. In any case, it must end what `track` has returned.
 */
export function readBody(
  request: IncomingMessage,
  maxBytes: number,
  track: (source: RequestSource) => UnfinishedRequest,
): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    const rejectSize = (): void => reject(new SkeinError('too_large', `the body exceeds ${maxBytes} bytes`))
    if (Number(request.headers['content-length']) > maxBytes) return rejectSize()
    // Chunks are copied, not kept: the client chooses their size, and each takes hundreds of bytes of memory.
    let body = Buffer.alloc(0)
    let size = 0
    const onData = (chunk: Buffer): void => {
      const end = size + chunk.length
      if (end > maxBytes) return finish(rejectSize)
      if (end > body.length) body = Buffer.concat([body], Math.min(Math.max(end, 2 * size), maxBytes))
      size += chunk.copy(body, size)
      unfinished.hold(body.length)
    }
    const onEvicted = (): void => {
      const message = 'this caller has too many unfinished requests'
      finish(() => reject(new SkeinError('rate_limited', message, { retryAfterMs: 1000 })))
    }
    const unfinished = track({
      setPaused: (isPaused) => {
        if (isPaused) request.pause()
        else request.resume()
      },
      evict: onEvicted,
    })
    const onEnd = (): void => finish(() => resolve(body.subarray(0, size)))
    const onError = (): void =>
      finish(() => reject(new SkeinError('invalid_argument', 'the connection closed before the body ended')))
    // The listeners would keep the body in memory for as long as the request is open.
    const finish = (settle: () => void): void => {
      request.off('data', onData).off('end', onEnd).off('error', onError)
      settle()
    }
    request.on('data', onData).on('end', onEnd).on('error', onError)
  })
}

/** Accepts an empty body, because many clients send a content type even without a body. */
export function parseBody(bytes: Buffer, maxBytes: number, encoding: string = 'identity'): unknown {
  if (bytes.length === 0) return undefined
  const text = decompress(bytes, maxBytes, encoding)
  // Decoding would silently replace invalid bytes with U+FFFD, and the altered text would be stored.
  if (!isUtf8(text)) throw new SkeinError('invalid_argument', 'the body is not UTF-8')
  return parseUntrustedJson(text)
}

function decompress(bytes: Buffer, maxBytes: number, encoding: string): Buffer {
  if (encoding === 'identity') return bytes
  if (encoding !== 'gzip') {
    throw new SkeinError('unsupported_media', `unsupported content encoding ${encoding}: use gzip or no compression`)
  }
  try {
    return gunzipSync(bytes, { maxOutputLength: maxBytes })
  } catch (error) {
    const isTooLarge = (error as NodeJS.ErrnoException).code === 'ERR_BUFFER_TOO_LARGE'
    if (!isTooLarge)
      throw new SkeinError('invalid_argument', 'the body is not valid gzip, although Content-Encoding says so')
    throw new SkeinError('too_large', `the decompressed body exceeds ${maxBytes} bytes`)
  }
}

/**
 * Sends a stream as the body. If the stream fails, the connection is closed, so that the client cannot take the part
 * for the whole. A client that disconnects is not an error.
 */
export async function sendStream(response: ServerResponse, body: Readable): Promise<void> {
  if (response.destroyed) return void body.destroy()
  await pipeline(body, response).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ERR_STREAM_PREMATURE_CLOSE') throw error
  })
}
