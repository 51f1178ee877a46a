/** The entry point `@skein/client/discovery`: finds the node to use. Every command loads it. */
export {
  connectToLocalNode,
  connectToNodes,
  dirOf,
  findNodes,
  namedNodesOf,
  nodeDirOf,
  resolveNodeAddress,
  toDialableUrl,
} from './discover.ts'
