/**
 * Every kind of memory client writes, corrects and removes facts about ten subjects on two nodes, while nodes are
 * killed and the network is partitioned. Afterwards every client must find exactly the facts that were acknowledged and
 * not removed.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { prng, type Prng } from '../../../src/base/prng.ts'
import { daemon, type Daemon } from '../../support/cli/cli.test-kit.ts'
import { freePort } from '../../cluster/ports.ts'
import { Proxies, clear } from '../../cluster/proxy.ts'
import type { MemoryClient } from './clients.ts'

export interface Plan {
  readonly clients: readonly ((node: string) => Promise<MemoryClient | undefined>)[]
  /** How many facts each client adds. */
  readonly facts: readonly number[]
  readonly faults: boolean
  readonly seed: number
  readonly log: (line: string) => void
}

const subjects = Array.from({ length: 10 }, (_, at) => `customer-${at}`)
/** How long to retry a call while its node is down. Untuned: ten times the startup time. */
const retryWindowMs = 120_000
/** How long the nodes may take to converge after the last fault. Untuned. */
const settleMs = 60_000

/** Two nodes, each behind a proxy that can partition the network. */
class Pair implements AsyncDisposable {
  readonly urls: string[] = []
  readonly #dir: string
  readonly #proxies: Proxies
  readonly #args: (readonly string[])[] = []
  readonly #nodes: Daemon[] = []

  private constructor(dir: string, proxies: Proxies) {
    this.#dir = dir
    this.#proxies = proxies
  }

  static async open(): Promise<Pair> {
    const ports = [await freePort(), await freePort()]
    // Each proxy is dialled by the other node only.
    const proxies: Proxies = new Proxies(
      (_remote, local) => (proxies.place(0).advertise.endsWith(`:${local}`) ? 1 : 0),
      () => 0.5,
    )
    const pair = new Pair(await mkdtemp(join(tmpdir(), 'skein-memory-clients-')), proxies)
    for (const [at, port] of ports.entries()) await proxies.open(at, port)
    for (const at of [0, 1]) {
      const { listen, advertise } = proxies.place(at)
      const http = `127.0.0.1:${await freePort()}`
      const join_ = ['--join', proxies.place(1 - at).advertise]
      pair.#args.push([
        '--dir',
        join(pair.#dir, String(at)),
        '--listen',
        listen,
        '--advertise',
        advertise,
        '--http',
        http,
        ...join_,
      ])
      pair.urls.push(`http://${http}`)
      await pair.start(at)
    }
    return pair
  }

  async start(at: number): Promise<void> {
    this.#nodes[at] = await daemon(this.#args[at] ?? [])
    this.#proxies.up(at, true)
  }

  async kill(at: number): Promise<void> {
    this.#proxies.up(at, false)
    await this.#nodes[at]?.stop('SIGKILL')
  }

  cut(isCut: boolean): void {
    for (const from of [0, 1]) this.#proxies.set(from, 1 - from, { ...clear, cut: isCut ? 'hold' : 'none' })
  }

  /** Resolves when both nodes have the same content. */
  async equal(): Promise<void> {
    const roots = async (): Promise<unknown[]> =>
      Promise.all(
        this.urls.map(
          async (url) => ((await (await fetch(`${url}/v1/spaces/memory`)).json()) as { readonly root?: string }).root,
        ),
      )
    const untilMs = Date.now() + settleMs
    for (;;) {
      const [one, other] = await roots()
      if (one !== undefined && one === other) return
      if (Date.now() > untilMs) throw new Error('the nodes did not converge')
      await sleep(100)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.#nodes) await node.stop('SIGKILL')
    await this.#proxies.close()
    await rm(this.#dir, { recursive: true, force: true })
  }
}

async function untilDone(call: () => Promise<void>): Promise<void> {
  const untilMs = Date.now() + retryWindowMs
  for (;;) {
    try {
      return await call()
    } catch (error) {
      if (Date.now() > untilMs) throw error
      await sleep(200)
    }
  }
}

/** Adds facts to `acknowledged`, by subject, once they are acknowledged. */
async function write(client: MemoryClient, count: number, acknowledged: Map<string, Set<string>>): Promise<void> {
  for (let at = 0; at < count; at++) {
    const about = subjects[at % subjects.length] as string
    const facts = acknowledged.get(about) as Set<string>
    const word = client.name.replaceAll(/\W/g, '')
    let text = `${about} ordered ${word}-${at}`
    await untilDone(() => client.add(about, text))
    if (at % 3 === 1) {
      const old = text
      text = `${about} returned ${word}-${at}`
      await untilDone(() => client.add(about, text, old))
    }
    if (at % 10 === 5) await untilDone(() => client.remove(about, text))
    else facts.add(text)
  }
}

/** Kills nodes and partitions the network until the signal aborts. Returns the number of faults. */
async function injectFaults(pair: Pair, random: Prng, over: AbortSignal): Promise<number> {
  let count = 0
  while (!over.aborted) {
    await sleep(3_000 + random.below(5_000))
    const at = random.below(2)
    if (random.chance(0.5)) {
      await pair.kill(at)
      await pair.start(at)
    } else {
      pair.cut(true)
      await sleep(500 + random.below(1_500))
      pair.cut(false)
    }
    count++
  }
  return count
}

/** Runs the scenario and returns the violations. */
export async function trial({ clients, facts, faults, seed, log }: Plan): Promise<readonly string[]> {
  await using pair = await Pair.open()
  const opened = await Promise.all(clients.map((open, at) => open(pair.urls[at % 2] as string)))
  const open = opened.flatMap((client, at) => (client === undefined ? [] : [{ client, count: facts[at] ?? 0 }]))
  const acknowledged = new Map(subjects.map((about) => [about, new Set<string>()]))
  const writing = open.map(async ({ client, count }) => {
    const startMs = Date.now()
    await write(client, count, acknowledged)
    log(`${client.name}: ${count} facts in ${Date.now() - startMs} ms`)
  })
  const written = Promise.all(writing)
  const over = new AbortController()
  void written.finally(() => over.abort()).catch(() => undefined)
  const count = faults ? await injectFaults(pair, prng(seed), over.signal) : 0
  await written
  await pair.equal()
  log(
    `${count} crashes and partitions injected; each client now searches for ${[...acknowledged.values()].reduce((sum, { size }) => sum + size, 0)} facts`,
  )
  const violations: string[] = []
  for (const { client } of open) {
    for (const [about, wanted] of acknowledged) {
      const found = new Set(await client.find(about, [...wanted]))
      for (const text of wanted) if (!found.has(text)) violations.push(`${client.name} does not find: ${text}`)
      for (const text of found) {
        if (text.startsWith(`${about} `) && !wanted.has(text))
          violations.push(`${client.name} finds what was removed: ${text}`)
      }
    }
    log(`${client.name} checked`)
    await client.close()
  }
  return violations
}
