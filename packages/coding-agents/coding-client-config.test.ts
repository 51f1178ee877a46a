/** Other entries are preserved, and `init --remove` restores the original bytes. */
import { expect, test } from 'vitest'
import { parseTree, type ParseError } from 'jsonc-parser'
import { clientFiles } from './coding-client-config.ts'

const changeOf = (path: string) => {
  const found = clientFiles.find((file) => file.path === path)
  if (found === undefined) throw new Error(path)
  return found.change
}

const hook = '{"matcher": "Bash", "hooks": [{"type": "command", "command": "./check.sh"}]}'

const settings: readonly (string | undefined)[] = [
  undefined,
  '{"model": "opus"}',
  '{"model": "opus"}\n',
  '{\n    "model": "opus"\n}\n',
  '{\n\t"model": "opus"\n}\n',
  '{\r\n  "model": "opus"\r\n}\r\n',
  '{\n  // mine\n  "model": "opus"\n}\n',
  '{\n  "permissions": { "allow": ["Bash(ls)"], "deny": [] }\n}\n',
  '{\n  "permissions": {\n    "allow": ["Bash(ls)",\n      "Read"]\n  }\n}\n',
  '{\n  "permissions": {\n    "deny": ["Read(.env)"]\n  },\n  "model": "opus"\n}\n',
  `{\n  "hooks": {\n    "PreToolUse": [${hook}]\n  }\n}\n`,
  `{\n  "hooks": {\n    "PostToolUse": [\n      ${hook}\n    ],\n    "Stop": [${hook}, ${hook}]\n  }\n}\n`,
  '{"enabledMcpjsonServers": ["other"], "x": {"y": [1, 2, {"z": null}]}}\n',
  '{\n  "env": { "A": "1" },\n\n\n  "model": "opus"\n}\n',
]

const servers: readonly (string | undefined)[] = [
  undefined,
  '{"mcpServers": {"other": {"command": "x"}}}',
  '{\n  "mcpServers": {\n    "other": { "command": "x", "args": [] }\n  }\n}\n',
  '{\n    "inputs": []\n}\n',
]

const texts: readonly (string | undefined)[] = [undefined, 'Read this.\n', 'no line end', '# Rules\n\n- one\n\n', '\n']

test.each([
  ...settings.map((before) => ['.claude/settings.json', before] as const),
  ...servers.map((before) => ['.mcp.json', before] as const),
  ...texts.flatMap((before) => ['AGENTS.md', '.codex/config.toml'].map((path) => [path, before] as const)),
])('%s with %j', (path, before) => {
  const change = changeOf(path)
  const added = change(before, false)
  expect(added).toContain('skein')
  expect(change(added, false)).toBe(added)
  expect(change(added, true)).toBe(before)
  const errors: ParseError[] = []
  if (path.endsWith('.json')) parseTree(added ?? '', errors)
  expect(errors).toEqual([])
  // A user appends text later.
  if (path === 'AGENTS.md') expect(change(`${added}More.\n`, true)).toBe(`${before ?? ''}More.\n`)
  // Git converts line endings on Windows.
  const windows = (text: string | undefined): string | undefined => text?.replaceAll(/\r?\n/g, '\r\n')
  expect(change(windows(added), false)).toBe(windows(added))
  expect(change(windows(added), true)).toBe(windows(before))
})

test('a file that cannot be edited is rejected with the reason', () => {
  expect(() => changeOf('.mcp.json')('{"mcpServers": ', false)).toThrow('not valid JSON')
  const other = '{"mcpServers": {"skein": {"command": "skein", "args": ["mcp", "--tools", "memory"]}}}'
  expect(() => changeOf('.mcp.json')(other, false)).toThrow('it already defines mcpServers.skein')
  expect(changeOf('.mcp.json')(other, true)).toBe(other)
  expect(() => changeOf('.codex/config.toml')('[mcp_servers.skein]\n', false)).toThrow(
    'it already defines [mcp_servers.skein]',
  )
  for (const inline of ['mcp_servers = { a = { command = "x" } }', '[hooks]\nStop = []', 'hooks.Stop = []']) {
    expect(() => changeOf('.codex/config.toml')(inline, false)).toThrow('it uses inline tables')
  }
})

test('CLAUDE.md is edited only where Claude Code reads it instead of AGENTS.md', () => {
  const change = changeOf('CLAUDE.md')
  expect(change(undefined, false)).toBeUndefined()
  expect(change('@AGENTS.md\n', false)).toBe('@AGENTS.md\n')
  expect(change(change('Rules\n', false), true)).toBe('Rules\n')
  expect(change(`${change('Rules\n', false)}See AGENTS.md\n`, true)).toBe('Rules\nSee AGENTS.md\n')
  expect(changeOf('opencode.json')(undefined, false)).toBeUndefined()
  expect(changeOf('opencode.json')('{"mcp": {}}', false)).toContain('"skein": {"type":"local"')
})
