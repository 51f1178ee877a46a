/** Validates the configured targets, resolvers, detectors and actions for conflicts, and converts them to endpoints. */
import { isAbsolute } from 'node:path'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { checkOptions } from '../../base/check-options.ts'
import type { Value } from '../../base/encoding/value.ts'
import { isPrivateUrl } from '../../egress/ssrf-guard.ts'
import { defaultCallLimits, type CallLimits } from '../../egress/retrying-caller.ts'
import type {
  ActionBody,
  ChatEndpoint,
  DetectorResponse,
  DetectorBody,
  Endpoints,
  NotificationBody,
  PluginDetector,
  PluginEndpoint,
  ResolverResponse,
  ResolverBody,
  NotificationTarget,
} from './endpoints.ts'
import type { ChatModelOptions } from './chat-model.ts'
import type { Endpoint } from '../../egress/call-endpoint.ts'

export interface WebhookOptions {
  readonly url: string
  /**
   * Signs each request with the header `skein-signature: t=…,v1=…`. `v1` is the HMAC-SHA256 of the time, a dot and
   * the body.
   */
  readonly secret?: string
  /** Allows URLs on this host and in private networks. */
  readonly allowPrivate?: boolean
}

/**
 * An absolute path, followed by arguments. The command reads JSON from standard input and writes its response to
 * standard output.
 */
export interface CommandOptions {
  readonly command: readonly string[]
}

type Callee<Body, Result> =
  | ((body: Body, signal: AbortSignal) => Result | Promise<Result>)
  | WebhookOptions
  | CommandOptions

export type TargetOptions = { readonly name?: string } & (
  | { readonly notify: (notification: NotificationBody, signal: AbortSignal) => void | Promise<void> }
  | WebhookOptions
  | CommandOptions
)

export interface ConflictEndpointOptions {
  /**
   * Where to send notifications. The first target is notified of a new conflict. The later targets are notified in
   * sequence while the conflict is overdue.
   */
  readonly targets?: readonly TargetOptions[]
  /** Resolvers by the names that policies use. */
  readonly resolvers?: Readonly<Record<string, Callee<ResolverBody, ResolverResponse | undefined> | ChatModelOptions>>
  /** Detectors by the names that `meaning` rules use. The first one also compares facts, such as memories. */
  readonly detectors?: Readonly<Record<string, Callee<DetectorBody, DetectorResponse> | ChatModelOptions>>
  /** Actions by the names that decisions use. Their responses are stored as receipts. */
  readonly actions?: Readonly<Record<string, Callee<ActionBody, Value | undefined>>>
  /** The URL of the console, which notifications link to. */
  readonly consoleUrl?: string
  /** Timeouts, retries, and the circuit breaker. */
  readonly limits?: Partial<CallLimits>
}

function invalidConflictOption(message: string): SkeinError {
  return new SkeinError('invalid_argument', `conflicts: ${message}`)
}

export function endpointsOf(
  options: ConflictEndpointOptions,
  pluginDetectors: readonly (readonly [name: string, detect: PluginDetector])[] = [],
): Endpoints {
  const {
    targets = [],
    resolvers = {},
    detectors = {},
    actions = {},
    limits: callLimits = {},
    consoleUrl,
  } = checkOptions(options, ['targets', 'resolvers', 'detectors', 'actions', 'limits', 'consoleUrl'])
  if (consoleUrl !== undefined && !URL.canParse(consoleUrl)) throw invalidConflictOption('consoleUrl must be a URL')
  if (!Array.isArray(targets)) throw invalidConflictOption('targets must be an array')
  for (const [name, value] of Object.entries(
    checkOptions(callLimits, Object.keys(defaultCallLimits) as (keyof CallLimits)[]),
  )) {
    if (!Number.isSafeInteger(value) || (value as number) < 1)
      throw invalidConflictOption(`limits.${name} must be a positive integer`)
  }
  for (const name of Object.keys(detectors)) {
    if (name !== '' && name.length <= limits.detectorNameLength) continue
    throw invalidConflictOption(`the name of detector "${name}" must have 1 to ${limits.detectorNameLength} characters`)
  }
  const parseAll = <Parsed>(
    callees: object,
    label: string,
    parse: (callee: unknown, label: string) => Parsed,
  ): Map<string, Parsed> =>
    new Map(Object.entries(callees).map(([name, callee]) => [name, parse(callee, `${label} ${name}`)]))
  const resolverEndpoints = parseAll(resolvers, 'resolver', modelOrEndpointOf)
  const detectorEndpoints = parseAll(detectors, 'detector', modelOrEndpointOf)
  checkSharedLimits([...resolverEndpoints.values(), ...detectorEndpoints.values()])
  const allDetectors = new Map<string, Endpoint | ChatEndpoint | PluginEndpoint>(detectorEndpoints)
  for (const [name, detect] of pluginDetectors) {
    if (allDetectors.has(name)) throw invalidConflictOption(`a plugin has the detector "${name}": rename the other one`)
    allDetectors.set(name, { kind: 'plugin', detect })
  }
  return {
    targets: (targets as readonly TargetOptions[]).map(targetOf),
    resolvers: resolverEndpoints,
    detectors: allDetectors,
    actions: parseAll(actions, 'action', endpointOf),
    limits: callLimits,
    ...(consoleUrl !== undefined && { consoleUrl }),
  }
}

