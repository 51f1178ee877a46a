/**
 * Entries in which the system keeps facts about a space. They are ordinary cells under keys that programs cannot write. They
 * are replicated, hashed and pruned like all others, but listings and watches leave them out.
 *
 * Their types have numbers from 200 on and are not in the table of types, so a version that does not know one keeps its cells
 * unchanged. 200 to 202 belong to conflicts (`src/conflicts/keys.ts`), 203 to purges (`purge-record.ts`), 204 to the arbiter
 * (`arbiter-record.ts`), 209 to values that were rescued from a deleted space.
 */

/** The prefix of all system keys. No other key begins with it. */
export const systemPrefix = '\u0000'

export function isSystemKey(key: string): boolean {
  return key.charCodeAt(0) === 0
}
