/** The entry point `@skein/core/ws`: the WebSocket transport. */
export { openWsTransport, type WsTls } from '../transport/ws.ts'
