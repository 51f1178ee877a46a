/**
 * The keys of Skein's own records. All of them begin with `reservedPrefix`, and every other key is the application's.
 *
 * Most are ordinary records, such as tasks and the recorded state of resources. Applications may read, watch and be
 * granted permissions on them, but cannot write them. No conflict rule or schema applies to them, because the code that
 * reads them resolves concurrent writes.
 *
 * The system entries among them hold metadata about a space, and no API accepts their keys.
 */
import { SkeinError } from './errors.ts'

export const reservedPrefix = '.skein/'
export const systemPrefix: string = `${reservedPrefix}system/`
/** What is declared for the name of a space. These system entries move with its content to a newer generation. */
export const declarationPrefix: string = `${systemPrefix}declared/`
/** The named versions of texts. They are the only other system entries that move. */
export const versionsPrefix: string = `${systemPrefix}versions/`
/** Values that were rescued from a deleted space. They can be neither moved to another generation nor discarded. */
export const rescuedPrefix: string = `${systemPrefix}rescued/`
/** The notes of conditional writes; see `src/crdt/wins.ts`. There can be more of them than of all other entries. */
export const winsPrefix: string = `${systemPrefix}wins/`
/** The prefix of the purge records, one for each purged key or selection of keys. */
export const purgePrefix: string = `${systemPrefix}purge/`
/** The record of the task `NAME/KEY` is the entry `.skein/task/NAME/KEY`. */
export const taskPrefix: string = `${reservedPrefix}task/`

/**
 * The space that holds the revocations of tokens. It is the only one that is Skein's own, and every node holds it.
 * Grants for `*` do not cover it, so a token cannot undo its own revocation. It does not count toward `limits.spaces`,
 * so a token cannot prevent its revocation by creating spaces.
 */
export const revocationSpace = 'skein.revocations'

/** One token by its id, or all tokens that have been issued to an agent so far. */
export type Revoked = { readonly id: string } | { readonly agent: string }

export function revocationKey(revoked: Revoked): string {
  return 'id' in revoked ? `token/${revoked.id}` : `agent/${revoked.agent}`
}

/**
 * The ids of the types that hold Skein's own data, and that applications cannot read. Like those in
 * `src/crdt/types/all-types.ts`, they identify cells on the wire and on disk, and are never reused.
 */
export const systemTypes = {
  rules: 200,
  conflict: 201,
  purge: 203,
  arbiter: 204,
  rescued: 209,
  edits: 210,
  indexes: 212,
  notes: 213,
  schemas: 214,
  versions: 216,
  wins: 217,
} as const

export function isReservedKey(key: string): boolean {
  return key.startsWith(reservedPrefix)
}

export function isSystemKey(key: string): boolean {
  return key.startsWith(systemPrefix)
}

export function reservedKeyError(key: string): SkeinError {
  const message = `the key ${key} is reserved: only Skein writes keys that begin with ${reservedPrefix}`
  return new SkeinError('invalid_argument', message, { key })
}

/** Throws `invalid_argument` unless an application may write this key. */
export function rejectReservedKey(key: string): void {
  if (isReservedKey(key)) throw reservedKeyError(key)
}

/** Returns the prefix of the keys that `prefix` does not select, even if they begin with it. */
export function hiddenUnder(prefix: string): string {
  return isReservedKey(prefix) ? systemPrefix : reservedPrefix
}

/**
 * Reports whether a listing, watch, query or index with this prefix includes the key. As with a shell's dot files, it
 * includes Skein's own records only if the prefix names them. It never includes system entries.
 */
export function selectsKey(prefix: string, key: string): boolean {
  return key.startsWith(prefix) && !key.startsWith(hiddenUnder(prefix))
}

// The keys of tasks are defined here, because permissions protect them on every node, whether or not it runs tasks.

/** The name prefix of system tasks. Listings omit them unless they are requested explicitly or escalated. */
export const systemTaskPrefix = 'skein:'

/** Returns the entry key of a task id: `.skein/task/review/40` for `review/40`. */
export function keyOfTask(id: string): string {
  return taskPrefix + id
}

/**
 * Reports whether this is a system task, which only Skein itself adds and runs. `id` may also be a name followed by a
 * slash.
 */
export function isSystemTaskId(id: string): boolean {
  // A question or timer task that a workflow created is a system task only if that workflow is one.
  return id.replace(/^(?:skein:(?:question|timer)\/)+/, '').startsWith(systemTaskPrefix)
}

export function idOfTask(key: string): string {
  return key.slice(taskPrefix.length)
}

export function taskName(key: string): string {
  const end = key.indexOf('/', taskPrefix.length)
  return end === -1 ? '' : key.slice(taskPrefix.length, end)
}

/** The agent under whose name Skein writes the records of conflicts. */
export const systemAgent = 'skein'

/** The record that says whose facts the memory of a space trusts: see `packages/memory/trusted-authors.ts`. */
export const memoryAuthorsKey = 'memory//authors'

/** Reports whether Skein itself writes under this agent name. */
export function isPolicyAgent(agent: string): boolean {
  return agent.startsWith('policy:') || agent === systemAgent
}

/** An undo of the agent NAME writes as `undo:NAME`. */
export const undoAgentPrefix = 'undo:'

/** Reports whether an agent name is reserved for the system's own writes, and so forbidden to applications. */
export function isReservedAgent(agent: string): boolean {
  return reservedAgentPattern.test(agent)
}

const reservedAgentPattern = /^(?:policy|resolver|detector|undo):/

/** Throws `invalid_argument` unless an application or a token may have this agent name. */
export function rejectReservedAgent(agent: string): void {
  if (isReservedAgent(agent)) throw new SkeinError('invalid_argument', `the agent name ${agent} is reserved for Skein`)
}
