/**
 * MCP resources: entries, as `skein://entries/SPACE/KEY`, and those of the plugins. Clients can subscribe to them, and
 * are notified of changes made on any node.
 */
import type { McpServer, ServerContext, Transport } from '@modelcontextprotocol/server'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { ResourceNotFoundError, ResourceTemplate } from './sdk.ts'
import type { ToolInput } from './tool.ts'
import { authorize } from '../auth/authorize.ts'
import type { CallOperation, McpExtension, ResourceKind } from './extension.ts'

interface Resource {
  readonly kind: ResourceKind
  readonly args: ToolInput
}

/** Calls `kind.watch` on behalf of the agent. */
export type WatchResource = (resource: Resource, signal: AbortSignal) => AsyncIterable<unknown>

interface ResourceAccess {
  readonly extensions: readonly McpExtension[]
  readonly watch: WatchResource
}

const entries: ResourceKind = {
  name: 'entry',
  template: 'skein://entries/{space}/{+key}',
  description: 'The current value of an entry',
  operation: 'get',
  parse(uri) {
    const [, space, key] = /^skein:\/\/entries\/([^/]+)\/(.+)$/.exec(uri) ?? []
    if (space === undefined || key === undefined) return undefined
    return { space: decodeURIComponent(space), key: decodeURIComponent(key) }
  },
  watch(service, caller, args, signal) {
    authorize(caller, 'read', args)
    return service.watch({ space: String(args['space']), key: String(args['key']) }, signal)
  },
}

/** Changes within this interval are coalesced into one notification. No agent reads faster. */
const coalesceMs = 50

function kindsOf(extensions: readonly McpExtension[]): readonly ResourceKind[] {
  return [entries, ...extensions.flatMap(({ resources = [] }) => resources)]
}

function parseResourceUri(uri: string, kinds: readonly ResourceKind[]): Resource {
  for (const kind of kinds) {
    const args = kind.parse(uri)
    if (args !== undefined) return { kind, args }
  }
  throw new SkeinError('invalid_argument', `${uri} must match ${kinds.map(({ template }) => template).join(' or ')}`)
}

export function addResources(server: McpServer, extensions: readonly McpExtension[], call: CallOperation): void {
  // These handlers only acknowledge the requests. Subscriptions outlive a request, so `Subscriptions` and
  // `http-handler.ts` manage them.
  server.server.setRequestHandler('resources/subscribe', () => ({}))
  server.server.setRequestHandler('resources/unsubscribe', () => ({}))
  // The SDK parses the URI as a URL, which takes quadratic time for a long international host name. It does so
  // first to look for OAuth scopes, of which Skein has none, and again to read.
  server.resolveScopeChallenge = () => undefined
  server.server.use('resources/read', (request, context, next) => {
    const uri = String(request.params?.['uri'])
    if (!/^\w+:\/\/[\w-]{1,64}(?:\/|$)/.test(uri)) throw new ResourceNotFoundError(uri)
    return next(request, context)
  })
  const kinds = kindsOf(extensions)
  for (const { name, template, description } of kinds) {
    const about = { description, mimeType: 'application/json' }
    const read = async ({ href: uri }: URL, _: unknown, { mcpReq }: ServerContext) => {
      const { kind, args } = parseResourceUri(uri, kinds)
      const value = await call(kind.operation, args, mcpReq.signal)
      return { contents: [{ uri, mimeType: about.mimeType, text: JSON.stringify(value) }] }
    }
    server.registerResource(name, new ResourceTemplate(template, { list: undefined }), about, read)
  }
}

/** Returns the resource URIs to which a message of the 2026 protocol subscribes. */
export function subscribedUris(message: unknown): readonly string[] {
  const { method, params } = Object(message) as {
    readonly method?: unknown
    readonly params?: { readonly notifications?: { readonly resourceSubscriptions?: unknown } }
  }
  const uris = method === 'subscriptions/listen' ? params?.notifications?.resourceSubscriptions : undefined
  return Array.isArray(uris) ? uris.map(String) : []
}

/** Watches resources from this call on, and calls `changed` until the signal aborts. */
export function watchResources(
  uris: readonly string[],
  { extensions, watch }: ResourceAccess,
  signal: AbortSignal,
  changed: (uri: string) => void,
): void {
  if (uris.length > limits.mcpResources) {
    throw new SkeinError('invalid_argument', `a request must subscribe to at most ${limits.mcpResources} resources`)
  }
  const kinds = kindsOf(extensions)
  const watches = uris.map((uri) => ({ uri, events: watch(parseResourceUri(uri, kinds), signal) }))
  for (const { uri, events } of watches) void notifyCoalesced(events, () => signal.aborted || changed(uri))
}

async function notifyCoalesced(events: AsyncIterable<unknown>, changed: () => void): Promise<void> {
  let isScheduled = false
  try {
    for await (const _event of events) {
      if (isScheduled) continue
      isScheduled = true
      setTimeout(() => {
        isScheduled = false
        changed()
      }, coalesceMs)
    }
  } catch {
    // The watch ended because the node is closing or the space was deleted. The client gets the error when it next
    // reads the resource.
  }
}

/** Tracks the subscriptions of a persistent connection, by inspecting its client's messages. */
export class Subscriptions {
  readonly #open = new Map<unknown, AbortController>()
  readonly #access: ResourceAccess
  readonly #changed: (uri: string) => void

  constructor(access: ResourceAccess, changed: (uri: string) => void) {
    this.#access = access
    this.#changed = changed
  }

  /**
   * Intercepts the messages that the transport passes to the MCP server, to track subscribe and unsubscribe requests.
   */
  listenTo(transport: Transport): void {
    const { onmessage } = transport
    transport.onmessage = (message, extra) => {
      this.#inspect(message)
      onmessage?.(message, extra)
    }
  }

  #inspect(message: unknown): void {
    const { id, method, params } = message as {
      readonly id?: unknown
      readonly method?: unknown
      readonly params?: { readonly uri?: unknown; readonly requestId?: unknown }
    }
    if (method === 'resources/unsubscribe') this.#end(params?.uri)
    if (method === 'notifications/cancelled') this.#end(params?.requestId)
    const isSingle = method === 'resources/subscribe'
    const uris = isSingle ? [String(params?.uri)] : subscribedUris(message)
    if (uris.length === 0) return
    const name = isSingle ? params?.uri : id
    this.#end(name)
    const stop = new AbortController()
    this.#open.set(name, stop)
    try {
      watchResources(uris, this.#access, stop.signal, this.#changed)
    } catch {
      // The URI is not a valid resource, so the client gets no notifications.
      this.#end(name)
    }
  }

  #end(name: unknown): void {
    this.#open.get(name)?.abort()
    this.#open.delete(name)
  }

  close(): void {
    for (const name of this.#open.keys()) this.#end(name)
  }
}
