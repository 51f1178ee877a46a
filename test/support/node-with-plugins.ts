import { agentsPlugin } from '../../packages/agents/plugin.ts'
import { defaultPlugins, type DefaultPluginOptions } from '../../packages/cli/daemon/plugins.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import { openNode, type OpenOptions } from '../../src/node/open/open.ts'

/** Opens a node in this process with the plugins of `skein up`, and with managed agents. */
export function openNodeWithPlugins(options: OpenOptions & DefaultPluginOptions): Promise<SkeinNode> {
  const { embeddings: _embeddings, hasConsole: _hasConsole, ...nodeOptions } = options
  return openNode({ plugins: [...defaultPlugins(options), agentsPlugin], ...nodeOptions })
}
