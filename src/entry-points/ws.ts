/** The entry point `@skein/core/ws`: the WebSocket transport, and its check of loopback peers. */
export { openWsTransport, type WsTls } from '../transport/ws.ts'
