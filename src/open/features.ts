/**
 * The composition of a node: the features that every node has. To add one, give it a folder, import its
 * plugin here and add it to the list. The checks of the layers read the order of these imports.
 */
import type { NodeConfig } from '../node/config.ts'
import type { SkeinNode } from '../node/node.ts'
import type { Plugin } from '../service/plugin.ts'
import { coordinationPlugin } from '../coordination/plugin.ts'
import { queriesPlugin } from '../queries/plugin.ts'
import { documentsPlugin } from '../documents/plugin.ts'
import { budgetsPlugin } from '../budgets/plugin.ts'
import type { TaskRuntimeSettings } from '../tasks/driver/task-runtime.ts'
import { tasksPlugin } from '../tasks/plugin.ts'
import { revocationsPlugin } from '../revocations/plugin.ts'
import { conflictsPlugin, type ConflictSettings } from '../conflicts/plugin.ts'
import { undoPlugin } from '../undo/plugin.ts'

/** The settings of the core, and those of the features. */
export interface ComposedConfig extends NodeConfig, TaskRuntimeSettings, ConflictSettings {}

/** Hooks are called in this order, and a feature may use those before it. */
export function features(config: Partial<ComposedConfig> = {}): readonly Plugin[] {
  return [
    coordinationPlugin,
    queriesPlugin,
    documentsPlugin,
    budgetsPlugin,
    tasksPlugin(config),
    revocationsPlugin,
    conflictsPlugin(config),
    undoPlugin,
  ]
}

/** Opens a node on a store and transports that the caller has opened. Its plugins come after the features. */
export async function openComposed(config: ComposedConfig): Promise<SkeinNode> {
  // `skein mcp` reads the list of features for their tools, and must not load a node.
  const { SkeinNode } = await import('../node/node.ts')
  return SkeinNode.open({ ...config, plugins: [...features(config), ...(config.plugins ?? [])] })
}
