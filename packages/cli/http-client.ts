/**
 * The CLI's HTTP client. It uses only `node:http`, to keep the startup of short commands cheap. Throws
 * `UnreachableError` if no node responds, and `CommandRejectedError` if one responds with an error.
 *
 * Given a list of nodes, the client moves on until one has served a request, and then stays with that node: a command's
 * later requests depend on its earlier writes and cursors. A write that may have reached a node is never sent again.
 */
import type { ClientRequest, IncomingMessage } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { urlToHttpOptions } from 'node:url'
import { asFields, asString, errorTable, shellQuote, tryParseJson } from '@skein/core/base'
import type { ConnectOptions, SkeinClient } from '@skein/client'
import type { ArgumentsOf, CallName, PagedCallName, ResponseOf, WriteOutcome } from '@skein/core/plugin'
import { UnreachableError, CommandRejectedError, UsageError } from './command.ts'
import { programName } from './program-name.ts'
import { connectToNodes, resolveNodeAddress } from '@skein/client/discovery'
import { reads } from '@skein/client/operations'
import { defaultNodeUrl, preferOwnSocket } from '@skein/core/data-dir'

/**
 * Default response timeout. A loopback node responds in milliseconds, a remote one in tenths of a second. If the
 * request asks the node to wait, that time is added.
 */
export const responseTimeoutMs = 15_000
/** Timeout for long-running requests, such as anti-entropy with a remote peer or rewriting a store. */
export const longRequestTimeoutMs = 300_000
/** The delay before a request that failed with `catching_up` is repeated. */
const catchUpRetryMs = 250
/** A node that is silent for this long is passed over, if another node is available. */
const failoverTimeoutMs = 2_000
/** The same for a connection that stays open. It is longer, because closing one ends its calls and leases. */
const connectionFailoverTimeoutMs = 5_000

/** How often a write is sent to a node that it reaches too late. The second attempt knows the node's clock. */
const maxLateAttempts = 4

export interface ClientConfig {
  /** One address, or several in order of preference. */
  readonly node: string | readonly string[]
  readonly token: string | undefined
  readonly agent: string | undefined
  /** Called with a line for the user when the client passes over a node, or loses its connection. */
  readonly warn?: (text: string) => void
}

export interface RequestOptions {
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: unknown
  /** Maximum idle time before the request fails. */
  readonly timeoutMs?: number
  readonly signal?: AbortSignal
}

/**
 * The type of an operation's arguments as the user typed them: every string literal type is widened to `string`. The
 * CLI need not check these values, because the node validates them and lists the valid values in its error.
 */
export type AsTyped<T> = T extends string
  ? string
  : T extends readonly (infer Item)[]
    ? readonly AsTyped<Item>[]
    : T extends object
      ? { readonly [Name in keyof T]: AsTyped<T[Name]> | (undefined extends T[Name] ? undefined : never) }
      : T

type CallArguments<Name extends CallName> =
  Record<never, never> extends ArgumentsOf<Name>
    ? [args?: AsTyped<ArgumentsOf<Name>>, options?: WaitOptions]
    : [args: AsTyped<ArgumentsOf<Name>>, options?: WaitOptions]

type WaitOptions = Pick<RequestOptions, 'timeoutMs' | 'signal'>

type Request = RequestOptions & { readonly method: string; readonly path: string; readonly isWrite: boolean }

export class Client {
  /** Whether a node has acknowledged a write. */
  hasWritten = false
  /** Says what is missing, if a write was applied but did not meet its write concern in time. */
  unmetWriteConcern: string | undefined
  readonly #config: ClientConfig
  /** The nodes that the client may use, in order of preference. Only one remains once it has served a request. */
  #nodes: readonly NodeAddress[]
  /** All nodes, including those that the client has passed over. */
  readonly #listed: readonly NodeAddress[]
  #ranking: Promise<void> | undefined
  /** Why the client has passed over a node. */
  readonly #failures = new Map<NodeAddress, string>()

