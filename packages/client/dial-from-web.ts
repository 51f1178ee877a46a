/** Dials the stream with the standard WebSocket API, for browsers, Deno and Bun. */
import { SkeinError, streamProtocol } from '@skein/core/base'
import type { Dial } from './stream-connection.ts'

/** Interval for polling the send buffer, since the WebSocket API has no drain event. */
const drainPollMs = 5

export const dialFromWeb: Dial = (target, token, handlers) => {
  if (target.kind === 'file') throw new SkeinError('invalid_argument', 'Unix sockets are supported only in Node.js')
  // A web page cannot set WebSocket headers, so pass the token as a subprotocol, which the node also accepts.
  const socket = new WebSocket(
    target.url,
    token === undefined ? [streamProtocol] : [streamProtocol, `skein.token.${token}`],
  )
  let hasOpened = false
  socket.addEventListener('open', () => (hasOpened = true))
  socket.addEventListener('message', ({ data }) => handlers.received(typeof data === 'string' ? data : undefined))
  socket.addEventListener('close', ({ code, reason }) => {
    if (hasOpened) handlers.closed(code, reason)
    else handlers.failed(new Error('it did not respond, or it rejected this origin or token'))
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
    setRef: () => undefined,
    close: () => socket.close(),
  }
}
