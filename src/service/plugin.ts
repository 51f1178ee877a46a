/**
 * What a plugin adds to the server of a node. Each part is loaded on demand, so an embedded node loads none of them.
 * packages/cli/daemon/plugins.ts lists the plugins of `skein up`.
 */
import type { NodePlugin } from '../node/plugin.ts'
import type { Tool } from './mcp/tool.ts'
import type { OperationTypes } from './operation.ts'
import type { Caller } from './auth/authorize.ts'
import type { NodeProblem } from './node-health.ts'
import type { Service } from './service.ts'

export interface Plugin extends NodePlugin {
  /**
   * Loads the plugin's operations, which are served over HTTP, the stream and MCP. To give callers the types of these
   * operations, extend `PluginOperations` in operation-types.ts.
   */
  readonly operations?: () => Promise<readonly OperationTypes<unknown, unknown, unknown>[]>
  /** The plugin's MCP tools. Clients select this tool set by the name of the plugin. */
  readonly tools?: ToolSet
  /** Loads the plugin's contribution to the health report. */
  readonly loadHealthChecks?: () => Promise<HealthChecks>
  /** Loads the files of a web console, by name. The server serves them without a token, `index.html` at `/`. */
  readonly loadConsole?: () => Promise<ReadonlyMap<string, string>>
}

export interface ToolSet {
  readonly list: () => Promise<readonly Tool[]>
  /** Usage instructions, shown only to agents that have the set. */
  readonly use?: string
  /** The space in which the tools of this set work. Defaults to the space that all agents share. */
  readonly space?: string
}

export interface HealthChecks {
  /** Returns the problems in a space that the caller may see. */
  problems?(service: Service, caller: Caller, space: string): readonly PluginProblem[]
  /**
   * For each screen of the console, a list of key prefixes. The console offers a screen only once an entry with one of
   * that screen's prefixes exists.
   */
  readonly screens?: Readonly<Record<string, readonly string[]>>
}

export interface PluginProblem extends Omit<NodeProblem, 'kind'> {
  readonly kind: 'maintenance'
  readonly space: string
  /** The number of affected items. */
  readonly count: number
  /** The path of the console page with the details. */
  readonly page: readonly string[]
}