function targetOf(options: TargetOptions, at: number): NotificationTarget {
  if (typeof options !== 'object' || options === null) throw invalidConflictOption('a target must be an object')
  const { name = `target-${at}`, ...rest } = options
  if (typeof name !== 'string' || name === '')
    throw invalidConflictOption('the name of a target must be a non-empty string')
  if (!('notify' in rest)) return { name, endpoint: endpointOf(rest, name) }
  checkOptions(rest, ['notify'])
  return { name, endpoint: endpointOf(rest.notify, name) }
}

/**
 * Parses a chat model or an ordinary endpoint. Errors quote neither the key nor the URL, which may also contain a
 * secret.
 */
function modelOrEndpointOf(input: unknown, label: string): Endpoint | ChatEndpoint {
  if (typeof input !== 'object' || input === null || !('model' in input)) return endpointOf(input, label)
  const options = checkOptions(input as ChatModelOptions, ['url', 'model', 'key', 'tokensPerDay'])
  const { url, model, key, tokensPerDay } = options
  if (typeof url !== 'string' || !URL.canParse(url) || !/^https?:$/.test(new URL(url).protocol)) {
    throw invalidConflictOption(`${label}: url must be an http or https URL`)
  }
  if (typeof model !== 'string' || model === '' || model.length > limits.ruleNameLength) {
    throw invalidConflictOption(`${label}: model must be a name of 1 to ${limits.ruleNameLength} characters`)
  }
  if (key !== undefined && (typeof key !== 'string' || !/^[!-~]+$/.test(key))) {
    throw invalidConflictOption(`${label}: key must consist of printable ASCII characters without spaces`)
  }
  if (!Number.isSafeInteger(tokensPerDay) || tokensPerDay < 1) {
    throw invalidConflictOption(`${label}: tokensPerDay must be a positive integer, not ${tokensPerDay}`)
  }
  return { kind: 'chat', ...options }
}

/**
 * Checks that all detectors and resolvers that use the same model declare the same `tokensPerDay`, because they spend
 * from one budget.
 */
function checkSharedLimits(endpoints: readonly (Endpoint | ChatEndpoint)[]): void {
  const chats = endpoints.filter((endpoint) => endpoint.kind === 'chat')
  for (const { model, tokensPerDay } of chats) {
    const other = chats.find((chat) => chat.model === model && chat.tokensPerDay !== tokensPerDay)
    if (other === undefined) continue
    throw invalidConflictOption(
      `model ${model} must have the same tokensPerDay everywhere, not ${tokensPerDay} and ${other.tokensPerDay}`,
    )
  }
}

function endpointOf(input: unknown, label: string): Endpoint {
  if (typeof input === 'function') return { kind: 'function', call: input as (body: never) => unknown }
  if (typeof input !== 'object' || input === null)
    throw invalidConflictOption(`${label} must be a function, or have a url or a command`)
  if ('command' in input) {
    const { command } = checkOptions(input as CommandOptions, ['command'])
    const isValid = Array.isArray(command) && command.length > 0 && command.every((word) => typeof word === 'string')
    if (!isValid || !isAbsolute(command[0] as string)) {
      throw invalidConflictOption(`${label}: command must be an array of strings that starts with an absolute path`)
    }
    return { kind: 'command', command: command as readonly string[] }
  }
  const { url, secret, allowPrivate = false } = checkOptions(input as WebhookOptions, ['url', 'secret', 'allowPrivate'])
  if (typeof url !== 'string' || !URL.canParse(url) || !/^https?:$/.test(new URL(url).protocol)) {
    throw invalidConflictOption(`${label}: url must be an http or https URL`)
  }
  if (secret !== undefined && (typeof secret !== 'string' || secret.length < 16)) {
    throw invalidConflictOption(`${label}: secret must be a string of at least 16 characters`)
  }
  if (typeof allowPrivate !== 'boolean') throw invalidConflictOption(`${label}: allowPrivate must be a boolean`)
  if (!allowPrivate && isPrivateUrl(url)) {
    throw invalidConflictOption(
      `${label}: ${new URL(url).host} is a loopback or private address; set allowPrivate to allow it`,
    )
  }
  return { kind: 'webhook', url, secret, allowPrivate }
}
