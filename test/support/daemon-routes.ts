/** The operations and the HTTP routes of a node with every plugin, as `skein-agents up` runs it. */
import { agentsPlugin } from '../../packages/agents/plugin.ts'
import { defaultPlugins } from '../../packages/cli/daemon/plugins.ts'
import { allRoutes } from '../../src/service/http/routes/all-routes.ts'
import type { Route } from '../../src/service/http/route.ts'
import type { Operation } from '../../src/service/operation.ts'
import { loadRegistry } from '../../src/service/operations/all-operations.ts'
import { features } from '../../src/open/features.ts'

const registry = await loadRegistry([...features(), ...defaultPlugins(), agentsPlugin])
export const operations: readonly Operation[] = registry.operations
export const routes: readonly Route[] = allRoutes(registry)
export const subscriptionNames: readonly string[] = Array.from(registry.subscriptions.keys(), String)
