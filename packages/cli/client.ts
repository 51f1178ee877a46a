/**
 * The CLI's HTTP client for a node. It uses only `node:http`, to keep the startup of short commands cheap. Throws
 * `UnreachableError` if the node does not respond, and `CommandRejectedError` if it responds with an error.
 */
import type { ClientRequest, IncomingMessage } from 'node:http'
import { urlToHttpOptions } from 'node:url'
import { SkeinError } from '../../src/base/errors.ts'
import { asFields, tryParseJson, asString } from '../../src/base/value.ts'
import type { SkeinClient } from '../client/client.ts'
import type { ResponseOf, ArgumentsOf, CallName, PagedCallName } from '../../src/service/calls.ts'
import { UnreachableError, CommandRejectedError, UsageError } from './command.ts'
import { programName } from './program.ts'
import { resolveNodeAddress, defaultNodeUrl } from './reach-node.ts'

/**
 * Default response timeout. Untuned: a loopback node responds in milliseconds, a remote one in tenths of a second. If
 * the request asks the node to wait, that time is added.
 */
export const responseTimeoutMs = 15_000
/** Timeout for long-running requests, such as anti-entropy with a remote peer or rewriting a store. Untuned. */
export const longRequestTimeoutMs = 300_000
/** Hint for a request that was sent but got no response. */
const unknownOutcomeHint = 'If that was a change, the node may have made it all the same: check before you repeat it.'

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
 * Arguments as the user typed them, with string literal types widened. The node validates the values and lists the
 * valid ones.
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
    ? [args?: AsTyped<ArgumentsOf<Name>>, ask?: WaitOptions]
    : [args: AsTyped<ArgumentsOf<Name>>, ask?: WaitOptions]

type WaitOptions = Pick<RequestOptions, 'timeoutMs' | 'signal'>

export class Client {
  readonly node: string
  readonly #base: URL
  /** Path of the node's Unix socket, if it is used instead of a TCP port. */
  readonly #socketPath: string | undefined
  readonly #config: ClientConfig

  constructor(config: ClientConfig) {
    this.node = config.node
    // A token read from a file ends with a newline.
    this.#config = { ...config, token: config.token?.trim() }
    if (/[^!-~]/.test(this.#config.token ?? ''))
      throw new UsageError('SKEIN_TOKEN has characters that are not allowed in a token')
    this.#socketPath = /^unix:(?:\/\/)?(.+)$/.exec(resolveNodeAddress(config.node))?.[1]
    this.#base = parseBaseUrl(this.#socketPath === undefined ? config.node : 'http://localhost')
  }

  /** The address in the form that `connect` accepts, which cannot resolve a data directory. */
  get address(): string {
    return this.#socketPath === undefined ? this.node : `unix:${this.#socketPath}`
  }

  /**
   * Runs an operation on the node. Argument and response types are derived from its definition in
   * `service/operations/`.
   *
   *     const { tasks } = await client.call('listTasks', { space: 'fleet', state: 'asking' })
   */
  call<Name extends CallName>(name: Name, ...[args, options]: CallArguments<Name>): Promise<ResponseOf<Name>> {
    const path = `/v1/call/${name}`
    const response = this.json('POST', path, { ...options, body: args ?? {} }).catch((error: unknown) => {
      if (error instanceof CommandRejectedError && error.message === `there is no POST ${path}`)
        return this.#callOverStream(name, args, options)
      throw error
    })
    return response as Promise<ResponseOf<Name>>
  }

  /** Fallback for version 0.2 nodes, which serve every operation on the stream but have no `/v1/call`. */
  async #callOverStream(name: CallName, args: unknown, { signal }: WaitOptions = {}): Promise<unknown> {
    const { operationsByName } = await import('../../src/service/operations/all-operations.ts')
    const { agent } = this.#config
    const takesAgent = 'agent' in Object(operationsByName.get(name)?.parameters['properties'])
    await using client = await this.connect()
    try {
      return await client.ask(name, { ...(takesAgent && { agent }), ...(args as object) }, signal)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      throw new CommandRejectedError(error.code, error.message, error.hint, error.details)
    }
  }

  /** Opens an application client, for commands that need a persistent connection. The module is loaded on demand. */
  async connect(): Promise<SkeinClient> {
    const { connect } = await import('../client/node.ts')
    const { token, agent } = this.#config
    return connect({
      node: this.address,
      tell: () => undefined,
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
      // Headers are ASCII, but agent names may not be.
      ...(agent !== undefined && { 'skein-agent': encodeURIComponent(agent) }),
      ...options.headers,
    }
    // Do not import node:http: the import evaluates all of its exports, among them a WebSocket client that costs 14 MB and 30
    // ms.
    const { request: send } = process.getBuiltinModule(this.#base.protocol === 'https:' ? 'node:https' : 'node:http')
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      const request: ClientRequest = send(
        {
          ...urlToHttpOptions(this.#base),
          // Do not build a URL: it would resolve `..`, which may be a key.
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
          const hint = `It may be busy, or the address is not a node: look at its log. ${unknownOutcomeHint}`
          request.destroy(
            new UnreachableError(
              'timeout',
              `${this.node} did not answer within ${(options.timeoutMs ?? 0) / 1000} s`,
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
    throw new UsageError(`${node} is not the address of a node, such as ${defaultNodeUrl}`)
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
  const message = `${node} does not answer as a Skein node would`
  return new UnreachableError('no_node', message, 'Check the address in --node or SKEIN_NODE.')
}

function toUnreachableError(error: Error, node: string, signal: AbortSignal | undefined): Error {
  if (error instanceof UnreachableError || signal?.aborted === true) return error
  const { code = '' } = error as NodeJS.ErrnoException
  const reasons: Readonly<Record<string, string>> = {
    ECONNREFUSED: 'no program listens there',
    ENOENT: 'there is no such socket',
    EACCES: 'this user may not open that socket',
    ENOTFOUND: 'no host has that name',
    ECONNRESET: 'it closed the connection',
  }
  const advice = `Start a node with \`${programName} up\`, or give its address with --node or SKEIN_NODE.`
  const hint = code === 'ECONNRESET' ? `${unknownOutcomeHint} ${advice}` : advice
  return new UnreachableError(
    'unreachable',
    `the node at ${node} cannot be reached: ${reasons[code] ?? error.message}`,
    hint,
  )
}
