/** The operations that the generated clients know. */
import { agentsPlugin } from '../../packages/agents/plugin.ts'
import { defaultPlugins } from '../../packages/cli/daemon/plugins.ts'
import { features } from '../../src/open/features.ts'
import type { Operation } from '../../src/service/operation.ts'
import { loadRegistry } from '../../src/service/operations/all-operations.ts'

export type NamedOperation = Operation & { readonly name: string }

/** Returns the operations of the core and of every plugin in this repository, ordered by name. */
export async function namedOperations(): Promise<NamedOperation[]> {
  const { operationsByName } = await loadRegistry([...features(), ...defaultPlugins(), agentsPlugin])
  return ([...operationsByName.values()] as NamedOperation[]).sort((a, b) => (a.name < b.name ? -1 : 1))
}
