// The application's backend: it serves the page, signs tokens and runs the agent. Edits never pass through it, because
// each editor talks to a Skein node directly. For the demo, it also starts the two nodes and injects the faults.
import { generateKeyPairSync, type KeyObject } from 'node:crypto'
import { once } from 'node:events'
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SignJWT } from 'jose'
import { build } from 'rolldown'
import type { ClientSpace, SkeinClient } from 'skein/client'
import { cluster, type Cluster } from 'skein/testing'
import { changePaymentTerm, writeClause } from './agent.ts'
import { template } from './template.ts'

const space = 'docs'
const key = 'agreement'
const agent = 'agent'
/** The agent works at the second node, like Bob. */
const agentNode = 1

interface Asset {
  readonly type: string
  readonly body: string
}

export interface Demo extends AsyncDisposable {
  readonly url: string
  readonly fleet: Cluster<SkeinClient>
}

export async function startDemo(port: number): Promise<Demo> {
  await using cleanup = new AsyncDisposableStack()
  const server = createServer().listen(port, '127.0.0.1')
  await once(server, 'listening')
  cleanup.defer(() => server.close().closeAllConnections())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`

  // The nodes get only the public key, so they can verify tokens but cannot issue any.
  const { privateKey, publicKey } = generateKeyPairSync('ed25519')
  const dir = await mkdtemp(join(tmpdir(), 'skein-editor-'))
  cleanup.defer(() => rm(dir, { recursive: true, force: true }))
  const keyFile = join(dir, 'issuer.pub')
  await writeFile(keyFile, publicKey.export({ type: 'spki', format: 'pem' }))

  const assets = await loadAssets()
  const args = ['--jwt-keys', keyFile, '--http-origins', url]
  const fleet = cleanup.use(await cluster(2, { processes: true, node: { args } }))
  await fleet.nodes[0].space(space).as({ agent: 'template' }).text(key).update(template()).reached()

  const backend = new Backend(url, fleet, privateKey, assets)
  server.on('request', (request, response) => void backend.serve(request, response))
  const resources = cleanup.move()
  return { url, fleet, [Symbol.asyncDispose]: () => resources.disposeAsync() }
}

class Backend {
  readonly #url: string
  readonly #fleet: Cluster<SkeinClient>
  readonly #issuerKey: KeyObject
  readonly #assets: ReadonlyMap<string, Asset>
  readonly #killed = new Set<number>()
  #isLinked = true

  constructor(url: string, fleet: Cluster<SkeinClient>, issuerKey: KeyObject, assets: ReadonlyMap<string, Asset>) {
    this.#url = url
    this.#fleet = fleet
    this.#issuerKey = issuerKey
    this.#assets = assets
  }

  async serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    try {
      const { pathname, searchParams } = new URL(request.url ?? '/', this.#url)
      const asset = this.#assets.get(pathname)
      if (asset !== undefined) return void response.writeHead(200, { 'content-type': asset.type }).end(asset.body)
      if (request.method !== 'POST' || request.headers.origin !== this.#url) throw new Error(`Open ${this.#url}`)
      response.end(JSON.stringify((await this.#call(pathname, searchParams)) ?? null))
    } catch (error) {
      response.writeHead(400).end((error as Error).message)
    }
  }

  async #call(path: string, query: URLSearchParams): Promise<unknown> {
    const node = Number(query.get('node'))
    switch (path) {
      case '/token':
        return this.#signToken(String(query.get('user')))
      case '/state':
        return this.#state()
      case '/agent/term':
        return changePaymentTerm(this.#agentSpace(), key)
      case '/agent/clause':
        return writeClause(this.#agentSpace(), key)
      case '/agent/undo':
        return this.#agentSpace().as({ agent: 'reviewer' }).text(key).undo({ agent })
      case '/keep':
        return this.#keep(String(query.get('id')), String(query.get('revision')), String(query.get('author')))
      case '/cut':
        this.#isLinked = false
        return this.#fleet.partition([0], [1], { mode: 'reset' })
      case '/heal':
        this.#isLinked = true
        return this.#fleet.heal()
      case '/kill':
        this.#killed.add(node)
        return this.#fleet.kill(node)
      case '/restart':
        await this.#fleet.restart(node)
        return this.#killed.delete(node)
      default:
        throw new Error(`There is no ${path}.`)
    }
  }

  /** A real backend takes the user from its session. Every node accepts the token, for this one document. */
  #signToken(user: string): Promise<string> {
    return new SignJWT({ grants: [`read,write:${space}/${key}`] })
      .setProtectedHeader({ alg: 'EdDSA' })
      .setSubject(user)
      .setAudience('skein')
      .setIssuedAt()
      .setExpirationTime('1h')
      .sign(this.#issuerKey)
  }

  async #state(): Promise<unknown> {
    const urls = [0, 1].map((node) =>
      this.#killed.has(node) ? null : `${this.#fleet.url(node).replace('http', 'ws')}/v1/hocuspocus/${space}`,
    )
    const conflicts = this.#anyNode()?.conflicts
    const [open] = await Array.fromAsync(conflicts?.list({ space, state: 'open' }) ?? [])
    return { urls, isLinked: this.#isLinked, conflict: open && (await conflicts?.get(open.id, { space })) }
  }

  /** Resolves a conflict in favour of one author. It fails if the conflict has changed since the page showed it. */
  async #keep(id: string, revision: string, author: string): Promise<void> {
    await this.#anyNode()?.conflicts.resolve(id, { space, revision, choice: { kind: 'pick', side: author } })
  }

  #anyNode(): SkeinClient | undefined {
    return this.#fleet.nodes.find((_client, node) => !this.#killed.has(node))
  }

  #agentSpace(): ClientSpace {
    if (this.#killed.has(agentNode)) throw new Error("The agent's node is down. Restart it first.")
    return (this.#fleet.nodes[agentNode] as SkeinClient).space(space).as({ agent })
  }
}

async function loadAssets(): Promise<ReadonlyMap<string, Asset>> {
  const pathOf = (name: string): string => join(import.meta.dirname, 'page', name)
  const { output } = await build({ input: pathOf('main.js'), platform: 'browser', write: false })
  return new Map([
    ['/', { type: 'text/html; charset=utf-8', body: await readFile(pathOf('index.html'), 'utf8') }],
    ['/style.css', { type: 'text/css', body: await readFile(pathOf('style.css'), 'utf8') }],
    ['/main.js', { type: 'text/javascript', body: output[0].code }],
  ])
}
