/** A fleet of real nodes, connected through a network that the test controls. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { newFleetKey } from '../../src/node/security/fleet-key.ts'
import type { Prng } from '../../src/base/prng.ts'
import { canIdentifyDiallers, processOf } from './dialler.ts'
import { Member } from './member.ts'
import { Namespaces } from './namespaces.ts'
import type { Network } from './network.ts'
import { freePort } from './ports.ts'
import { Proxies, clear, type Rule } from './proxy.ts'

export interface Settings {
  readonly count: number
  readonly home: string
  readonly chance: Prng
  /** The injected bug in every node. */
  readonly alteration?: string | undefined
  readonly way?: NetworkKind
  readonly transport?: TransportKind
  /** Wall clocks can be set. */
  readonly isAstray?: boolean
  /** Extra arguments for each node's `skein up`. */
  readonly words?: (index: number) => readonly string[]
}

export type NetworkKind = 'proxies' | 'namespaces'
/** The transport between the nodes. */
export type TransportKind = 'ws' | 'libp2p'

/** Stands for the source of every connection on systems other than Linux. */
const unknownDialler = -1

interface Verified {
  readonly equal: boolean
  readonly spaces: readonly {
    readonly space: string
    readonly root: string
    readonly peers: readonly { readonly node: string; readonly verdict: string; readonly keys: readonly string[] }[]
  }[]
}

export class Cluster {
  readonly members: readonly Member[]
  readonly network: Network
  readonly fleetKey: string
  #isClosed = false

  private constructor(members: readonly Member[], network: Network, fleetKey: string) {
    this.members = members
    this.network = network
    this.fleetKey = fleetKey
  }

  static async open({
    count,
    home,
    chance,
    alteration,
    way = 'proxies',
    transport = 'ws',
    isAstray = false,
    words = () => [],
  }: Settings): Promise<Cluster> {
    const members: Member[] = []
    const random = chance.fork(1)
    const network = way === 'namespaces' ? Namespaces.open(count) : await proxied(members, count, random)
    const places = Array.from({ length: count }, (_, node) => {
      const { advertise, ...place } = network.place(node)
      return { ...place, advertise: transport === 'ws' ? advertise : multiaddressOf(advertise) }
    })
    const fleetKey = newFleetKey()
    for (const [index, { listen, advertise, prefix }] of places.entries()) {
      const member = new Member({
        index,
        home: join(home, `node-${index}`),
        advertise,
        listen,
        prefix,
        isApart: way === 'namespaces',
        isAstray,
        transport,
        words: words(index),
        join: places.filter((_, other) => other !== index).map((place) => place.advertise),
      })
      member.alteration = alteration
      member.keys(fleetKey)
      members.push(member)
    }
    return new Cluster(members, network, fleetKey)
  }

  async start(index: number): Promise<void> {
    if (this.#isClosed) throw new Error('the fleet is closed: nobody starts any more')
    await this.member(index).start()
    this.network.up(index, true)
  }

  async end(index: number, signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
    await this.member(index).end(signal)
    this.network.up(index, false)
  }

  member(index: number): Member {
    const member = this.members[index]
    if (member === undefined) throw new Error(`there is no node ${index}`)
    return member
  }

  /** For every directed pair from one group to the other, and back unless `oneWay`. */
  between(some: readonly number[], others: readonly number[], rule: Partial<Rule>, oneWay = false): void {
    const whole = { ...clear, ...rule }
    for (const from of some) {
      for (const to of others) {
        if (from === to) continue
        this.network.set(from, to, whole)
        if (!oneWay) this.network.set(to, from, whole)
      }
    }
  }

  /** Partitions every node from all others. Unlike `between`, it also works where the proxies cannot identify diallers. */
  isolateAll(): void {
    const nodes = this.members.map(({ index }) => index)
    this.between([...nodes, unknownDialler], nodes, { cut: 'hold' })
  }

  async close(): Promise<void> {
    this.#isClosed = true
    for (const member of this.members) if (member.isPaused) member.resume()
    await Promise.all(this.members.map((member) => member.end('SIGKILL')))
    await this.network.close()
  }

  /** Returns nothing once every node reports that all are equal. After the timeout, returns what each node reports. */
  async equalWithin(timeoutMs: number): Promise<string | undefined> {
    const untilMs = performance.now() + timeoutMs
    for (;;) {
      const said = await Promise.all(this.members.map((member) => this.#unequal(member)))
      const wrong = said.filter((one) => one !== undefined)
      if (wrong.length === 0) return undefined
      if (performance.now() > untilMs) return wrong.join('\n')
      await sleep(300)
    }
  }

  async #unequal(member: Member): Promise<string | undefined> {
    const answer = await member.ask('GET', '/v1/verify', { timeoutMs: 20_000 })
    const who = `node ${member.index} (${member.node})`
    if (answer.kind !== 'answer' || answer.status !== 200) return `${who}: ${JSON.stringify(answer)}`
    const { equal, spaces } = answer.body as unknown as Verified
    const others = this.members.filter((other) => other !== member).map(({ node }) => node)
    for (const { space, peers } of spaces) {
      const missing = others.filter((node) => !peers.some((peer) => peer.node === node && peer.verdict === 'equal'))
      if (missing.length > 0)
        return `${who}: ${space} is not shown equal with ${missing.join(', ')}: ${JSON.stringify(peers)}`
    }
    return equal && spaces.length > 0 ? undefined : `${who}: ${JSON.stringify(answer.body)}`
  }

  /** Runs a command as a user would type it. */
  skein(...words: readonly string[]): Promise<{ readonly code: number; readonly out: string; readonly error: string }> {
    return new Promise((resolve) => {
      execFile(process.execPath, [cli, ...words], { timeout: 60_000 }, (failed, out, error) => {
        const code = failed === null ? 0 : typeof failed.code === 'number' ? failed.code : -1
        resolve({ code, out, error })
      })
    })
  }
}

/** `ws://host:port` as libp2p writes it. */
function multiaddressOf(address: string): string {
  const { hostname, port } = new URL(address)
  return `/ip4/${hostname}/tcp/${port}`
}

async function proxied(members: readonly Member[], count: number, random: Prng): Promise<Proxies> {
  const proxies = new Proxies(
    (port, localPort) => {
      if (!canIdentifyDiallers) return unknownDialler
      const pids = members.map((member) => member.pid ?? -1)
      const pid = processOf(port, localPort, pids)
      return pid === undefined ? undefined : pids.indexOf(pid)
    },
    () => random.below(1_000_000) / 1_000_000,
  )
  // A node reports only the address that it advertises, so its listen address is chosen here.
  for (let node = 0; node < count; node++) await proxies.open(node, await freePort())
  return proxies
}

const cli = fileURLToPath(new URL('../../packages/cli/main.ts', import.meta.url))
