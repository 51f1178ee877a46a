/** The entry point `@skein/client/background-node`: starts, shares and stops a background node. */
export { shareNode } from './open-or-connect.ts'
export { optionHashes, stopNode, waitForPendingStart, type NodeToStart } from './start-node.ts'
