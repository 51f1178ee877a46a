/**
 * Calls an endpoint outside the node: an application function, a webhook or a command. Each receives one JSON document
 * and responds with one, within time and size limits. If it hangs, crashes or sends too much, the call fails.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { createHmac } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import { limits } from '../base/limits.ts'
import { fromForeignJson, jsonOf } from '../base/encoding/json.ts'
import { tryParseJson } from '../base/encoding/value.ts'
import { unlessAborted } from '../base/async/timers.ts'
import { isPrivateUrl, notAllowed, publicLookup } from './ssrf-guard.ts'

export type Endpoint =
  | { readonly kind: 'function'; readonly call: (body: never, signal: AbortSignal) => unknown }
  | {
      readonly kind: 'webhook'
      readonly url: string
      /** Signs each request. Without a secret the receiver cannot verify the sender. */
      readonly secret?: string | undefined
      /** Allows URLs on this host and in private networks. */
      readonly allowPrivate?: boolean
      readonly headers?: Readonly<Record<string, string>>
      /** The maximum response size. The default is `limits.responseBytes`. */
      readonly maxResponseBytes?: number
    }
  /** Reads the document from standard input and writes its response to standard output. No shell is involved. */
  | { readonly kind: 'command'; readonly command: readonly string[] }

/** The receiver rejected the request permanently, so a retry would not help. */
export class NonRetryableError extends Error {}

/** The webhook responded with status 413. It works, and may accept a smaller request. */
export class RequestTooLarge extends NonRetryableError {}

interface EndpointRequest {
  /** The idempotency key. All attempts at a call have the same key, so that the receiver can detect duplicates. */
  readonly key: string
  readonly body: unknown
  readonly timeoutMs: number
  readonly signal: AbortSignal
  readonly now: () => number
}

export async function callEndpoint(endpoint: Endpoint, request: EndpointRequest): Promise<unknown> {
  const signal = AbortSignal.any([request.signal, AbortSignal.timeout(request.timeoutMs)])
  switch (endpoint.kind) {
    case 'function':
      return await unlessAborted(endpoint.call(request.body as never, signal), signal)
    case 'webhook':
      return await post(endpoint, request, signal)
    case 'command':
      return await run(endpoint.command, request, signal)
  }
}

function reasonOf({ reason }: AbortSignal): Error {
  return reason instanceof Error ? reason : new Error(String(reason))
}

/** The signature that the receiver checks. It covers the time, so an intercepted request cannot be replayed later. */
function signatureOf(secret: string, atMs: number, body: string): string {
  return `t=${atMs},v1=${createHmac('sha256', secret).update(`${atMs}.${body}`).digest('hex')}`
}

async function post(
  {
    url,
    secret,
    allowPrivate = false,
    headers,
    maxResponseBytes = limits.responseBytes,
  }: Endpoint & { readonly kind: 'webhook' },
  { key, body, now }: EndpointRequest,
  signal: AbortSignal,
): Promise<unknown> {
  const target = new URL(url)
  if (!allowPrivate && isPrivateUrl(url)) throw new NonRetryableError(notAllowed(target.hostname, '').message)
  const text = JSON.stringify(jsonOf(body))
  // Loaded lazily, because importing node:http also evaluates a WebSocket client, which would slow down every start.
  const { request: send } = process.getBuiltinModule(target.protocol === 'https:' ? 'node:https' : 'node:http')
  const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>()
  const sent = send(
    target,
    {
      method: 'POST',
      signal,
      // Open a new connection for every call, so that the SSRF check sees the address that is actually used.
      agent: false,
      ...(!allowPrivate && { lookup: publicLookup }),
      headers: {
        'content-type': 'application/json',
        'content-length': Buffer.byteLength(text),
        'user-agent': 'skein',
        'idempotency-key': key,
        ...headers,
        ...(secret !== undefined && { 'skein-signature': signatureOf(secret, now(), text) }),
      },
    },
    resolve,
  )
  sent.on('error', reject)
  sent.end(text)
  const response = await promise
  const { statusCode = 0 } = response
  // Redirects are not followed: they could lead anywhere.
  if (statusCode >= 300) {
    response.resume()
    const mayRetry = statusCode >= 500 || [408, 425, 429].includes(statusCode)
    const message = `${target.host} responded with status ${statusCode}`
    if (statusCode === 413) throw new RequestTooLarge(message)
    throw mayRetry ? new Error(message) : new NonRetryableError(message)
  }
  return parseResponse(await readText(response, maxResponseBytes, () => sent.destroy()))
}

async function run(command: readonly string[], { key, body }: EndpointRequest, signal: AbortSignal): Promise<unknown> {
  signal.throwIfAborted()
  const [file = '', ...args] = command
  const child = spawn(file, args, {
    stdio: ['pipe', 'pipe', 'ignore'],
    // Start the command in its own process group, so that its child processes can be killed with it.
    detached: true,
    env: { PATH: process.env['PATH'], SKEIN_KEY: key },
  })
  const { promise: ended, resolve, reject } = Promise.withResolvers<number | null>()
  child.on('error', reject)
  child.on('close', resolve)
  ended.catch(() => undefined)
  // Kill the process group and close the output pipe. A descendant that has left the group may still hold the pipe
  // open, and the call must not wait for it.
  const kill = (): void => {
    killGroup(child)
    child.stdout.destroy(reasonOf(signal))
  }
  signal.addEventListener('abort', kill, { once: true })
  try {
    // Ignore errors on standard input, because a command may exit without reading it.
    child.stdin.on('error', () => undefined)
    child.stdin.end(JSON.stringify(jsonOf(body)))
    const text = await readText(child.stdout, limits.responseBytes, () => killGroup(child))
    const status = await ended
    if (status !== 0) throw new Error(`${file} exited with ${status ?? 'a signal'}`)
    return parseResponse(text)
  } finally {
    signal.removeEventListener('abort', kill)
  }
}

function killGroup(child: ChildProcess): void {
  if (child.pid === undefined) return
  try {
    process.kill(-child.pid, 'SIGKILL')
  } catch {
    // The system has no process groups, or the group is empty.
    child.kill('SIGKILL')
  }
}

async function readText(stream: AsyncIterable<Buffer>, maxBytes: number, abort: () => void): Promise<string> {
  const pieces: Buffer[] = []
  let size = 0
  for await (const piece of stream) {
    size += piece.length
    if (size > maxBytes) {
      abort()
      throw new NonRetryableError(`the response exceeds ${maxBytes} bytes`)
    }
    pieces.push(piece)
  }
  return Buffer.concat(pieces).toString()
}

/** Parses a response leniently, since many receivers return plain text such as `ok`, or nothing. */
function parseResponse(text: string): unknown {
  const value = tryParseJson(text)
  return value === undefined && text.trim() !== '' ? text.slice(0, 1024) : fromForeignJson(value)
}