  constructor(config: ClientConfig) {
    // Trim the token, because a token read from a file ends with a newline.
    this.#config = { ...config, token: config.token?.trim() }
    if (/[^!-~]/.test(this.#config.token ?? '')) throw new UsageError('SKEIN_TOKEN contains invalid characters')
    this.#listed = [config.node].flat().map((name) => new NodeAddress(name, config.token !== undefined))
    this.#nodes = this.#listed
  }

  get #current(): NodeAddress {
    return this.#nodes[0] as NodeAddress
  }

  /** The node in use, as the user named it. */
  get node(): string {
    return this.#current.name
  }

  /** The node in use, in the form that the client library's `connect` accepts. */
  get address(): string {
    return this.#current.address
  }

  /**
   * Runs an operation on the node. Argument and response types are derived from its definition in
   * `service/operations/`.
   *
   *     const { tasks } = await client.call('listTasks', { space: 'fleet', state: 'escalated' })
   */
  async call<Name extends CallName>(name: Name, ...[args, options]: CallArguments<Name>): Promise<ResponseOf<Name>> {
    const { wait, dryRun } = asFields(args)
    const isWrite = !reads.has(name) && dryRun !== true
    const request = { ...options, method: 'POST', path: `/v1/call/${name}`, body: args ?? {}, isWrite }
    const response = await this.#request(request, readJson)
    this.hasWritten ||= isWrite
    if (isWrite && wait !== 'none') this.unmetWriteConcern ??= unmetWriteConcernText(asFields(response))
    return response as ResponseOf<Name>
  }

  /** Sends a request that is safe to repeat, and parses its response. */
  json(method: string, path: string, options: RequestOptions = {}): Promise<unknown> {
    return this.#request({ ...options, method, path, isWrite: false }, readJson)
  }

  /**
   * Sends a request that is safe to repeat, and returns the response as a stream. If the request has an `upgrade` header,
   * the caller owns the socket. The socket is destroyed if the node falls silent.
   */
  open(method: string, path: string, options: RequestOptions = {}): Promise<IncomingMessage> {
    return this.#request({ ...options, method, path, isWrite: false }, async (response, node) => {
      const { socket } = response
      const timeoutMs = this.#listed.length > 1 ? connectionFailoverTimeoutMs : responseTimeoutMs
      const stopWatching = node.watch(timeoutMs, () => socket.destroy())
      socket.once('close', stopWatching)
      return response
    })
  }

  /**
   * Connects with the client library that applications use, for commands that need a persistent connection. It begins
   * with the node in use, and moves among all listed nodes.
   */
  connect(): Promise<SkeinClient> {
    const { token, agent, warn } = this.#config
    let isDown = false
    const onEvent: ConnectOptions['onEvent'] = (event) => {
      if (event.kind === 'disconnected' && !isDown) warn?.(`${event.error.message}; reconnecting`)
      if (event.kind === 'connected' && isDown) warn?.(`connected to node ${event.node}`)
      isDown = event.kind === 'disconnected'
    }
    const nodes = [...new Set([this.#current, ...this.#listed])].map(({ address }) => address)
    return connectToNodes(nodes, {
      onEvent,
      ...(token !== undefined && { token }),
      ...(agent !== undefined && { agent }),
    })
  }

  /**
   * Tries the nodes in turn, and repeats that for the response timeout while one is slow or in its first catch-up. Then
   * `catching_up` and `evicted` are thrown as an `UnreachableError`, so that a script cannot mistake them for a missing entry.
   */
  async #request<Result>(request: Request, read: ResponseReader<Result>): Promise<Result> {
    await (this.#ranking ??= this.#rank())
    for (const endMs = performance.now() + responseTimeoutMs; ; await sleep(catchUpRetryMs)) {
      const errors: Failure[] = []
      for (const node of this.#nodes) {
        // A concurrent request may have settled on another node.
        if (!this.#nodes.includes(node)) continue
        try {
          const result = await (request.isWrite
            ? this.#write(node, request, read)
            : this.#exchange(node, request, read))
          this.#stayWith(node)
          return result
        } catch (error) {
          if (!mayMoveOn(error, request)) {
            if (error instanceof CommandRejectedError) this.#stayWith(node)
            throw error
          }
          this.#failures.set(node, error instanceof UnreachableError ? error.message : `${node.name}: ${error.message}`)
          errors.push(error)
        }
      }
      const unready = errors.find(({ code }) => code === 'catching_up')
      const isSlow = this.#nodes.length > 1 && errors.some(({ code }) => code === 'timeout')
      if ((unready !== undefined || isSlow) && performance.now() < endMs) continue
      const cause = unready ?? errors.find((error) => error instanceof CommandRejectedError) ?? (errors[0] as Failure)
      const message = this.#nodes.length > 1 ? [...this.#failures.values()].join('\n') : cause.message
      if (cause instanceof UnreachableError || cause === unready || cause.code === 'evicted')
        throw new UnreachableError(cause.code, message, cause.hint)
      throw new CommandRejectedError(cause.code, message, cause.hint, cause.details)
    }
  }

  /**
   * Moves the first ready node to the front, or else the first that responds. Without this check, a write would go to a
   * frozen node, whose operating system still accepts connections, and its outcome would be unknown.
   */
  async #rank(): Promise<void> {
    if (this.#nodes.length === 1) return
    const done = new AbortController()
    const probes = this.#nodes.map(async (node) => {
      this.#failures.set(node, `${node.name} does not respond`)
      try {
        const isReady = await node.probe('/readyz', responseTimeoutMs, done.signal)
        this.#failures.set(node, `${node.name} is not ready`)
        return { node, isReady }
      } catch (error) {
        if (error instanceof UnreachableError) this.#failures.set(node, error.message)
        throw error
      }
    })
    const fastest = Promise.any(probes).catch(({ errors }: AggregateError) => errors[0] as UnreachableError)
    const late = sleep(failoverTimeoutMs, undefined, { ref: false })
    let best: NodeAddress | undefined
    for (const probe of probes) {
      const result = await Promise.race([probe.catch(() => undefined), late])
      if (result?.isReady === true || best === undefined) best = result?.node
      if (result?.isReady === true) break
    }
    const fallback = await fastest
    done.abort()
    if (fallback instanceof UnreachableError)
      throw new UnreachableError(fallback.code, [...this.#failures.values()].join('\n'), fallback.hint)
    this.#nodes = [...new Set([best ?? fallback.node, ...this.#nodes])]
  }

  #stayWith(node: NodeAddress): void {
    if (this.#nodes.length === 1) return
    this.#nodes = [node]
    const skipped = this.#listed.slice(0, this.#listed.indexOf(node)).map((other) => this.#failures.get(other))
    if (skipped.length > 0) this.#config.warn?.(`${skipped.join('; ')}; using ${node.name}`)
  }

  /**
   * Sends a write with a deadline, and reports an unknown outcome only after that. A frozen node that wakes then cannot
   * apply the write after those of later commands.
   */
  async #write<Result>(node: NodeAddress, request: Request, read: ResponseReader<Result>): Promise<Result> {
    const { signal = new AbortController().signal } = request
    // `#rank` has checked only the first node.
    if (node !== this.#current) await node.probe('/healthz', failoverTimeoutMs, signal)
    let allowedMs = failoverTimeoutMs
    let clockOffsetMs = 0
    for (let attempt = 1; ; attempt++) {
      const sentMs = performance.now()
      const headers = {
        ...request.headers,
        'skein-deadline': String(Math.floor(Date.now() + clockOffsetMs + allowedMs)),
      }
      try {
        return await this.#exchange(node, { ...request, headers }, read)
      } catch (error) {
        const tookMs = performance.now() - sentMs
        if (error instanceof UnreachableError && error.code === 'outcome_unknown' && !signal.aborted)
          await sleep(Math.max(0, allowedMs - tookMs))
        const isLate = error instanceof CommandRejectedError && error.code === 'deadline_exceeded'
        if (!isLate || attempt === maxLateAttempts) throw error
        clockOffsetMs = Number(error.details['at']) - Date.now()
        allowedMs += tookMs
      }
    }
  }

  /** Sends a request to one node. Throws unless the status is a success. */
  async #exchange<Result>(node: NodeAddress, request: Request, read: ResponseReader<Result>): Promise<Result> {
    const { token, agent } = this.#config
    const headers = {
      accept: 'application/json',
      ...(request.body !== undefined && { 'content-type': 'application/json' }),
      ...(token !== undefined && { authorization: `Bearer ${token}` }),
      // Percent-encode the agent's name, because header values must be ASCII.
      ...(agent !== undefined && { 'skein-agent': encodeURIComponent(agent) }),
      ...request.headers,
    }
    const silent = new AbortController()
    const signal = AbortSignal.any([silent.signal, ...(request.signal === undefined ? [] : [request.signal])])
    // Giving up early is useful only for a request that can go to another node.
    const silenceMs = this.#nodes.length > 1 && !request.isWrite ? failoverTimeoutMs : responseTimeoutMs
    const stopWatching = node.watch(silenceMs, (error) => silent.abort(error))
    let isSent = false
    try {
      const timeoutMs = request.timeoutMs ?? responseTimeoutMs
      const response = await node.send({ ...request, headers, timeoutMs, signal, onSent: () => (isSent = true) })
      if (response.statusCode !== undefined && response.statusCode < 300) return await read(response, node)
      const { code, detail, action, details } = asFields(tryParseJson(await node.readBody(response)))
      if (typeof code !== 'string') throw node.notANode()
      throw new CommandRejectedError(code, asString(detail) ?? code, asString(action) ?? '', asFields(details))
    } catch (error) {
      if (error instanceof CommandRejectedError) throw error
      if (request.isWrite && isSent) {
        const message = `the write was sent, but got no response: ${(error as Error).message}`
        throw new UnreachableError('outcome_unknown', message, errorTable.outcome_unknown.action)
      }
      throw request.signal?.aborted === true ? new CommandRejectedError('stopped', 'interrupted', '') : error
    } finally {
      stopWatching()
    }
  }
}

type Failure = UnreachableError | CommandRejectedError
type ResponseReader<Result> = (response: IncomingMessage, node: NodeAddress) => Promise<Result>

/** Reports whether the failed request has had no effect, and another node might serve it. */
function mayMoveOn(error: unknown, { isWrite }: Request): error is Failure {
  if (error instanceof UnreachableError) return error.code !== 'outcome_unknown'
  if (!(error instanceof CommandRejectedError)) return false
  return ['catching_up', 'not_held', 'evicted'].includes(error.code) || (error.code === 'closed' && !isWrite)
}

async function readJson(response: IncomingMessage, node: NodeAddress): Promise<unknown> {
  const text = await node.readBody(response)
  const body = tryParseJson(text)
  if (body === undefined && text !== '') throw node.notANode()
  return body
}

function unmetWriteConcernText({ durable, reached }: Partial<WriteOutcome>): string | undefined {
  if (durable !== false && reached?.met !== false) return undefined
  const missing = durable ? `not yet replicated to ${reached?.missing.join(', ') || 'enough peers'}` : 'not yet on disk'
  return `${missing}: the write is applied locally, and the node continues to persist and replicate it`
}

/** Yields every page of a paginated listing. */
export async function* pagesOf<Name extends PagedCallName>(
  client: Client,
  name: Name,
  args: AsTyped<ArgumentsOf<Name>>,
): AsyncGenerator<ResponseOf<Name>, void, void> {
  let cursor: string | undefined
  do {
    const page = await client.call(name, ...([{ ...args, cursor }] as unknown as CallArguments<Name>))
    yield page as Awaited<ResponseOf<Name>>
    cursor = (page as { readonly cursor?: string }).cursor
  } while (cursor !== undefined)
}

/** Awaits a request, and returns undefined if it fails with `not_found`, unless the node lacks the operation itself. */
export async function ifFound<Result>(request: Promise<Result>): Promise<Result | undefined> {
  try {
    return await request
  } catch (error) {
    if (error instanceof CommandRejectedError && error.code === 'not_found' && !('operation' in error.details))
      return undefined
    throw error
  }
}

interface Exchange {
  readonly method: string
  readonly path: string
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: unknown
  /** Maximum idle time before the request fails. */
  readonly timeoutMs: number
  readonly signal: AbortSignal
  /** Called once the connection is open. Before that, the node cannot have received the request. */
  readonly onSent?: () => void
}

/** One address of a node, and single HTTP exchanges with it. */
class NodeAddress {
  /** The address as the user gave it. */
  readonly name: string
  readonly #base: URL
  /** Path of the node's Unix socket, if it is used instead of a TCP port. */
  readonly #socketPath: string | undefined

  /** Without a token, the URL of one of this user's nodes stands for its socket. */
  constructor(name: string, hasToken: boolean) {
    this.name = name
    const address = resolveNodeAddress(hasToken ? name : preferOwnSocket(name))
    this.#socketPath = /^unix:(?:\/\/)?(.+)$/.exec(address)?.[1]
    this.#base = parseBaseUrl(this.#socketPath === undefined ? name : 'http://localhost')
  }

  /** The form that the client library accepts: the socket instead of a data directory. */
  get address(): string {
    return this.#socketPath === undefined ? this.name : `unix:${this.#socketPath}`
  }

  /** Resolves with the response, whatever its status. Throws `UnreachableError` if there is none. */
  send({ method, path, headers = {}, body, timeoutMs, signal, onSent }: Exchange): Promise<IncomingMessage> {
    const isTls = this.#base.protocol === 'https:'
    // Use `getBuiltinModule` instead of importing node:http. An import evaluates all the module's exports, including a
    // WebSocket client that costs 14 MB and 30 ms.
    const { request: send } = process.getBuiltinModule(isTls ? 'node:https' : 'node:http')
    return new Promise<IncomingMessage>((resolve, reject) => {
      const request: ClientRequest = send(
        {
          ...urlToHttpOptions(this.#base),
          // Concatenate the path instead of building a `URL`. A `URL` would normalize away a `..` segment, which here
          // may be an entry's key.
          path: `${this.#base.pathname.replace(/\/$/, '')}${path}`,
          method,
          headers,
          agent: false,
          // Unlike `request.setTimeout`, this option also limits the time to connect.
          timeout: timeoutMs,
          signal,
          ...(this.#socketPath !== undefined && { socketPath: this.#socketPath }),
        },
        resolve,
      )
      request.on('socket', (socket) => socket.once(isTls ? 'secureConnect' : 'connect', () => onSent?.()))
      request.on('upgrade', (response, socket, head) => {
        socket.setTimeout(0)
        socket.unshift(head)
        resolve(response)
      })
      request.on('error', (error) => reject(signal.aborted ? (signal.reason as Error) : this.#unreachable(error)))
      request.on('timeout', () => request.destroy(this.#timedOut(timeoutMs)))
      request.end(body === undefined ? undefined : JSON.stringify(body))
    })
  }

  async readBody(response: IncomingMessage): Promise<string> {
    let text = ''
    try {
      for await (const chunk of response.setEncoding('utf8') as AsyncIterable<string>) text += chunk
    } catch (error) {
      throw this.#unreachable(error as Error)
    }
    return text
  }

  /** Reports whether the node passes a probe, such as `/readyz`. Throws `UnreachableError` if it does not respond. */
  async probe(path: string, timeoutMs: number, signal: AbortSignal): Promise<boolean> {
    return (await this.send({ method: 'GET', path, timeoutMs, signal })).destroy().statusCode === 200
  }

  /**
   * Probes the node until the returned function is called. Calls `onSilent` if a probe gets no response within
   * `timeoutMs`. This tells a frozen process or a lost host from a request that takes long.
   */
  watch(timeoutMs: number, onSilent: (error: UnreachableError) => void): () => void {
    const stop = new AbortController()
    const check = async (): Promise<void> => {
      try {
        await this.probe('/healthz', timeoutMs, stop.signal)
      } catch (error) {
        // A node that is stopping refuses connections while it completes its open requests.
        if (error instanceof UnreachableError && error.code === 'timeout') return onSilent(error)
      }
      if (!stop.signal.aborted) timer.refresh()
    }
    const timer = setTimeout(() => void check(), timeoutMs / 2).unref()
    return () => {
      clearTimeout(timer)
      stop.abort()
    }
  }

  notANode(): UnreachableError {
    const message = `${this.name} does not respond like a Skein node`
    return new UnreachableError('no_node', message, 'Check the address in --node or SKEIN_NODE.')
  }

  #timedOut(timeoutMs: number): UnreachableError {
    const hint = 'The node may be overloaded, or the address may be wrong: check its log.'
    return new UnreachableError('timeout', `${this.name} did not respond within ${timeoutMs / 1000} s`, hint)
  }

  #unreachable(error: Error): UnreachableError {
    if (error instanceof UnreachableError) return error
    const { code = '' } = error as NodeJS.ErrnoException
    const isDirectory = resolveNodeAddress(this.name) !== this.name
    return new UnreachableError(
      // The operating system reports this when the host itself does not respond.
      code === 'EHOSTUNREACH' ? 'timeout' : 'unreachable',
      `cannot reach the node at ${this.name}: ${reasons[code] ?? error.message}`,
      isDirectory
        ? `Start it with \`${programName} up --dir ${shellQuote(this.name)}\`.`
        : `Start a node with \`${programName} up\`, or set its address with --node or SKEIN_NODE.`,
    )
  }
}

const reasons: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  ENOENT: 'no such socket',
  EACCES: 'permission denied',
  ENOTFOUND: 'host not found',
  ECONNRESET: 'connection reset',
}

function parseBaseUrl(node: string): URL {
  const withScheme = /^\w+:\/\//.test(node) ? node : `http://${node}`
  const url = URL.canParse(withScheme) ? new URL(withScheme) : undefined
  if (url === undefined || !/^https?:$/.test(url.protocol)) {
    throw new UsageError(`invalid node address ${node || '""'}: must be like ${defaultNodeUrl}`)
  }
  return url
}
