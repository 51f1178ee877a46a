/** The entry point `@skein/client/background-node`: describes and stops a background node. */
export { optionHashes, stopNode, waitForPendingStart, type NodeToStart } from './start-node.ts'
