/**
 * A byte stream in the messages of a WebSocket. A node that dials a `wss:` address runs its TLS connection through it. A
 * proxy that terminates HTTPS thus forwards the link, but can neither read nor change it.
 */
import { Duplex } from 'node:stream'
import type { WebSocket } from 'ws'

export const tunnelProtocol = 'skein.tunnel'

/** The options of both ends. Small messages keep a stranger from making a node buffer much, and suit every proxy. */
export const tunnelOptions = { perMessageDeflate: false, maxPayload: 32_768 } as const

/** The WebSocket may still be connecting. */
export function tunnelThrough(web: WebSocket): Duplex {
  const send = (bytes: Buffer, done: (error?: Error) => void): void => {
    if (web.readyState === web.CONNECTING) return void web.once('open', () => send(bytes, done))
    const { maxPayload } = tunnelOptions
    let at = 0
    for (; at + maxPayload < bytes.length; at += maxPayload) web.send(bytes.subarray(at, at + maxPayload))
    web.send(bytes.subarray(at), done)
  }
  const stream = new Duplex({
    read: () => web.resume(),
    write: (bytes: Buffer, _encoding, done) => send(bytes, done),
    final(done) {
      web.close()
      done()
    },
    destroy(error, done) {
      web.terminate()
      done(error)
    },
  })
  web.on('message', (bytes: Buffer) => stream.push(bytes) || web.pause())
  web.on('error', (error) => stream.destroy(error))
  web.on('close', () => stream.push(null))
  return stream
}
