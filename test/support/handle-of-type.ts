import type { TypeName } from '../../src/crdt/types/all-types.ts'

type HandleMethods = Readonly<Record<TypeName, (key: string) => unknown>>

/** Returns the handle of a CRDT type that is chosen at run time. */
export function handleOf<Space extends HandleMethods>(
  space: Space,
  type: TypeName,
  key: string,
): ReturnType<Space[TypeName]> {
  return space[type](key) as ReturnType<Space[TypeName]>
}
