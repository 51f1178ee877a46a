/**
 * A plugin holds everything that belongs to one feature, in a folder of `packages`. This interface describes what it
 * adds to a node. `src/products.ts` lists the plugins, and no other file in `src` refers to one. Plugins load lazily:
 * an embedded node needs only their hooks, and a server also their operations.
 */
import type { NodeHooksFactory } from '../node/part.ts'
import type { Tool } from './mcp/tool.ts'
import type { OperationTypes } from './operation.ts'

export interface Plugin {
  /** The name of its folder and of its tool set. */
  readonly name: string
  /** The operations that it adds. One registry serves HTTP, the stream and MCP. */
  readonly operations: () => Promise<readonly OperationTypes<unknown, unknown, unknown>[]>
  /** Its MCP tools. */
  readonly tools?: ToolSet
  /** Hooks that are instantiated for each node and notified of every change. */
  readonly part?: {
    /** The options of `openNode` that it consumes. */
    readonly options: readonly string[]
    make(options: object): Promise<NodeHooksFactory>
  }
}

export interface ToolSet {
  readonly list: () => Promise<readonly Tool[]>
  /** Usage instructions, shown only to agents that have the set. */
  readonly use?: string
  /** The space in which its tools work. Defaults to the space that all agents share. */
  readonly space?: string
}
