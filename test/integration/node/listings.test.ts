// @module-tag nightly
/**
 * Listings on real nodes under writes, kills and restarts. Every transaction moves an amount from one counter to
 * another, so the counters always sum to zero, as must every listing.
 */
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { prng, type Prng } from '../../../src/base/prng.ts'
import { daemon, type Daemon } from '../../support/cli/cli.test-kit.ts'
import { connect, type SkeinClient } from '../../../packages/client/index.ts'
import { freePort } from '../../cluster/ports.ts'
import { sized } from '../../support/random-runs.ts'

const rounds = sized(6, 200)
const accounts = 60
/** Transactions of one writer that are not acknowledged yet. */
const inFlight = 30
const killEvery = 20
const compareEvery = 5
const equalWithinMs = 60_000

type Balances = Readonly<Record<string, number>>

class Site implements AsyncDisposable {
  readonly #words: readonly string[]
  readonly #chance: Prng
  readonly url: string
  #daemon: Daemon | undefined
  #client: SkeinClient | undefined
  #writing: Promise<void> | undefined
  #isWriting = false

  constructor(dir: string, port: number, http: number, others: readonly number[], random: Prng) {
    this.url = `http://127.0.0.1:${http}`
    this.#chance = random
    this.#words = [
      '--dir',
      dir,
      '--listen',
      `127.0.0.1:${port}`,
      '--http',
      `127.0.0.1:${http}`,
      ...others.flatMap((other) => ['--join', `ws://127.0.0.1:${other}`]),
    ]
  }

  async start(): Promise<void> {
    this.#daemon = await daemon(this.#words)
    this.#client ??= await connect({ node: this.url, agent: 'teller', timeoutMs: 120_000 })
  }

  async kill(): Promise<void> {
    await this.#daemon?.stop('SIGKILL')
  }

  write(): void {
    this.#isWriting = true
    this.#writing ??= this.#write()
  }

  async rest(): Promise<void> {
    this.#isWriting = false
    await this.#writing
    this.#writing = undefined
  }

  async #write(): Promise<void> {
    const bank = this.client.space('bank')
    while (this.#isWriting) {
      const receipts = Array.from({ length: inFlight }, () =>
        bank.transact((tx) => {
          const by = 1 + this.#chance.below(9)
          tx.counter(`account-${this.#chance.below(accounts)}`).incr(by)
          tx.counter(`account-${this.#chance.below(accounts)}`).incr(-by)
        }),
      )
      await Promise.all(receipts.map(({ durable }) => durable))
    }
  }

  get client(): SkeinClient {
    if (this.#client === undefined) throw new Error('the node was not started')
    return this.#client
  }

  async listed(): Promise<Balances> {
    const balances: Record<string, number> = {}
    for await (const { key, value } of this.client.space('bank').entries()) balances[key] = Number(value)
    return balances
  }

  /** Returns undefined while the node is down. */
  async listedOverHttp(): Promise<Balances | undefined> {
    try {
      const response = await fetch(`${this.url}/v1/spaces/bank/entries?limit=1000`)
      const { entries = [] } = (await response.json()) as {
        readonly entries?: readonly { readonly key: string; readonly value: number }[]
      }
      return Object.fromEntries(entries.map(({ key, value }) => [key, value]))
    } catch (error) {
      if (error instanceof TypeError) return undefined
      throw error
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#client?.close({ timeoutMs: 0 })
    await this.kill()
  }
}

const sumOf = (balances: Balances): number => Object.values(balances).reduce((sum, value) => sum + value, 0)

async function equal(sites: readonly Site[]): Promise<void> {
  const untilMs = performance.now() + equalWithinMs
  for (const { client } of sites) {
    for (;;) {
      const verdicts = await client.verify({ space: 'bank' })
      const peers = verdicts.flatMap((verdict) => verdict.peers)
      if (peers.length === sites.length - 1 && peers.every(({ verdict }) => verdict === 'equal')) break
      if (performance.now() > untilMs) throw new Error(`not equal in time: ${JSON.stringify(verdicts)}`)
      await sleep(100)
    }
  }
}

test.each([1, 2])(
  '[R21] no listing on %i real nodes shows a partial transaction, even while nodes write and are killed',
  async (count) => {
    const random = prng(count)
    await using folder = await mkdtempDisposable(join(tmpdir(), 'skein-listings-'))
    await using stack = new AsyncDisposableStack()
    const ports = await Promise.all(Array.from({ length: count }, freePort))
    const sites: Site[] = []
    for (const [at, port] of ports.entries()) {
      const others = ports.filter((other) => other !== port)
      sites.push(stack.use(new Site(join(folder.path, String(at)), port, await freePort(), others, random)))
    }
    await Promise.all(sites.map((site) => site.start()))
    const checkSum = (round: number, source: string, balances: Balances | undefined): void => {
      if (balances !== undefined) expect(sumOf(balances), `round ${round}, ${source}`).toBe(0)
    }
    for (let round = 1; round <= rounds; round++) {
      for (const site of sites) site.write()
      const killed = round % killEvery === 0 ? (sites[random.below(count)] as Site) : undefined
      const listings = sites.flatMap((site, at) => [
        site.listed().then((balances) => checkSum(round, `client of node ${at}`, balances)),
        site.listedOverHttp().then((balances) => checkSum(round, `HTTP of node ${at}`, balances)),
      ])
      await sleep(random.below(20))
      if (killed !== undefined) {
        await killed.kill()
        await killed.start()
      }
      await Promise.all(listings)
      if (round % compareEvery !== 0) continue
      await Promise.all(sites.map((site) => site.rest()))
      await equal(sites)
      const [first, ...others] = await Promise.all(sites.map((site) => site.listed()))
      checkSum(round, 'after all were equal', first)
      for (const other of others) expect(other, `round ${round}: equal nodes list alike`).toEqual(first)
    }
    await Promise.all(sites.map((site) => site.rest()))
  },
  180_000 + 2_000 * rounds,
)
