/**
 * Edits the configuration files through which coding agents find Skein in a repository. `skein init` adds and removes
 * the entries. The rest of each file is preserved byte for byte.
 */
import { findNodeAtLocation, getNodeValue, parseTree, type Node, type ParseError } from 'jsonc-parser'
import { asFields, asList } from '@skein/core/common'
import { costSettingsPath, costUrl } from './cost-metrics.ts'
import { projectAdvice } from './prompts.ts'

const server = 'skein'
const command = { command: 'skein', args: ['mcp', '--repository'] }

/**
 * Maps the fields of `HookCall` to their paths in a client's hook input. A client skips a hook that refers to a missing
 * field.
 */
const commonFields = { event: 'hook_event_name', cwd: 'cwd' }
const toolFields = { tool: 'tool_name', command: 'tool_input.command' }
/**
 * The additional hook fields for Claude Code: paths only, never file contents. Codex does not need them, because it
 * edits files only through commands and patches.
 */
const claudeFields = { path: 'tool_input.file_path', notebook: 'tool_input.notebook_path' }

const hooks = {
  // This hook has a longer timeout, because the first prompt may have to wait for a node to start.
  UserPromptSubmit: { timeout: 10, fields: { ...commonFields, prompt: 'prompt' } },
  PreToolUse: {
    matcher: 'Write|Edit|MultiEdit|NotebookEdit|Bash|apply_patch',
    timeout: 2,
    fields: { ...commonFields, ...toolFields },
  },
  Stop: { timeout: 2, fields: { ...commonFields, said: 'last_assistant_message' } },
} as const

function hookOf(timeout: number, fields: Readonly<Record<string, string>>): object {
  const input = Object.fromEntries(Object.entries(fields).map(([name, path]) => [name, `\${${path}}`]))
  return { type: 'mcp_tool', server, tool: 'hook', timeout, input }
}

/** A property of a JSON file, or an element of the array at that property. */
interface JsonEntry {
  readonly at: readonly string[]
  readonly isInList: boolean
  readonly value: unknown
  readonly isOurs: (value: unknown) => boolean
}

const isOurHook = (group: unknown): boolean => {
  const own = asList(asFields(group)['hooks'])
  return own.length > 0 && own.every((hook) => asFields(hook)['server'] === server)
}

/**
 * Reports whether an MCP server entry was written by `skein init`, which always passes the argument `--repository`. The
 * entry's name is not enough, because the user may have configured a node's general MCP tools under the same name.
 */
const isOurServer = (value: unknown): boolean => JSON.stringify(value).includes('"--repository"')

const claudeCodeEntries: readonly JsonEntry[] = [
  ...Object.entries(hooks).map(([event, row]): JsonEntry => {
    const matcher = 'matcher' in row ? { matcher: row.matcher } : {}
    const fields = 'matcher' in row ? { ...row.fields, ...claudeFields } : row.fields
    return {
      at: ['hooks', event],
      isInList: true,
      value: { ...matcher, hooks: [hookOf(row.timeout, fields)] },
      isOurs: isOurHook,
    }
  }),
  { at: ['enabledMcpjsonServers'], isInList: true, value: server, isOurs: (name) => name === server },
  {
    at: ['permissions', 'allow'],
    isInList: true,
    value: `mcp__${server}`,
    isOurs: (name) => name === `mcp__${server}`,
  },
]

function toml(value: unknown): string {
  if (typeof value !== 'object') return JSON.stringify(value)
  if (Array.isArray(value)) return `[${value.map(toml).join(', ')}]`
  const fields = Object.entries(value as object).map(([name, field]) => `${name} = ${toml(field)}`)
  return `{ ${fields.join(', ')} }`
}

/**
 * Matches TOML that defines `mcp_servers` or hooks as inline tables or arrays. TOML does not allow extending such a
 * definition later in the file. If Skein appended its block, the file would be invalid and Codex would not start.
 */
const inlineToml = /^\s*(?:mcp_servers\s*=|hooks\s*=|(?:hooks\s*\.\s*)?(?:UserPromptSubmit|PreToolUse|Stop)\s*=)/m

const tomlLines = (value: object): string[] => Object.entries(value).map(([name, field]) => `${name} = ${toml(field)}`)

/**
 * The environment variables that Codex must pass to Skein's MCP server. By default, Codex forwards only a few
 * variables.
 */
const forwardedEnv = ['SKEIN_NODE', 'SKEIN_TOKEN', 'SKEIN_SPACE', 'SKEIN_DIR', 'SKEIN_AGENT']

