/**
 * Interprets the hook calls of coding clients. It does not try to guess which files a shell command writes, because a
 * wrong guess would be worse than no information.
 */
import { resolve } from 'node:path'

/** The fields of a hook call, as `skein init` names them. Clients may omit a field or send an empty string. */
export interface HookCall {
  readonly event?: string
  readonly cwd?: string
  readonly tool?: string
  readonly command?: string
  readonly path?: string
  readonly notebook?: string
  readonly prompt?: string
  readonly said?: string
}

/** Returns the files that a call is about to write: the path of an editing tool, or the paths in a patch. */
export function writtenFiles({ tool = '', command = '', path, notebook }: HookCall, cwd: string): readonly string[] {
  const paths = [path, notebook].filter((file) => file !== undefined && file !== '') as readonly string[]
  if (tool !== 'apply_patch') return isShell(tool) ? [] : paths.map((file) => resolve(cwd, file))
  const lines = command.matchAll(/^\*\*\* (?:(?:Add|Update|Delete) File|Move to): (.+)$/gm)
  return [...lines].map(([, file = '']) => resolve(cwd, file.trim()))
}

/**
 * Reports whether a hook call is about to commit or push. That is the last moment at which duplicate work on an issue
 * can be stopped without harm.
 */
export function publishingStep({ tool = '', command = '' }: HookCall): 'commit' | 'push' | undefined {
  if (!isShell(tool)) return undefined
  if (/\bgit\b.*\bpush\b|\bgh\s+pr\s+create\b/.test(command)) return 'push'
  return /\bgit\b.*\bcommit\b/.test(command) ? 'commit' : undefined
}

function isShell(tool: string): boolean {
  return /^(?:bash|shell|run_shell_command)$/i.test(tool)
}

/** Returns the issue that a prompt mentions as `#311`, `issue 311` or a URL, provided that it mentions exactly one. */
export function issueInPrompt(prompt: string): string | undefined {
  const matches = prompt.matchAll(/(?:^|[\s(])#([1-9]\d{0,8})\b|\bissues?[ /#]+([1-9]\d{0,8})\b/gi)
  const [issue, ...others] = new Set([...matches].map(([, short, long]) => short ?? long))
  return others.length === 0 ? issue : undefined
}
