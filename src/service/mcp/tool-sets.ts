/** The sets of MCP tools from which a client chooses: those of the core, and those of the plugins. */
import { SkeinError } from '../../base/errors.ts'
import type { Tool, ToolSet } from './tool.ts'
import type { McpExtension } from './extension.ts'
import { SessionClaims } from './session-claims.ts'

/** The part of a `Plugin` that MCP needs. */
interface McpSource {
  readonly name: string
  readonly tools?: Readonly<Record<string, ToolSet>>
  readonly loadMcp?: () => Promise<McpExtension>
}

/** All that one client is offered. */
export interface McpOffer {
  readonly sets: readonly LoadedToolSet[]
  readonly extensions: readonly McpExtension[]
}

interface LoadedToolSet extends Omit<ToolSet, 'list'> {
  readonly name: string
  readonly tools: readonly Tool[]
  /** The space that the client has selected as `SET:SPACE`. */
  readonly selectedSpace: string | undefined
}

const coreSets: Readonly<Record<string, ToolSet>> = {
  records: {
    list: async () => (await import('./record-tools.ts')).recordTools,
    use: 'Read a record before you change it. If a write is right only while other entries stay as you read them, such as a policy, pass their versions in dependsOn. Do not imitate a lock with a record: locks need the tool set "claims".',
  },
  claims: {
    list: async () => (await import('./claim-tools.ts')).claimTools,
    use: 'Claim all files of a change in one call before you edit them. Renew the claims during long work, and release them when you are done. To guard the record KEY, claim lock/KEY.',
  },
  counter: { list: async () => (await import('./counter-tools.ts')).counterTools },
  log: { list: async () => (await import('./log-tools.ts')).logTools },
}

/** Returns every available set, by name. Sets of the same name are joined. */
export function availableToolSets(plugins: readonly McpSource[]): ReadonlyMap<string, ToolSet> {
  const sets = new Map(Object.entries(coreSets))
  for (const [name, added] of plugins.flatMap(({ tools = {} }) => Object.entries(tools))) {
    const set = sets.get(name)
    sets.set(name, set ? { ...set, list: async () => [...(await set.list()), ...(await added.list())] } : added)
  }
  return sets
}

/** Loads the sets in a comma-separated list, each `SET` or `SET:SPACE`, and the extensions of all plugins. */
export async function loadMcpOffer(plugins: readonly McpSource[], names: string = 'records'): Promise<McpOffer> {
  const available = availableToolSets(plugins)
  const load = async (selection: string): Promise<LoadedToolSet> => {
    const [, name = selection, space] = /^(.*?):(.+)$/.exec(selection) ?? []
    const set = available.get(name)
    if (set === undefined) {
      const choices = [...available.keys()].join(', ')
      throw new SkeinError('invalid_argument', `unknown tool set ${name}: must be one of ${choices}`)
    }
    if (space !== undefined && set.space === undefined)
      throw new SkeinError('invalid_argument', `the tool set ${name} takes its space from SKEIN_SPACE or ?space=`)
    return { ...set, name, selectedSpace: space, tools: await set.list() }
  }
  const sets = await Promise.all([...new Set(names.split(','))].map(load))
  const extensions = await Promise.all(plugins.flatMap((plugin) => plugin.loadMcp?.() ?? []))
  return { sets, extensions: [{ openSession: (call) => new SessionClaims(call) }, ...extensions] }
}

/**
 * Returns the tools of each set, with their default space. A set with its own space keeps it, unless `sessionSpace` can
 * only be meant for that set. If that space holds data of the set, the tools fail rather than guess, because the user
 * may have meant to keep that data apart.
 */
export function placeTools(
  sets: McpOffer['sets'],
  sessionSpace: string | undefined,
): readonly { readonly tools: readonly Tool[]; readonly space: string | undefined }[] {
  const hasOtherUse = sets.some((set) => set.space === undefined)
  return sets.map(({ name, tools, space, selectedSpace, hasDataIn }) => {
    if (selectedSpace !== undefined) return { tools, space: selectedSpace }
    if (space === undefined || sessionSpace === undefined || sessionSpace === space || !hasOtherUse)
      return { tools, space: sessionSpace }
    const guard = (tool: Tool): Tool => ({
      ...tool,
      async run(context, input) {
        if ((await hasDataIn?.(sessionSpace, context.read.bind(context))) !== true) return tool.run(context, input)
        const choices = `${name}:${sessionSpace} to use it, or ${name}:${space} for the one that all clients share`
        const message = `the space ${sessionSpace} has its own ${name}: an operator must name the tool set as ${choices}`
        throw new SkeinError('invalid_argument', message)
      },
    })
    return { tools: tools.map(guard), space: undefined }
  })
}
