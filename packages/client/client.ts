/** The client for a node in another process. Its API mirrors that of an embedded node. */
import { toHex } from '../../src/base/bytes.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { decodeValue } from '../../src/base/msgpack.ts'
import { checkOptions } from '../../src/base/options.ts'
import type { Value } from '../../src/base/value.ts'
import type { RuleSet } from '../../src/conflicts/rule-set.ts'
import type { SpaceDefinition } from '../../src/node/api/define-space.ts'
import type { SpaceSchemas } from '../../src/crdt/handles/schemas.ts'
import type { VerifiedSpace } from '../../src/service/fleet-view.ts'
import type { NodeView } from '../../src/service/service.ts'
import type { SpaceStatus } from '../../src/node/api/space-handle.ts'
import type { Caller, Grant } from '../../src/service/access-rights.ts'
import { maxTimerMs } from '../../src/base/waiting/safe-within.ts'
import type { ResponseOf, CallName, CallInput } from '../../src/service/calls.ts'
import { call } from './call.ts'
import { checkJson } from './json.ts'
import { targetOf, type Dial } from './link.ts'
import { Session, type ClientEvent, type SessionOptions } from './reconnecting-session.ts'
import { ClientConflicts } from './client-conflicts.ts'
import type { ClientMemory } from './memory.ts'
import type { AskOptions } from './remote-handles.ts'
import { ClientSpace } from './space.ts'

export interface ConnectOptions {
  /**
   * `http://host:port`, `https:`, or `unix:/path/of/node.sock`. Defaults to `SKEIN_NODE`, or else the default address
   * on this host.
   */
  readonly node?: string
  /** An agent token. A function is called again for each connection. */
  readonly token?: string | (() => string)
  /** The default agent for writes. With a token it is the token's agent, and any other name is rejected. */
  readonly agent?: string
  /**
   * How long `connect` waits for the node. With 0 it returns immediately, and requests wait until the node responds.
   */
  readonly timeoutMs?: number
  readonly signal?: AbortSignal
  /** Called when a connection opens or closes, and when a write fails whose receipt is not observed. */
  readonly tell?: (event: ClientEvent) => void
}

/** The default address of a node on this host. */
const defaultNodeUrl = 'http://127.0.0.1:7401'
const defaultConnectTimeoutMs = 10_000
const defaultCloseTimeoutMs = 5_000
const redeclareIntervalMs = 1_000

export class SkeinClient implements AsyncDisposable {
  /** Lists, watches and resolves the conflicts that merging could not reconcile. */
  readonly conflicts: ClientConflicts
  readonly #session: Session
  readonly #agent: string | undefined
  readonly #declared = new Map<string, { readonly rules: RuleSet; readonly atMs: number }>()
  /** The node to which the rules in `#declared` were sent. */
  #declaredNode: string | undefined = undefined

  /** @internal */
  constructor(session: Session, agent: string | undefined) {
    this.#session = session
    this.conflicts = new ClientConflicts(session, agent)
    this.#agent = agent
  }

  /** The shared memory of all agents, in the space `memory`, which the MCP tools also use. */
  get memory(): ClientMemory {
    return this.space('memory').memory
  }

  /** While `away`, the client redials the node and requests wait. */
  get state(): 'connected' | 'away' | 'closed' {
    return this.#session.state
  }

  /** The id of the connected node, or of the last one. */
  get node(): string | undefined {
    return this.#session.node
  }

  /** The number of outstanding requests. Above a limit, further requests are rejected with `busy`. */
  get waiting(): number {
    return this.#session.waiting
  }

