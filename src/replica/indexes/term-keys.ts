/** Keys that stand for one value in a secondary index, so that nodes can take turns on it. No entry has such a key. */
import { none } from '../../base/collections/short-lists.ts'
import { systemPrefix } from '../../base/reserved-keys.ts'
import { SecondaryIndex } from './secondary-index.ts'
import type { SpaceIndexes } from './space-indexes.ts'

const termPrefix = `${systemPrefix}term/`
/** Bounds the entries that one grant loads. */
const maxHolders = 16

/** The signature of the index must not contain a slash. */
export function termKey(signature: string, value: string | null): string {
  return termPrefix + (value === null ? signature : `${signature}/${value}`)
}

/** Returns the keys of the most recently changed entries that have the value. Returns none for any other kind of key. */
export function holdersOf({ indexes }: { readonly indexes: SpaceIndexes }, key: string): readonly string[] {
  if (!key.startsWith(termPrefix)) return none
  const [signature = '', ...rest] = key.slice(termPrefix.length).split('/')
  const index = indexes.find(signature)
  if (!(index instanceof SecondaryIndex)) return none
  const value = rest.length === 0 ? null : rest.join('/')
  const list = (): string[] => Array.from(index.postings(value, maxHolders), ([holder]) => holder)
  return indexes.guarded(list) ?? none
}
