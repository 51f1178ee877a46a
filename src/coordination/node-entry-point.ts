/** The entry point `@skein/core/coordination/node`: the parts of coordination that run in a node, for the simulator. */
export { ConditionalCall, type LocalHandle } from './conditional-call.ts'
export { TurnProtocol } from './turn-protocol.ts'
