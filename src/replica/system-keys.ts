/**
 * System entries hold metadata about a space. They are ordinary cells under keys that applications cannot write. They
 * are replicated, hashed and pruned like all others, but listings and watches omit them.
 *
 * Their types have ids from 200 up and are not in the type registry, so a version that does not know one preserves its
 * cells unchanged. 200 to 202 belong to conflicts (`src/conflicts/system-keys.ts`), 203 to purges (`purge-record.ts`), 204 to
 * the arbiter (`arbiter-record.ts`), 209 to values rescued from a deleted space, and 210 to the edit journals of texts
 * (`src/crdt/types/text-journal.ts`).
 */

/** The prefix of all system keys. No other key begins with it. */
export const systemPrefix = '\u0000'

export function isSystemKey(key: string): boolean {
  return key.charCodeAt(0) === 0
}
