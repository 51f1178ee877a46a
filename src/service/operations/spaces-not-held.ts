/** The spaces that an answer about all spaces leaves out, because its node is a partial replica. */
import { limits } from '../../base/limits.ts'
import { integer, listOf, object, string, type ValueOf } from '../../base/schema.ts'
import { isSpaceVisible, type Caller } from '../auth/authorize.ts'
import type { Service } from '../service.ts'

export const spacesNotHeld = object(
  { count: integer, names: { ...listOf(string), description: 'The first 1,000.' } },
  'The spaces that only other hosts hold. Absent if there are none.',
)

interface NotHeldField {
  readonly notHeld?: ValueOf<typeof spacesNotHeld>
}

export function notHeldField({ node }: Service, caller: Caller): NotHeldField {
  return describeNotHeld(node.holders.notHeld().filter((name) => isSpaceVisible(caller, name)))
}

export function describeNotHeld(names: readonly string[]): NotHeldField {
  return names.length === 0 ? {} : { notHeld: { count: names.length, names: names.slice(0, limits.pageItems) } }
}
