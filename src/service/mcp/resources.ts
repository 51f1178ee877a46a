/**
 * Entries and conflicts as MCP resources: `skein://entries/SPACE/KEY` and `skein://conflicts/ID`. Clients can subscribe
 * to them, and are notified of changes made on any node.
 */
import type { McpServer, ServerContext, Transport } from '@modelcontextprotocol/server'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { ResourceTemplate } from './sdk.ts'
import type { ToolInput } from './tool.ts'

type Resource = { readonly space: string; readonly key: string } | { readonly space?: never; readonly conflict: string }

/** Yields a value for each change to a resource. Throws synchronously if the agent may not read it. */
export type WatchResource = (resource: Resource, signal: AbortSignal) => AsyncIterable<unknown>

const kinds = {
  entry: ['skein://entries/{space}/{+key}', 'The current value of an entry'],
  conflict: ['skein://conflicts/{id}', 'A conflict with its evidence'],
} as const

/** Changes within this interval are coalesced into one notification. Untuned; no agent reads faster. */
const coalesceMs = 50

function parseResourceUri(uri: string): Resource {
  const [, space, key] = /^skein:\/\/entries\/([^/]+)\/(.+)$/.exec(uri) ?? []
  const [, conflict] = /^skein:\/\/conflicts\/([^/]+)$/.exec(uri) ?? []
  if (space !== undefined && key !== undefined)
    return { space: decodeURIComponent(space), key: decodeURIComponent(key) }
  if (conflict !== undefined) return { conflict: decodeURIComponent(conflict) }
  throw new SkeinError('invalid_argument', `${uri} is neither ${kinds.entry[0]} nor ${kinds.conflict[0]}`)
}

export function addResources(
  server: McpServer,
  call: (operation: string, args: ToolInput, request: ServerContext['mcpReq']) => Promise<unknown>,
): void {
  // These handlers only acknowledge the requests. Subscriptions outlive a request, so `Subscriptions` and
  // `http-handler.ts` manage them.
  server.server.setRequestHandler('resources/subscribe', () => ({}))
  server.server.setRequestHandler('resources/unsubscribe', () => ({}))
  for (const [name, [template, description]] of Object.entries(kinds)) {
    const about = { description, mimeType: 'application/json' }
    const read = async ({ href: uri }: URL, _: unknown, { mcpReq }: ServerContext) => {
      const resource = parseResourceUri(uri)
      const value = await call(resource.space === undefined ? 'conflict' : 'get', resource, mcpReq)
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
  watch: WatchResource,
  signal: AbortSignal,
  changed: (uri: string) => void,
): void {
  if (uris.length > limits.streamWatches) {
    throw new SkeinError('invalid_argument', `a request must subscribe to at most ${limits.streamWatches} resources`)
  }
  const watches = uris.map((uri) => {
    const resource = parseResourceUri(uri)
    return { uri, resource, events: watch(resource, signal) }
  })
  for (const { uri, resource, events } of watches) {
    const isRelevant = (event: unknown): boolean => {
      if (resource.space !== undefined) return true
      const { id = resource.conflict } = event as { readonly id?: string }
      return id === resource.conflict
    }
    void notifyCoalesced(events, isRelevant, () => signal.aborted || changed(uri))
  }
}

async function notifyCoalesced(
  events: AsyncIterable<unknown>,
  isRelevant: (event: unknown) => boolean,
  changed: () => void,
): Promise<void> {
  let isScheduled = false
  try {
    for await (const event of events) {
      if (isScheduled || !isRelevant(event)) continue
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
  readonly #watch: WatchResource
  readonly #changed: (uri: string) => void

  constructor(watch: WatchResource, changed: (uri: string) => void) {
    this.#watch = watch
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
      watchResources(uris, this.#watch, stop.signal, this.#changed)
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
