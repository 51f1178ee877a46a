/** The entry point `@skein/client/discovery`: finds the node of a directory or repository. Every command loads it. */
export {
  connectToLocalNode,
  connectToNodes,
  dirOf,
  findNodes,
  listenOf,
  namedNodesOf,
  nodeDirOf,
  nodeOfFleet,
  resolveNodeAddress,
  toDialableUrl,
} from './discover.ts'
export {
  dataDirForFleet,
  fleetDirOf,
  leaveFleet,
  readFleetKey,
  readRepositorySpace,
  saveFleetAccess,
  spaceAt,
  type FleetAccess,
} from './repository-data-dir.ts'
export { git, worktreeOf } from './git.ts'
