/**
 * The entry point `@skein/core/data-dir`: the files through which processes find the node of a data directory. Every
 * command loads it.
 */
export {
  agentPath,
  defaultDataDir,
  directoryBytes,
  isListening,
  lastBackupMs,
  liveOwner,
  logPath,
  operatorTokenPath,
  readOwner,
  readStartStatus,
  recordBackup,
  removeOwner,
  socketPath,
  startingPath,
  stopRequestPath,
  tokensPath,
  writeOwner,
  type IdleTimeout,
  type Owner,
} from '../node/storage/data-dir-files.ts'
export { ownVersion } from '../node/package-version.ts'
