/**
 * The CLI's HTTP client for a node. It uses only `node:http`, to keep the startup of short commands cheap. Throws
 * `UnreachableError` if the node does not respond, and `CommandRejectedError` if it responds with an error.
 */
import type { ClientRequest, IncomingMessage } from 'node:http'
import { urlToHttpOptions } from 'node:url'
import { asFields, asString, tryParseJson } from '@skein/core/common'
import type { SkeinClient } from '@skein/client'
import type { ArgumentsOf, CallName, PagedCallName, ResponseOf } from '@skein/core/plugin'
import { UnreachableError, CommandRejectedError, UsageError } from './command.ts'
import { programName } from './program-name.ts'
import { resolveNodeAddress } from '@skein/client/discovery'
import { defaultNodeUrl, preferOwnSocket } from '@skein/core/data-dir'

/**
 * Default response timeout. Untuned: a loopback node responds in milliseconds, a remote one in tenths of a second. If
 * the request asks the node to wait, that time is added.
 */
export const responseTimeoutMs = 15_000
/** Timeout for long-running requests, such as anti-entropy with a remote peer or rewriting a store. Untuned. */
export const longRequestTimeoutMs = 300_000
/** The delay before a request that failed with `catching_up` is repeated. Untuned. */
const catchUpRetryMs = 250
/** Hint for a request that was sent but got no response. */
const unknownOutcomeHint = 'If the request was a write, the node may have applied it: check before you retry.'

export interface ClientConfig {
  readonly node: string
  readonly token: string | undefined
  readonly agent: string | undefined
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

export class Client {
  readonly node: string
  readonly #base: URL
  /** Path of the node's Unix socket, if it is used instead of a TCP port. */
  readonly #socketPath: string | undefined
  readonly #config: ClientConfig

