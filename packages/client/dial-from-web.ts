/** Dials the stream with the standard WebSocket API, for browsers, Deno and Bun. */
import { SkeinError } from '../../src/base/errors.ts'
import { streamProtocol } from '../../src/base/limits.ts'
import type { Dial } from './link.ts'

/** A web page cannot observe the server's pings, so it sends its own keepalive request at the same interval. */
const keepaliveIntervalMs = 15_000
/** A no-op request that gets an immediate response. The session never uses id 0. */
const keepaliveRequest = '[{"id":0,"do":"unwatch","watch":0}]'
/** Interval for polling the send buffer, since the WebSocket API has no drain event. Untuned. */
const drainPollMs = 5

export const dialFromWeb: Dial = (target, token, timeoutMs, handlers) => {
  if (target.kind === 'file') throw new SkeinError('invalid_address', 'only Node.js can connect to a socket file')
  // A page cannot set headers, so the node also accepts a token as a subprotocol.
  const socket = new WebSocket(
    target.url,
    token === undefined ? [streamProtocol] : [streamProtocol, `skein.token.${token}`],
  )
  let hasOpened = false
  const deadline = setTimeout(() => socket.close(), timeoutMs)
  const keepalive = setInterval(
    () => socket.readyState === WebSocket.OPEN && socket.send(keepaliveRequest),
    keepaliveIntervalMs,
  )
  socket.addEventListener('open', () => {
    hasOpened = true
    clearTimeout(deadline)
  })
  socket.addEventListener('message', ({ data }) => handlers.received(typeof data === 'string' ? data : undefined))
  socket.addEventListener('close', ({ code, reason }) => {
    clearTimeout(deadline)
    clearInterval(keepalive)
    if (hasOpened) handlers.closed(code, reason)
    else handlers.failed(new Error('it does not answer, or refuses this page or its token'))
  })
  return {
    get bufferedAmount() {
      return socket.bufferedAmount
    },
    send(text, sent) {
      socket.send(text)
      const pollDrain = (): void => {
        if (socket.bufferedAmount === 0 || socket.readyState !== WebSocket.OPEN) sent()
        else setTimeout(pollDrain, drainPollMs)
      }
      setTimeout(pollDrain)
    },
    want: () => undefined,
    close: () => socket.close(),
  }
}
