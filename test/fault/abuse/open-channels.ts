/** Everything that a token can keep open to follow the entries of a tenant, each with the text that it has received. */
import { once } from 'node:events'
import { request } from 'node:http'
import type { Duplex } from 'node:stream'
import { cbor } from '@automerge/automerge-repo'
import { StreamClient } from '../../support/service/http/stream.test-kit.ts'
import { bearerOf, fileTokenOf } from '../../support/service/token-file.test-kit.ts'
import { connectBare, message } from '../../support/service/yjs-clients.test-kit.ts'
import type { Arguments } from './marked-arguments.ts'
import { placesIn, sharedSpace as space } from './two-tenants.ts'

export interface Channel {
  readonly name: string
  text: string
  /** Shows that a change has arrived, if the channel carries no values. */
  readonly sign: RegExp | undefined
}

export const mcpHeaders = { accept: 'application/json, text/event-stream', 'content-type': 'application/json' }
const clientInfo = { name: 'tenant', version: '1' }
export const initialize = { protocolVersion: '2025-06-18', capabilities: {}, clientInfo }
const resourceUpdated = /resources\/updated/

export function rpc(method: string, params: object): string {
  return JSON.stringify({ jsonrpc: '2.0', id: crypto.randomUUID(), method, params })
}

export function hasNews({ text, sign }: Channel): boolean {
  return sign === undefined ? placesIn(text).has('news') : sign.test(text)
}

export class OpenChannels implements AsyncDisposable {
  readonly all: Channel[] = []
  readonly #url: string
  readonly #agent: string
  readonly #stack = new AsyncDisposableStack()

  constructor(url: string, agent: string) {
    this.#url = url
    this.#agent = agent
  }