const codexConfig = [
  `[mcp_servers.${server}]`,
  ...tomlLines({ ...command, env_vars: forwardedEnv, default_tools_approval_mode: 'approve' }),
  ...Object.entries(hooks).flatMap(([event, row]) => [
    `[[hooks.${event}]]`,
    ...('matcher' in row ? tomlLines({ matcher: row.matcher }) : []),
    `[[hooks.${event}.hooks]]`,
    ...tomlLines(hookOf(row.timeout, row.fields)),
  ]),
].join('\n')

/** Appends a value to an object or array, matching the formatting of its existing members. */
function insertValue(text: string, within: Node, value: unknown, name?: string): string {
  const { children = [], offset } = within
  const [first, last] = [children[0], children.at(-1)]
  const [, lineEnd = '', indent = ''] = /(\r?\n)([ \t]*)$/.exec(text.slice(offset, first?.offset ?? 0)) ?? []
  const lines = lineEnd === '' ? JSON.stringify(value) : JSON.stringify(value, null, indent.length > 4 ? '  ' : indent)
  const between = last === undefined ? '' : lineEnd === '' ? ', ' : `,${lineEnd}${indent}`
  const added = `${name === undefined ? '' : `${JSON.stringify(name)}: `}${lines.replaceAll('\n', lineEnd + indent)}`
  const at = last === undefined ? offset + 1 : last.offset + last.length
  return text.slice(0, at) + between + added + text.slice(at)
}

/** Removes a value, and any enclosing objects and arrays that become empty. */
function removeValue(text: string, node: Node): string {
  const own = node.parent?.type === 'property' ? node.parent : node
  const siblings = own.parent?.children ?? []
  const index = siblings.indexOf(own)
  const [before, after] = [siblings[index - 1], siblings[index + 1]]
  const end = own.offset + own.length
  if (before !== undefined) return text.slice(0, before.offset + before.length) + text.slice(end)
  if (after !== undefined) return text.slice(0, own.offset) + text.slice(after.offset)
  if (own.parent?.parent !== undefined) return removeValue(text, own.parent)
  return text.slice(0, own.offset) + text.slice(end)
}

function rootOf(text: string): Node {
  const errors: ParseError[] = []
  const root = parseTree(text, errors, { allowTrailingComma: true })
  if (root?.type !== 'object' || errors.length > 0) throw new Error('it is not valid JSON')
  return root
}

function withEntry(text: string, { at, isInList, value, isOurs }: JsonEntry, isRemoved: boolean): string {
  const root = rootOf(text)
  const target = findNodeAtLocation(root, [...at])
  const own = isInList ? target?.children?.find((child) => isOurs(getNodeValue(child))) : target
  if (own === undefined) {
    if (isRemoved) return text
    if (target !== undefined) return insertValue(text, target, value)
    // Find the longest existing prefix of the path.
    let depth = at.length - 1
    while (depth > 0 && findNodeAtLocation(root, at.slice(0, depth)) === undefined) depth--
    const within = findNodeAtLocation(root, at.slice(0, depth)) ?? root
    const nested = at
      .slice(depth + 1)
      .reduceRight<unknown>((inner, name) => ({ [name]: inner }), isInList ? [value] : value)
    return insertValue(text, within, nested, at[depth])
  }
  const present: unknown = getNodeValue(own)
  if (!isOurs(present)) {
    if (isRemoved) return text
    throw new Error(`it already defines ${at.join('.')}`)
  }
  if (isRemoved) return removeValue(text, own)
  if (JSON.stringify(present) === JSON.stringify(value)) return text
  return text.slice(0, own.offset) + JSON.stringify(value) + text.slice(own.offset + own.length)
}

/**
 * Adds, replaces or removes the block between the comments `skein: begin` and `skein: end` in a text file. Accepts both
 * LF and CRLF, because git or an editor may have changed the line endings.
 */
function withBlock(before: string = '', [open, close]: readonly [string, string], block: string | undefined): string {
  const [begin, end] = [`${open}skein: begin${close}`, `${open}skein: end${close}`]
  const lineEnd = before.includes('\r\n') ? '\r\n' : '\n'
  const markedBlock = block === undefined ? '' : `${begin}\n${block}\n${end}\n`.replaceAll('\n', lineEnd)
  const match = new RegExp(`(\r?\n|^)${begin}\r?\n[^]*?${end}(?:\r?\n|$)`).exec(before)
  if (match === null) return block === undefined ? before : `${before}${before === '' ? '' : lineEnd}${markedBlock}`
  const [all, gap = ''] = match
  const after = before.slice(match.index + all.length)
  return before.slice(0, match.index) + (block === undefined ? '' : gap + markedBlock) + after
}

