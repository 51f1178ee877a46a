/**
 * Scrubs a store in a process of its own, because LevelDB may end the process at a damaged block. One bit of a table is
 * flipped while the store is open, or before it is opened without verification.
 */
import { SkeinError } from '../../../src/base/errors.ts'
import { openLevelStore } from '../../../src/store/level.ts'
import { flipBit } from './harm.ts'

export interface ScrubOrders {
  readonly dir: string
  /** Path of the table, the byte and the bit. */
  readonly table: string
  readonly at: number
  readonly bit: number
  readonly isOpen: boolean
}

export interface ScrubAnswer {
  /** The findings of the scrub, or undefined if the store already refused to open. */
  readonly damages?: readonly string[]
}

async function scrub({ dir, table, at, bit, isOpen }: ScrubOrders): Promise<ScrubAnswer> {
  if (!isOpen) flipBit(table, at, bit)
  try {
    await using store = await openLevelStore({ dir, verifyBytes: 0 })
    if (isOpen) flipBit(table, at, bit)
    const { damages } = await store.scrub()
    return { damages: damages.map(({ what }) => what) }
  } catch (error) {
    if (error instanceof SkeinError && error.code.startsWith('store_')) return {}
    throw error
  }
}

process.stdout.write(JSON.stringify(await scrub(JSON.parse(process.argv[2] as string) as ScrubOrders)))