  /** Follows the entries `TENANT/1` and the prefix of their records. `since` is a token from which watches replay. */
  async follow(tenant: string, since: string): Promise<void> {
    const [key, prefix] = [`rec/${tenant}/1`, `rec/${tenant}/`]
    const watches = {
      key: { key, values: true },
      prefix: { prefix, values: true },
      replay: { prefix, values: true, since },
      'live query': { prefix, initial: true },
    }
    for (const [name, args] of Object.entries(watches)) {
      await this.#subscribe(`watch: ${name}`, { do: 'watch', ...args })
      await this.#fetch(
        `GET /v1/watch: ${name}`,
        `/v1/watch?${String(new URLSearchParams({ space, ...args } as never))}`,
      )
    }
    await this.#subscribe('watch: groups', { do: 'watch', prefix, values: true, groups: true })
    await this.#subscribe('watch: space', { do: 'watch', values: true, since })
    await this.#subscribe('watch: presence', { do: 'watch', presence: true })
    await this.#subscribe('watchText', { do: 'watchText', key: `text/${tenant}/1`, stateVector: 'AA==' })
    await this.#subscribe('watchConflicts', { do: 'watchConflicts' }, /"opened"/)
    await this.#fetch('GET /v1/watch/presence', `/v1/watch/presence?space=${space}`)
    await this.#fetch('GET /v1/conflicts/watch', `/v1/conflicts/watch?space=${space}`, {}, /"opened"/)
    await this.#edit(tenant)
    await this.#subscribeOverMcp(`skein://entries/${space}/${key}`)
  }

  /** A grant on the key of a watch must not pass for its prefix, nor the reverse. */
  async mix(since: string): Promise<void> {
    for (const range of [
      { key: 'rec/zeta/1', prefix: 'rec/acme/' },
      { key: 'rec/acme/1', prefix: 'rec/' },
    ])
      for (const form of [{ values: true, since }, { initial: true }, { presence: true }])
        await this.#subscribe('watch: mixed', { do: 'watch', ...range, ...form })
  }

  /** Starts the requests that wait for a task, and for the next change after `since`. */
  wait(tenant: string, since: string): void {
    const args = { space, prefix: `rec/${tenant}/`, since }
    const post = (name: string, path: string, body: string): void =>
      void this.#fetch(name, path, { method: 'POST', headers: mcpHeaders, body }).catch(() => undefined)
    post('changes', '/v1/call/changes', JSON.stringify({ ...args, values: true, waitMs: 60_000 }))
    post(
      'nextTask',
      '/v1/call/nextTask',
      JSON.stringify({ space, names: [`${tenant}-${this.#agent}`], waitMs: 60_000 }),
    )
  }

  #add(name: string, sign?: RegExp): (data: Uint8Array) => void {
    const channel: Channel = { name, text: '', sign }
    this.all.push(channel)
    return (data) => void (channel.text += Buffer.from(data).toString('latin1'))
  }

  async #subscribe(name: string, args: Arguments, sign?: RegExp): Promise<void> {
    const stream = this.#stack.use(await StreamClient.open(this.#url, { headers: bearerOf(this.#agent) }))
    stream.socket.on('message', this.#add(name, sign))
    await stream.request({ space, ...args })
  }

  /** Resolves once the response has begun. */
  async #fetch(name: string, path: string, init: RequestInit = {}, sign?: RegExp): Promise<Response> {
    const receive = this.#add(name, sign)
    const stop = this.#stack.adopt(new AbortController(), (each) => each.abort())
    const headers = { ...bearerOf(this.#agent), ...(init.headers as object) }
    const response = await fetch(this.#url + path, { ...init, headers, signal: stop.signal })
    response.body?.pipeTo(new WritableStream({ write: receive })).catch(() => undefined)
    return response
  }

  async #edit(tenant: string): Promise<void> {
    const [key, token] = [`text/${tenant}/1`, fileTokenOf(this.#agent)]
    const noState = Uint8Array.of(0)
    const peer = { senderId: `${this.#agent} ${tenant}`, targetId: 'node' }
    const sockets = {
      yjs: [`/${key}?token=${token}`, message(0, 0, noState)],
      hocuspocus: ['', message(key, 2, 0, token), message(key, 0, 0, noState)],
      automerge: [
        `?token=${token}`,
        cbor.encode({ ...peer, type: 'join', peerMetadata: {}, supportedProtocolVersions: ['1'] }),
        cbor.encode({
          ...peer,
          type: 'request',
          documentId: `doc/${tenant}/1`,
          data: Uint8Array.of(0x42, 0, 0, 1, 0, 0, 0),
        }),
      ],
    } as const
    for (const [name, [rest, ...messages]] of Object.entries(sockets)) {
      const { socket, closed } = this.#stack.use(await connectBare(this.#url, `/v1/${name}/${space}${rest}`))
      socket.on('message', this.#add(name))
      for (const each of messages) socket.send(each)
      await Promise.race([once(socket, 'message'), closed])
    }
  }

  /** In the protocols of 2026 and 2025, and as `skein mcp` does. */
  async #subscribeOverMcp(uri: string): Promise<void> {
    const post = (name: string, body: string, more: object = {}): Promise<Response> =>
      this.#fetch(name, '/mcp', { method: 'POST', headers: { ...mcpHeaders, ...more }, body }, resourceUpdated)
    const _meta = {
      'io.modelcontextprotocol/protocolVersion': '2026-07-28',
      'io.modelcontextprotocol/clientInfo': clientInfo,
      'io.modelcontextprotocol/clientCapabilities': {},
    }
    const listen = rpc('subscriptions/listen', { _meta, notifications: { resourceSubscriptions: [uri] } })
    await post('MCP listen', listen, { 'mcp-protocol-version': '2026-07-28', 'mcp-method': 'subscriptions/listen' })

    const send = async (body: string, more: object = {}): Promise<Headers> => {
      const headers = { ...bearerOf(this.#agent), ...mcpHeaders, ...more }
      const response = await fetch(`${this.#url}/mcp`, { method: 'POST', headers, body })
      await response.text()
      return response.headers
    }
    const session = { 'mcp-session-id': (await send(rpc('initialize', initialize))).get('mcp-session-id') ?? '' }
    await send(rpc('resources/subscribe', { uri }), session)
    this.#fetch('MCP session', '/mcp', { headers: { ...mcpHeaders, ...session } }, resourceUpdated).catch(
      () => undefined,
    )

    const headers = { ...bearerOf(this.#agent), connection: 'upgrade', upgrade: 'mcp' }
    const [, relay] = (await once(request(`${this.#url}/mcp?suffix=a`, { headers }).end(), 'upgrade')) as [
      unknown,
      Duplex,
    ]
    this.#stack.defer(() => void relay.destroy())
    relay.on('data', this.#add('MCP relay', resourceUpdated)).on('error', () => undefined)
    for (const line of [rpc('initialize', initialize), rpc('resources/subscribe', { uri })]) {
      relay.write(`${line}\n`)
      await once(relay, 'data')
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync()
  }
}
