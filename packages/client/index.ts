/**
 * The exports of `skein/client`: a client for a node in another process, which does not load a node itself. See
 * docs/reference/client.md.
 */
import '@skein/core/node-version'
export { connect } from './connect-from-node.ts'
export * from './common-exports.ts'