  /**
   * Returns a handle to a space, without contacting the node; the first write creates the space. A definition adds
   * types to its entries, and its rules are declared unless the space already has them.
   */
  space<Schemas extends SpaceSchemas = SpaceSchemas>(
    name: string,
    definition?: SpaceDefinition<Schemas>,
  ): ClientSpace<Schemas> {
    const space = new ClientSpace<Schemas>(this.#session, name, this.#agent === undefined ? {} : { agent: this.#agent })
    if (definition?.rules !== undefined) this.#declare(name, definition.rules)
    return space
  }

  /**
   * Declares the rules ahead of the next request. This is repeated from time to time, since the space may have been deleted.
   * Declaring unchanged rules has no effect.
   */
  #declare(name: string, rules: RuleSet): void {
    const previous = this.#declared.get(name)
    const nowMs = Date.now()
    if (previous?.rules === rules && nowMs < previous.atMs + redeclareIntervalMs) return
    this.#declared.set(name, { rules, atMs: nowMs })
    const agent = this.#agent === undefined ? {} : { agent: this.#agent }
    this.#session
      .ask({ do: 'declare', space: name, ...declarationOf(rules), ...agent }, 'read')
      .catch((error: unknown) => {
        if (!(error instanceof SkeinError)) throw error
        this.#declared.delete(name)
        this.#session.tell({ kind: 'unseen', error, space: name, key: undefined })
      })
  }

