/** Validates the configured targets, resolvers, detectors and actions for conflicts, and converts them to endpoints. */
import { isAbsolute } from 'node:path'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { checkOptions } from '../../base/options.ts'
import type { Value } from '../../base/value.ts'
import { isPrivateUrl } from '../outgoing/address.ts'
import { usualCallBounds, type CallBounds } from '../outgoing/caller.ts'
import type {
  ActionBody,
  ChatEndpoint,
  DetectorAnswer,
  DetectorBody,
  Endpoints,
  NoticeBody,
  ResolverAnswer,
  ResolverBody,
  NoticeTarget,
} from './workflow-driver.ts'
import type { ChatModelOptions } from './chat-model.ts'
import type { Endpoint } from '../outgoing/endpoint.ts'

export interface WebhookOptions {
  readonly url: string
  /**
   * Signs each request with the header `skein-signature: t=…,v1=…`. `v1` is the HMAC-SHA256 of the time, a dot and the
   * body.
   */
  readonly secret?: string
  /** Allows URLs on this host and in private networks. */
  readonly allowPrivate?: boolean
}

/**
 * An absolute path, followed by arguments. The command reads JSON from standard input and writes its answer to standard
 * output.
 */
export interface CommandOptions {
  readonly command: readonly string[]
}

type Callee<Body, Answer> =
  | ((body: Body, signal: AbortSignal) => Answer | Promise<Answer>)
  | WebhookOptions
  | CommandOptions

export type TargetOptions = { readonly name?: string } & (
  | { readonly tell: (notice: NoticeBody, signal: AbortSignal) => void | Promise<void> }
  | WebhookOptions
  | CommandOptions
)

export interface WorkflowOptions {
  /** The first target is notified first. The next one follows when the conflict is overdue. */
  readonly targets?: readonly TargetOptions[]
  /** Resolvers by the names that policies use. */
  readonly resolvers?: Readonly<Record<string, Callee<ResolverBody, ResolverAnswer | undefined> | ChatModelOptions>>
  /** Detectors by the names that `meaning` rules use. */
  readonly detectors?: Readonly<Record<string, Callee<DetectorBody, DetectorAnswer> | ChatModelOptions>>
  /** By the names that decisions use. Their answers are kept as receipts. */
  readonly actions?: Readonly<Record<string, Callee<ActionBody, Value | undefined>>>
  /** The address of the console. Notices link to it. */
  readonly consoleUrl?: string
  /** Timeouts, retries, and the circuit breaker. */
  readonly bounds?: Partial<CallBounds>
}

function wrong(message: string): SkeinError {
  return new SkeinError('invalid_argument', `conflicts: ${message}`)
}

export function endpointsOf(options: WorkflowOptions): Endpoints {
  const {
    targets = [],
    resolvers = {},
    detectors = {},
    actions = {},
    bounds = {},
    consoleUrl,
  } = checkOptions(options, ['targets', 'resolvers', 'detectors', 'actions', 'bounds', 'consoleUrl'])
  if (consoleUrl !== undefined && !URL.canParse(consoleUrl)) throw wrong('consoleUrl is a URL')
  if (!Array.isArray(targets)) throw wrong('targets is an array')
  for (const [name, value] of Object.entries(
    checkOptions(bounds, Object.keys(usualCallBounds) as (keyof CallBounds)[]),
  )) {
    if (!Number.isSafeInteger(value) || (value as number) < 1) throw wrong(`bounds.${name} is a whole number from 1`)
  }
  for (const name of Object.keys(detectors)) {
    if (name !== '' && name.length <= limits.detectorNameLength) continue
    throw wrong(`the name of detector "${name}" must have 1 to ${limits.detectorNameLength} characters`)
  }
  const all = <Parsed>(
    given: object,
    what: string,
    parse: (callee: unknown, what: string) => Parsed,
  ): Map<string, Parsed> =>
    new Map(Object.entries(given).map(([name, callee]) => [name, parse(callee, `${what} ${name}`)]))
  const resolverEndpoints = all(resolvers, 'resolver', modelOrEndpointOf)
  const detectorEndpoints = all(detectors, 'detector', modelOrEndpointOf)
  checkSharedLimits([...resolverEndpoints.values(), ...detectorEndpoints.values()])
  return {
    targets: (targets as readonly TargetOptions[]).map(targetOf),
    resolvers: resolverEndpoints,
    detectors: detectorEndpoints,
    actions: all(actions, 'action', endpointOf),
    bounds,
    ...(consoleUrl !== undefined && { consoleUrl }),
  }
}

