/** A memory is trusted by the name of its newest writer, and a restored one has the undo's name. */
import { asList } from '../../base/encoding/value.ts'
import { memoryAuthorsKey } from '../../base/reserved-keys.ts'
import { isReservedField } from '../../conflicts/rules/delta-edits.ts'
import { compareSiblings } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { record } from '../../crdt/types/record.ts'
import { text } from '../../crdt/types/text/text.ts'
import type { TouchedEntry } from './incident-log.ts'

/** The keys of memories and of memory files: see `packages/memory/storage-layout.ts`. */
const memoryKeys = /^(?:memory\/[^/]|file\/)/

/**
 * Reports whether a restored entry is a memory whose author the space may have trusted. The log does not say who last
 * edited a file before the agent, so every file counts.
 */
export function mayHaveBeenTrusted(space: { entry(key: string): Entry }, { history, types }: TouchedEntry): boolean {
  if (!memoryKeys.test(history.key)) return false
  const authors = Object.values(record.read(space.entry(memoryAuthorsKey).cells(record.id)).value).flatMap(asList)
  if (types.has(text.id)) return authors.length > 0
  return Array.from(history.ownCells).some(({ values }) =>
    Array.from(values.values()).some(({ agent }) => authors.includes(agent)),
  )
}

/** Returns the agent that a search names for a memory. Whoever computed its embedding does not count. */
export function authorOfMemory(entry: Entry): string | undefined {
  const values = entry
    .types()
    .flatMap((type) =>
      Array.from(entry.cells(type).all()).flatMap(([path, siblings]) =>
        isReservedField({ type, path }) ? [] : siblings,
      ),
    )
  return values.sort(compareSiblings).at(-1)?.agent
}
