/**
 * Programs, one through each door of the common memory, write, correct and remove facts about ten subjects on two nodes. Meanwhile nodes are killed and the
 * network between them is cut. Afterwards every fact that was acknowledged and not removed must be found through every door, and no other.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { prng, type Prng } from '../../../src/base/prng.ts'
import { daemon, type Daemon } from '../../support/cli/cli.test-kit.ts'
import { freePort } from '../../cluster/ports.ts'
import { Proxies, clear } from '../../cluster/proxy.ts'
import type { Door } from './clients.ts'

export interface Plan {
  readonly doors: readonly ((node: string) => Promise<Door | undefined>)[]
  /** How many facts each door adds. */
  readonly facts: readonly number[]
  readonly faults: boolean
  readonly seed: number
  readonly say: (line: string) => void
}

const subjects = Array.from({ length: 10 }, (_, at) => `customer-${at}`)
/** A call fails while its node is away. A guess: ten times as long as a start. */
const patienceMs = 120_000
/** Until both nodes are equal after the last fault. A guess. */
const settleMs = 60_000

/** Two nodes, each behind a proxy that can cut the network. */
class Pair implements AsyncDisposable {
  readonly urls: string[] = []
  readonly #dir: string
  readonly #proxies: Proxies
  readonly #words: (readonly string[])[] = []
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
    const pair = new Pair(await mkdtemp(join(tmpdir(), 'skein-doors-')), proxies)
    for (const [at, port] of ports.entries()) await proxies.open(at, port)
    for (const at of [0, 1]) {
      const { listen, advertise } = proxies.place(at)
      const http = `127.0.0.1:${await freePort()}`
      const join_ = ['--join', proxies.place(1 - at).advertise]
      pair.#words.push([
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
    this.#nodes[at] = await daemon(this.#words[at] ?? [])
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
      if (Date.now() > untilMs) throw new Error('the nodes are not equal')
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
  const untilMs = Date.now() + patienceMs
  for (;;) {
    try {
      return await call()
    } catch (error) {
      if (Date.now() > untilMs) throw error
      await sleep(200)
    }
  }
}

/** Adds facts to `kept`, by subject, once they are acknowledged. */
async function write(door: Door, count: number, kept: Map<string, Set<string>>): Promise<void> {
  for (let at = 0; at < count; at++) {
    const about = subjects[at % subjects.length] as string
    const facts = kept.get(about) as Set<string>
    const word = door.name.replaceAll(/\W/g, '')
    let text = `${about} ordered ${word}-${at}`
    await untilDone(() => door.add(about, text))
    if (at % 3 === 1) {
      const old = text
      text = `${about} returned ${word}-${at}`
      await untilDone(() => door.add(about, text, old))
    }
    if (at % 10 === 5) await untilDone(() => door.remove(about, text))
    else facts.add(text)
  }
}

/** Kills nodes and cuts the network until the signal, and returns how often. */
async function disturb(pair: Pair, random: Prng, over: AbortSignal): Promise<number> {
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

/** Returns what is wrong. */
export async function trial({ doors, facts, faults, seed, say }: Plan): Promise<readonly string[]> {
  await using pair = await Pair.open()
  const opened = await Promise.all(doors.map((open, at) => open(pair.urls[at % 2] as string)))
  const open = opened.flatMap((door, at) => (door === undefined ? [] : [{ door, count: facts[at] ?? 0 }]))
  const kept = new Map(subjects.map((about) => [about, new Set<string>()]))
  const writing = open.map(async ({ door, count }) => {
    const startMs = Date.now()
    await write(door, count, kept)
    say(`${door.name}: ${count} facts in ${Date.now() - startMs} ms`)
  })
  const written = Promise.all(writing)
  const over = new AbortController()
  void written.finally(() => over.abort()).catch(() => undefined)
  const count = faults ? await disturb(pair, prng(seed), over.signal) : 0
  await written
  await pair.equal()
  say(
    `${count} times a node was killed or the network was cut; now each door looks for ${[...kept.values()].reduce((sum, { size }) => sum + size, 0)} facts`,
  )
  const wrong: string[] = []
  for (const { door } of open) {
    for (const [about, wanted] of kept) {
      const found = new Set(await door.find(about, [...wanted]))
      for (const text of wanted) if (!found.has(text)) wrong.push(`${door.name} does not find: ${text}`)
      for (const text of found) {
        if (text.startsWith(`${about} `) && !wanted.has(text))
          wrong.push(`${door.name} finds what was removed: ${text}`)
      }
    }
    say(`${door.name} has looked`)
    await door.close()
  }
  return wrong
}
