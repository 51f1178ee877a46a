/**
 * Scrubs a store in a separate process, because LevelDB may abort at a corrupt block. One bit of a table is flipped
 * while the store is open, or before it is opened without verification.
 */
import { SkeinError } from '../../../src/base/errors.ts'
import { openLevelStore } from '../../../src/store/level.ts'
import { flipBit } from './harm.ts'

export interface ScrubOptions {
  readonly dir: string
  /** Path of the table, the byte and the bit. */
  readonly table: string
  readonly at: number
  readonly bit: number
  readonly isOpen: boolean
}

export interface ScrubResult {
  /** The findings of the scrub, or undefined if the store failed to open. */
  readonly corruptions?: readonly string[]
}

async function scrub({ dir, table, at, bit, isOpen }: ScrubOptions): Promise<ScrubResult> {
  if (!isOpen) flipBit(table, at, bit)
  try {
    await using store = await openLevelStore({ dir, verifyBytes: 0 })
    if (isOpen) flipBit(table, at, bit)
    const { corruptions } = await store.scrub()
    return { corruptions: corruptions.map(({ message }) => message) }
  } catch (error) {
    if (error instanceof SkeinError && error.code.startsWith('store_')) return {}
    throw error
  }
}

process.stdout.write(JSON.stringify(await scrub(JSON.parse(process.argv[2] as string) as ScrubOptions)))
