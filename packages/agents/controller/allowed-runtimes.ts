/**
 * Restricts a host to the runtimes that its own configuration lists under `agents.allow`. Manifests and desired state
 * are replicated, so every member of the fleet can write them; the configuration file is not. See
 * docs/internals/decisions/security.md#managed-agents.
 */
import { asFields, isObject, type Fields, type Value } from '@skein/core/base'
import type { ResourceAdapter } from '@skein/worker'
import { RejectedError } from '@skein/worker/effect'
import { isAgentId } from '../manifest.ts'
import type { AgentsSettings, AllowedRuntime } from './settings.ts'

/** Returns why this host refuses to start an agent with these runtime fields, or undefined if it may. */
export type RuntimeCheck = (agent: string, fields: Fields) => string | undefined

interface RuntimeCheckOptions {
  readonly allow: AgentsSettings['allow']
  readonly host: string
  /** Whether the runtime is a plain process, which ignores `image` and `volume`. */
  readonly isProcess: boolean
  /** Reports whether the controller itself adds this variable to the desired state. */
  readonly isOwnVariable: (name: string, value: Value) => boolean
}

export function createRuntimeCheck({ allow = [], host, isProcess, isOwnVariable }: RuntimeCheckOptions): RuntimeCheck {
  const programFields = isProcess ? (['command'] as const) : (['image', 'command', 'volume'] as const)
  return (agent, fields) => {
    // Adapters use the id in the paths of scripts, logs and mounts.
    if (!isAgentId(agent)) return `${JSON.stringify(agent)} is not a valid agent id`
    if (allow === 'any') return undefined
    const program = programFields.flatMap((name) =>
      (fields[name] ?? null) === null ? [] : [[name, fields[name]] as const],
    )
    const env = Object.entries(asFields(fields['env'])).filter(([name, value]) => !isOwnVariable(name, value))
    // Without a command, a process manager starts a unit that was configured on this host.
    if (program.length + env.length === 0) return undefined
    const isAllowedBy = (rule: AllowedRuntime): boolean =>
      programFields.every((name) => matchesField(rule[name], fields[name] ?? undefined, agent)) &&
      env.every(([name, value]) => matchesVariable(asFields(rule.env)[name], value, agent))
    if (allow.some(isAllowedBy)) return undefined
    const refused = { ...Object.fromEntries(program), ...(env.length > 0 && { env: Object.fromEntries(env) }) }
    return `host ${host} does not allow the runtime ${JSON.stringify(refused)}`
  }
}

function matchesField(pattern: string | readonly string[] | undefined, value: unknown, agent: string): boolean {
  if (pattern === undefined) return value === undefined
  if (typeof pattern === 'string') return matches(pattern, value, agent)
  const words: readonly unknown[] = Array.isArray(value) ? value : []
  // Only a pattern that is itself an option matches one, so that a name cannot turn into `--eval`.
  const matchesWord = (word: string, at: number): boolean =>
    matches(word, words[at], agent) && word.startsWith('-') === String(words[at]).startsWith('-')
  return words.length === pattern.length && pattern.every(matchesWord)
}

/** A secret matches only the pattern of a secret, so `'*'` hands out none. */
function matchesVariable(pattern: Value | undefined, value: Value, agent: string): boolean {
  if (isObject(pattern)) return matches(pattern['secret'], asFields(value)['secret'], agent)
  const text = (plain: unknown): unknown =>
    typeof plain === 'number' || typeof plain === 'boolean' ? `${plain}` : plain
  return matches(text(pattern), text(value), agent)
}

/**
 * Matches a value against a pattern, in which `{agent}` is the agent's id. `*` alone matches any string. Within other
 * text it matches only characters that cannot leave a directory, name another registry or end a shell word.
 */
function matches(pattern: unknown, value: unknown, agent: string): boolean {
  if (typeof pattern !== 'string' || typeof value !== 'string') return false
  // The shell that runs the launcher script drops NUL characters, so the program would get another value than this one.
  if (value.includes('\0')) return false
  if (pattern === '*') return true
  const [first = '', ...literals] = pattern.replaceAll('{agent}', agent).split('*')
  if (!value.startsWith(first)) return false
  // Scan instead of compiling a regular expression, whose backtracking a hostile value could make very slow.
  let from = first.length
  for (const [at, literal] of literals.entries()) {
    const to = at === literals.length - 1 ? value.length - literal.length : value.indexOf(literal, from)
    const wildcard = value.slice(from, to)
    if (to < from || !value.startsWith(literal, to) || /[^\w.@:+-]|\.\./.test(wildcard)) return false
    from = to + literal.length
  }
  return from === value.length
}

/**
 * Wraps a runtime adapter so that it starts only what `check` allows. The check has to be here as well as in the control
 * loop, because a member can write a runtime's desired state directly.
 */
export function withRuntimeCheck(adapter: ResourceAdapter, check: RuntimeCheck): ResourceAdapter {
  const requireAllowed = (agent: string | undefined, fields: Fields): void => {
    const refusal = check(agent ?? '', fields)
    if (refusal !== undefined) throw new RejectedError(refusal)
  }
  const [create, update] = [adapter.create?.bind(adapter), adapter.update?.bind(adapter)]
  const restart = adapter.restart?.bind(adapter)
  return {
    ...adapter,
    ...(create && {
      async create(agent, fields, attempt) {
        requireAllowed(agent, fields)
        return create(agent, fields, attempt)
      },
    }),
    ...(update && {
      async update(resource, fields, attempt) {
        requireAllowed(resource.desiredId, { ...resource.fields, ...fields })
        return update(resource, fields, attempt)
      },
    }),
    ...(restart && {
      async restart(resource, attempt) {
        requireAllowed(resource.desiredId, resource.fields)
        return restart(resource, attempt)
      },
    }),
  }
}