export interface ClientFile {
  readonly path: string
  /**
   * Returns the content with Skein's entries added or removed, or undefined if the file should not exist. Throws if the
   * file cannot be edited.
   */
  readonly change: (before: string | undefined, isRemoved: boolean) => string | undefined
  /** The text to add manually if the file cannot be edited. */
  readonly manualText: string
}

function jsonFile(path: string, entries: readonly JsonEntry[]): ClientFile {
  const all = entries.reduce((text, entry) => withEntry(text, entry, false), '{}')
  const manualText = `${JSON.stringify(JSON.parse(all), null, 2)}\n`
  return {
    path,
    manualText,
    change(before, isRemoved) {
      if (before === undefined) return isRemoved ? undefined : manualText
      const order = isRemoved ? entries.toReversed() : entries
      const after = order.reduce((text, entry) => withEntry(text, entry, isRemoved), before)
      const isEmpty = after !== before && rootOf(after).children?.length === 0
      return isEmpty ? undefined : after
    },
  }
}

function textFile(path: string, marks: readonly [string, string], block: string): ClientFile {
  return {
    path,
    manualText: block,
    change(before, isRemoved) {
      const rest = withBlock(before, marks, undefined)
      const [heading = ''] = block.split('\n')
      if (!isRemoved && heading.startsWith('[') && rest.includes(heading))
        throw new Error(`it already defines ${heading}`)
      if (!isRemoved && path.endsWith('.toml') && inlineToml.test(rest)) throw new Error('it uses inline tables')
      return isRemoved ? rest || undefined : withBlock(before, marks, block)
    },
  }
}

const markdown = ['<!-- ', ' -->'] as const
/**
 * Wraps a `ClientFile` so that the file is edited only if it already exists. If the file is missing, its client is
 * either not in use or does not need the file.
 */
function ifPresent(file: ClientFile, isNeeded: (text: string) => boolean = () => true): ClientFile {
  const { change } = file
  return {
    ...file,
    change: (before, isRemoved) =>
      before !== undefined && (isRemoved || isNeeded(before)) ? change(before, isRemoved) : before,
  }
}

const serverOf = (path: string, at: readonly string[], value: object): ClientFile =>
  jsonFile(path, [{ at: [...at, server], isInList: false, value, isOurs: isOurServer }])

export const clientFiles: readonly ClientFile[] = [
  serverOf('.mcp.json', ['mcpServers'], command),
  jsonFile('.claude/settings.json', claudeCodeEntries),
  textFile('.codex/config.toml', ['# ', ''], codexConfig),
  textFile('AGENTS.md', markdown, projectAdvice),
  // Claude Code reads CLAUDE.md in place of AGENTS.md, so add the advice there too, unless the file refers to
  // AGENTS.md.
  ifPresent(textFile('CLAUDE.md', markdown, projectAdvice), (text) => !text.includes('AGENTS.md')),
  // Gemini CLI and OpenCode start a process for each hook call, which is too slow, so they get the MCP tools but no
  // hooks.
  ifPresent(serverOf('.gemini/settings.json', ['mcpServers'], command)),
  ifPresent(serverOf('opencode.json', ['mcp'], { type: 'local', command: [command.command, ...command.args] })),
]

/**
 * Makes Claude Code send its costs to the nodes on this host. The file belongs in the home directory, because Claude
 * Code ignores these settings in a repository.
 */
export const costFile: ClientFile = jsonFile(
  costSettingsPath,
  Object.entries({
    CLAUDE_CODE_ENABLE_TELEMETRY: '1',
    OTEL_METRICS_EXPORTER: 'otlp',
    OTEL_EXPORTER_OTLP_METRICS_PROTOCOL: 'http/json',
    OTEL_EXPORTER_OTLP_METRICS_ENDPOINT: costUrl,
    // Set explicitly, to override any compression that the user has configured for other OTLP receivers.
    OTEL_EXPORTER_OTLP_METRICS_COMPRESSION: 'none',
    OTEL_METRIC_EXPORT_INTERVAL: '10000',
  }).map(([name, value]) => ({ at: ['env', name], isInList: false, value, isOurs: (current) => current === value })),
)