  constructor(config: ClientConfig) {
    this.node = config.node
    // Trim the token, because a token read from a file ends with a newline.
    this.#config = { ...config, token: config.token?.trim() }
    if (/[^!-~]/.test(this.#config.token ?? '')) throw new UsageError('SKEIN_TOKEN contains invalid characters')
    const address = resolveNodeAddress(config.token === undefined ? preferOwnSocket(config.node) : config.node)
    this.#socketPath = /^unix:(?:\/\/)?(.+)$/.exec(address)?.[1]
    this.#base = parseBaseUrl(this.#socketPath === undefined ? config.node : 'http://localhost')
  }

  /**
   * The node's address in the form that the client library's `connect` accepts. If the user named a data directory,
   * this is the Unix socket in that directory, because `connect` does not accept directories.
   */
  get address(): string {
    return this.#socketPath === undefined ? this.node : `unix:${this.#socketPath}`
  }

  /**
   * Runs an operation on the node. Argument and response types are derived from its definition in
   * `service/operations/`. While the node is in its first catch-up, the request is retried for the response timeout.
   *
   *     const { tasks } = await client.call('listTasks', { space: 'fleet', state: 'escalated' })
   */
  async call<Name extends CallName>(name: Name, ...[args, options]: CallArguments<Name>): Promise<ResponseOf<Name>> {
    for (const endMs = performance.now() + responseTimeoutMs; ;) {
      try {
        return (await this.json('POST', `/v1/call/${name}`, { ...options, body: args ?? {} })) as ResponseOf<Name>
      } catch (error) {
        const isCatchingUp = error instanceof CommandRejectedError && error.code === 'catching_up'
        if (!isCatchingUp || performance.now() >= endMs) throw error
      }
      await new Promise((resolve) => setTimeout(resolve, catchUpRetryMs))
    }
  }

  /**
   * Connects with the client library that applications use, for commands that need a persistent connection. The library
   * is loaded on demand.
   */
  async connect(): Promise<SkeinClient> {
    const { connect } = await import('@skein/client/node')
    const { token, agent } = this.#config
    return connect({
      node: this.address,
      onEvent: () => undefined,
      ...(token !== undefined && { token }),
      ...(agent !== undefined && { agent }),
    })
  }

  async json(method: string, path: string, options: RequestOptions = {}): Promise<unknown> {
    const response = await this.open(method, path, { timeoutMs: responseTimeoutMs, ...options })
    const text = await readBody(response, this.node)
    if (text === '') return undefined
    const body = tryParseJson(text)
    if (body === undefined) throw notANode(this.node)
    return body
  }

  /**
   * Sends a request and returns the response as a stream. Throws unless the status is a success. If the request has an
   * `upgrade` header, the caller owns the socket.
   */
  async open(method: string, path: string, options: RequestOptions = {}): Promise<IncomingMessage> {
    const { token, agent } = this.#config
    const headers = {
      accept: 'application/json',
      ...(options.body !== undefined && { 'content-type': 'application/json' }),
      ...(token !== undefined && { authorization: `Bearer ${token}` }),
      // Percent-encode the agent's name, because header values must be ASCII.
      ...(agent !== undefined && { 'skein-agent': encodeURIComponent(agent) }),
      ...options.headers,
    }
    // Use `getBuiltinModule` instead of importing node:http. An import evaluates all the module's exports, including a
    // WebSocket client that costs 14 MB and 30 ms.
    const { request: send } = process.getBuiltinModule(this.#base.protocol === 'https:' ? 'node:https' : 'node:http')
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const request: ClientRequest = send(
        {
          ...urlToHttpOptions(this.#base),
          // Concatenate the path instead of building a `URL`. A `URL` would normalize away a `..` segment, which here
          // may be an entry's key.
          path: `${this.#base.pathname.replace(/\/$/, '')}${path}`,
          method,
          headers,
          agent: false,
          ...(this.#socketPath !== undefined && { socketPath: this.#socketPath }),
          ...(options.signal !== undefined && { signal: options.signal }),
        },
        resolve,
      )
      request.on('upgrade', (response, socket, head) => {
        request.setTimeout(0)
        socket.unshift(head)
        resolve(response)
      })
      request.on('error', (error: NodeJS.ErrnoException) =>
        reject(toUnreachableError(error, this.node, options.signal)),
      )
      if (options.timeoutMs !== undefined) {
        request.setTimeout(options.timeoutMs, () => {
          const hint = `The node may be overloaded, or the address may be wrong: check its log. ${unknownOutcomeHint}`
          request.destroy(
            new UnreachableError(
              'timeout',
              `${this.node} did not respond within ${(options.timeoutMs ?? 0) / 1000} s`,
              hint,
            ),
          )
        })
      }
      request.end(options.body === undefined ? undefined : JSON.stringify(options.body))
    })
    if (response.statusCode !== undefined && response.statusCode < 300) return response
    const { code, detail, action, details } = asFields(tryParseJson(await readBody(response, this.node)))
    if (typeof code !== 'string') throw notANode(this.node)
    throw new CommandRejectedError(code, asString(detail) ?? code, asString(action) ?? '', asFields(details))
  }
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

/** Awaits a request, and returns undefined if it fails with `not_found`. */
export async function ifFound<Result>(request: Promise<Result>): Promise<Result | undefined> {
  try {
    return await request
  } catch (error) {
    if (error instanceof CommandRejectedError && error.code === 'not_found') return undefined
    throw error
  }
}

function parseBaseUrl(node: string): URL {
  const withScheme = /^\w+:\/\//.test(node) ? node : `http://${node}`
  const url = URL.canParse(withScheme) ? new URL(withScheme) : undefined
  if (url === undefined || !/^https?:$/.test(url.protocol)) {
    throw new UsageError(`invalid node address ${node}: must be like ${defaultNodeUrl}`)
  }
  return url
}

async function readBody(response: IncomingMessage, node: string): Promise<string> {
  let text = ''
  try {
    for await (const chunk of response.setEncoding('utf8') as AsyncIterable<string>) text += chunk
  } catch (error) {
    throw toUnreachableError(error as Error, node, undefined)
  }
  return text
}

function notANode(node: string): UnreachableError {
  const message = `${node} does not respond like a Skein node`
  return new UnreachableError('no_node', message, 'Check the address in --node or SKEIN_NODE.')
}

function toUnreachableError(error: Error, node: string, signal: AbortSignal | undefined): Error {
  if (error instanceof UnreachableError || signal?.aborted === true) return error
  const { code = '' } = error as NodeJS.ErrnoException
  const reasons: Readonly<Record<string, string>> = {
    ECONNREFUSED: 'connection refused',
    ENOENT: 'no such socket',
    EACCES: 'permission denied',
    ENOTFOUND: 'host not found',
    ECONNRESET: 'connection reset',
  }
  const advice = `Start a node with \`${programName} up\`, or set its address with --node or SKEIN_NODE.`
  const hint = code === 'ECONNRESET' ? `${unknownOutcomeHint} ${advice}` : advice
  return new UnreachableError(
    'unreachable',
    `cannot reach the node at ${node}: ${reasons[code] ?? error.message}`,
    hint,
  )
}