function targetOf(options: TargetOptions, at: number): NoticeTarget {
  if (typeof options !== 'object' || options === null) throw wrong('a target is an object')
  const { name = `target-${at}`, ...rest } = options
  if (typeof name !== 'string' || name === '') throw wrong('the name of a target is a text')
  if (!('tell' in rest)) return { name, endpoint: endpointOf(rest, name) }
  checkOptions(rest, ['tell'])
  return { name, endpoint: endpointOf(rest.tell, name) }
}

/** The errors quote neither the key nor the URL, which may contain a secret too. */
function modelOrEndpointOf(given: unknown, what: string): Endpoint | ChatEndpoint {
  if (typeof given !== 'object' || given === null || !('model' in given)) return endpointOf(given, what)
  const options = checkOptions(given as ChatModelOptions, ['url', 'model', 'key', 'tokensPerDay'])
  const { url, model, key, tokensPerDay } = options
  if (typeof url !== 'string' || !URL.canParse(url) || !/^https?:$/.test(new URL(url).protocol)) {
    throw wrong(`${what}: url must be an http or https URL`)
  }
  if (typeof model !== 'string' || model === '' || model.length > limits.ruleNameLength) {
    throw wrong(`${what}: model must be a name of 1 to ${limits.ruleNameLength} characters`)
  }
  if (key !== undefined && (typeof key !== 'string' || !/^[!-~]+$/.test(key))) {
    throw wrong(`${what}: key must consist of printable ASCII characters without spaces`)
  }
  if (!Number.isSafeInteger(tokensPerDay) || tokensPerDay < 1) {
    throw wrong(`${what}: tokensPerDay must be a whole number from 1, not ${tokensPerDay}`)
  }
  return { kind: 'chat', ...options }
}

/** All detectors and resolvers that use a model spend from one budget. */
function checkSharedLimits(endpoints: readonly (Endpoint | ChatEndpoint)[]): void {
  const chats = endpoints.filter((endpoint) => endpoint.kind === 'chat')
  for (const { model, tokensPerDay } of chats) {
    const other = chats.find((chat) => chat.model === model && chat.tokensPerDay !== tokensPerDay)
    if (other === undefined) continue
    throw wrong(`model ${model} must have one tokensPerDay, not ${tokensPerDay} and ${other.tokensPerDay}`)
  }
}

function endpointOf(given: unknown, what: string): Endpoint {
  if (typeof given === 'function') return { kind: 'function', call: given as (body: never) => unknown }
  if (typeof given !== 'object' || given === null) throw wrong(`${what} is a function, or has a url or a command`)
  if ('command' in given) {
    const { command } = checkOptions(given as CommandOptions, ['command'])
    const isGood = Array.isArray(command) && command.length > 0 && command.every((word) => typeof word === 'string')
    if (!isGood || !isAbsolute(command[0] as string)) {
      throw wrong(`${what}: a command is a list of texts, an absolute path first`)
    }
    return { kind: 'command', command: command as readonly string[] }
  }
  const { url, secret, allowPrivate = false } = checkOptions(given as WebhookOptions, ['url', 'secret', 'allowPrivate'])
  if (typeof url !== 'string' || !URL.canParse(url) || !/^https?:$/.test(new URL(url).protocol)) {
    throw wrong(`${what}: its url is https://…`)
  }
  if (secret !== undefined && (typeof secret !== 'string' || secret.length < 16)) {
    throw wrong(`${what}: a secret is a text of 16 characters or more`)
  }
  if (typeof allowPrivate !== 'boolean') throw wrong(`${what}: allowPrivate is true or false`)
  if (!allowPrivate && isPrivateUrl(url)) {
    throw wrong(`${what}: ${new URL(url).host} is on this host or in its own network: set allowPrivate to true`)
  }
  return { kind: 'webhook', url, secret, allowPrivate }
}