  /**
   * @internal Called on each connection. Redeclares the rules if the node is a different one, which may not have them.
   */
  connected(node: string): void {
    const isAnother = this.#declaredNode !== undefined && this.#declaredNode !== node
    this.#declaredNode = node
    if (!isAnother) return
    const declared = [...this.#declared]
    this.#declared.clear()
    for (const [name, { rules }] of declared) this.#declare(name, rules)
  }

  /** The spaces of the node that this client may see. */
  async spaces(options: { readonly signal?: AbortSignal } = {}): Promise<readonly SpaceStatus[]> {
    return (await call(this.#session, 'spaces', {}, options.signal)).spaces
  }

  async spaceNames(): Promise<readonly string[]> {
    return (await this.spaces()).map(({ name }) => name)
  }

  /** Deletes a space with all its entries. Resolves to false if there is none. The name can be used again for a new space. */
  async deleteSpace(name: string, options: AskOptions = {}): Promise<boolean> {
    const { signal } = checkOptions(options, ['signal'])
    this.#session.check()
    const once = this.#session.nextWrite()
    try {
      await this.#session.ask({ do: 'deleteSpace', space: name, once }, 'write', signal)
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'not_found') return false
      throw error
    }
    this.#declared.delete(name)
    return true
  }

  /**
   * @internal Runs an operation by name. It may be resent after a lost connection, so a write needs an idempotency key.
   */
  ask(operation: string, args: Readonly<Record<string, unknown>>, signal?: AbortSignal): Promise<unknown> {
    return this.#session.ask({ do: operation, ...args }, 'read', signal)
  }

  /**
   * Runs any operation of the node by name, including those that have no method here; docs/reference/stream.md lists
   * them. The request may be resent after a lost connection, so give a write an `idempotencyKey`.
   *
   *     const { agents } = await client.call('agents', { space: 'fleet' })
   */
  call<Name extends CallName>(name: Name, args: CallInput<Name>, options: AskOptions = {}): Promise<ResponseOf<Name>> {
    const { signal } = checkOptions(options, ['signal'])
    checkJson(args)
    return call(this.#session, name, args, signal)
  }

  /** Returns this client's identity and permissions, as the node sees them. */
  async me(options: AskOptions = {}): Promise<Pick<Caller, 'id' | 'agent'> & { readonly grants: readonly Grant[] }> {
    return call(this.#session, 'me', {}, options.signal)
  }

  /** Returns the state of the node and its peers, including replication lag. */
  async status(options: AskOptions = {}): Promise<NodeView> {
    return call(this.#session, 'status', {}, options.signal)
  }

  /** Returns the events of the last few days, as this node observed them. `skein tonight` prints them as sentences. */
  async timeline({ signal, ...range }: AskOptions & { readonly from?: number; readonly to?: number } = {}): Promise<
    ResponseOf<'timeline'>
  > {
    return call(this.#session, 'timeline', range, signal)
  }

  /**
   * Has the node compare itself with its peers. Two replicas are equal if they have the same Merkle root at the same
   * version vector, and therefore the same content.
   */
  async verify(options: AskOptions & { readonly space?: string } = {}): Promise<readonly VerifiedSpace[]> {
    const { space, signal } = checkOptions(options, ['space', 'signal'])
    return (await call(this.#session, 'verify', { space }, signal)).spaces
  }

  /** Resolves when another request would be accepted. Await it after `busy`. */
  room(): Promise<void> {
    return this.#session.room()
  }

  /** Resolves when every request so far has succeeded or failed. */
  flush(): Promise<void> {
    return this.#session.flush()
  }

  /**
   * Rejects new requests, ends watches, and waits for requests in flight, by default for 5 s. Any that remain then
   * fail: with `closed` if they were never sent, or with `unanswered` for a write that was sent.
   */
  async close(options: { readonly timeoutMs?: number } = {}): Promise<void> {
    await this.#session.close(options.timeoutMs ?? defaultCloseTimeoutMs)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }
}

/** Implements `connect` over a runtime's WebSocket. */
export async function connectOver(dial: Dial, options: ConnectOptions): Promise<SkeinClient> {
  const {
    node = defaultNodeUrl,
    token,
    ...rest
  } = checkOptions(options, ['node', 'token', 'agent', 'timeoutMs', 'signal', 'tell'])
  const target = targetOf(node)
  return begin(dial, async () => ({ target, token: parseToken(typeof token === 'function' ? token() : token) }), rest)
}

/** Validates a token and trims it, since one read from a file usually ends with a newline. */
function parseToken(text: string | undefined): string | undefined {
  const token = text?.trim()
  if (token === undefined || /^[!-~]*$/.test(token)) return token
  throw new SkeinError('invalid_argument', 'the token has characters that are not allowed in a token', {
    argument: 'token',
  })
}

type ConnectionOptions = {
  readonly [Name in 'agent' | 'timeoutMs' | 'signal' | 'tell']?: ConnectOptions[Name] | undefined
}

/** Like `connect`, for callers that locate the node in another way. */
export async function begin(
  dial: Dial,
  where: SessionOptions['where'],
  { agent, timeoutMs = defaultConnectTimeoutMs, signal, tell = warn }: ConnectionOptions,
): Promise<SkeinClient> {
  let lastError: SkeinError | undefined
  const failure = Promise.withResolvers<never>()
  const session = new Session({
    dial,
    where,
    session: toHex(crypto.getRandomValues(new Uint8Array(12))),
    random: Math.random,
    tell(event) {
      if (event.kind === 'away') {
        lastError = event.error
        if (!event.error.retryable) failure.reject(event.error)
      }
      if (event.kind === 'connected') client.connected(event.node)
      tell(event)
    },
  })
  const client = new SkeinClient(session, agent)
  failure.promise.catch(() => undefined)
  session.dial()
  if (timeoutMs === 0) return client
  const deadline = setTimeout(
    () => {
      failure.reject(lastError ?? new SkeinError('peer_unreachable', `no node answered within ${timeoutMs} ms`))
    },
    Math.min(timeoutMs, maxTimerMs),
  )
  const stop = (): void => failure.reject(new SkeinError('aborted', 'connecting was aborted', {}, signal?.reason))
  signal?.addEventListener('abort', stop)
  if (signal?.aborted === true) stop()
  try {
    await Promise.race([session.connected(), failure.promise])
    return client
  } catch (error) {
    await client.close({ timeoutMs: 0 })
    throw error
  } finally {
    clearTimeout(deadline)
    signal?.removeEventListener('abort', stop)
  }
}

/** The default for `tell`: warns about failed writes whose receipts are not observed. */
function warn(event: ClientEvent): void {
  if (event.kind !== 'unseen') return
  const { space, key, conflict } = event
  const subject = conflict === undefined ? (key === undefined ? space : `${key} in ${space}`) : `conflict ${conflict}`
  const message = `a write of ${subject} failed: ${event.error.message}`
  const { process } = globalThis as Partial<typeof globalThis>
  if (process === undefined) console.warn(message)
  else process.emitWarning(message, 'SkeinWarning', event.error.code)
}

/** Reconstructs the argument of `defineSpace`, so that the rules can be declared again. */
function declarationOf({ bytes }: RuleSet): Readonly<Record<string, Value>> {
  const { version, rules, workflow } = decodeValue(bytes) as {
    readonly version: number
    readonly rules: readonly Readonly<Record<string, Value>>[]
    readonly workflow?: Readonly<Record<string, Value>>
  }
  // Omit `judged`: the node itself decides how rules are evaluated.
  return { ...workflow, version, rules: rules.map(({ judged: _judged, ...rule }) => rule) }
}
