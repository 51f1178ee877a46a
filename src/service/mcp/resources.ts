/**
 * Entries and conflicts as resources of MCP: `skein://entries/SPACE/KEY` and `skein://conflicts/ID`. Clients can subscribe to them, and get a
 * notice for changes of any node.
 */
import type { McpServer, ServerContext, Transport } from '@modelcontextprotocol/server'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { ResourceTemplate } from './library.ts'
import type { ToolInput } from './tool.ts'

type Resource = { readonly space: string; readonly key: string } | { readonly space?: never; readonly conflict: string }

/** Yields something for each change of a resource. Throws at once if the agent may not read it. */
export type WatchResource = (resource: Resource, signal: AbortSignal) => AsyncIterable<unknown>

const kinds = {
  entry: ['skein://entries/{space}/{+key}', 'An entry of a space, as it is now'],
  conflict: ['skein://conflicts/{id}', 'A conflict with its evidence'],
} as const

/** Changes that follow each other this closely are one notice. A guess: no agent reads faster. */
const gatherMs = 50

function resourceOf(uri: string): Resource {
  const [, space, key] = /^skein:\/\/entries\/([^/]+)\/(.+)$/.exec(uri) ?? []
  const [, conflict] = /^skein:\/\/conflicts\/([^/]+)$/.exec(uri) ?? []
  if (space !== undefined && key !== undefined)
    return { space: decodeURIComponent(space), key: decodeURIComponent(key) }
  if (conflict !== undefined) return { conflict: decodeURIComponent(conflict) }
  throw new SkeinError('invalid_argument', `${uri} is neither ${kinds.entry[0]} nor ${kinds.conflict[0]}`)
}

export function addResources(
  server: McpServer,
  ask: (operation: string, args: ToolInput, request: ServerContext['mcpReq']) => Promise<unknown>,
): void {
  // The subscriptions themselves are in `Subscriptions` and `handler.ts`: they outlive a request.
  server.server.setRequestHandler('resources/subscribe', () => ({}))
  server.server.setRequestHandler('resources/unsubscribe', () => ({}))
  for (const [name, [template, description]] of Object.entries(kinds)) {
    const about = { description, mimeType: 'application/json' }
    const read = async ({ href: uri }: URL, _: unknown, { mcpReq }: ServerContext) => {
      const resource = resourceOf(uri)
      const value = await ask(resource.space === undefined ? 'conflict' : 'get', resource, mcpReq)
      return { contents: [{ uri, mimeType: about.mimeType, text: JSON.stringify(value) }] }
    }
    server.registerResource(name, new ResourceTemplate(template, { list: undefined }), about, read)
  }
}

/** The resources that a client of 2026 wants to hear of. */
export function listenedTo(message: unknown): readonly string[] {
  const { method, params } = Object(message) as {
    readonly method?: unknown
    readonly params?: { readonly notifications?: { readonly resourceSubscriptions?: unknown } }
  }
  const uris = method === 'subscriptions/listen' ? params?.notifications?.resourceSubscriptions : undefined
  return Array.isArray(uris) ? uris.map(String) : []
}

/** Watching begins with this call. `changed` is called until the signal aborts. */
export function follow(
  uris: readonly string[],
  watch: WatchResource,
  signal: AbortSignal,
  changed: (uri: string) => void,
): void {
  if (uris.length > limits.streamWatches) {
    throw new SkeinError('invalid_argument', `a request subscribes to at most ${limits.streamWatches} resources`)
  }
  const watches = uris.map((uri) => {
    const resource = resourceOf(uri)
    return { uri, resource, events: watch(resource, signal) }
  })
  for (const { uri, resource, events } of watches) {
    const isAbout = (event: unknown): boolean => {
      if (resource.space !== undefined) return true
      const { id = resource.conflict } = event as { readonly id?: string }
      return id === resource.conflict
    }
    void tell(events, isAbout, () => signal.aborted || changed(uri))
  }
}

async function tell(
  events: AsyncIterable<unknown>,
  isAbout: (event: unknown) => boolean,
  changed: () => void,
): Promise<void> {
  let isPlanned = false
  try {
    for await (const event of events) {
      if (isPlanned || !isAbout(event)) continue
      isPlanned = true
      setTimeout(() => {
        isPlanned = false
        changed()
      }, gatherMs)
    }
  } catch {
    // The node closes, or the space was deleted. The client notices when it reads the resource again.
  }
}

/** The subscriptions of a connection that stays open, from the messages of its client. */
export class Subscriptions {
  readonly #open = new Map<unknown, AbortController>()
  readonly #watch: WatchResource
  readonly #changed: (uri: string) => void

  constructor(watch: WatchResource, changed: (uri: string) => void) {
    this.#watch = watch
    this.#changed = changed
  }

  /** Reads the messages of a connection on their way to the server. */
  listenTo(transport: Transport): void {
    const { onmessage } = transport
    transport.onmessage = (message, extra) => {
      this.#heard(message)
      onmessage?.(message, extra)
    }
  }

  #heard(message: unknown): void {
    const { id, method, params } = message as {
      readonly id?: unknown
      readonly method?: unknown
      readonly params?: { readonly uri?: unknown; readonly requestId?: unknown }
    }
    if (method === 'resources/unsubscribe') this.#end(params?.uri)
    if (method === 'notifications/cancelled') this.#end(params?.requestId)
    const isOfOne = method === 'resources/subscribe'
    const uris = isOfOne ? [String(params?.uri)] : listenedTo(message)
    if (uris.length === 0) return
    const name = isOfOne ? params?.uri : id
    this.#end(name)
    const stop = new AbortController()
    this.#open.set(name, stop)
    try {
      follow(uris, this.#watch, stop.signal, this.#changed)
    } catch {
      // The client named something that is no resource, and gets no notices.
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
