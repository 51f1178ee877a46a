/**
 * Every kind of memory client writes, corrects and removes facts about ten subjects on two nodes, while nodes are
 * killed and the network is partitioned. Afterwards every client must find exactly the facts that were acknowledged and
 * not removed.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { prng, type Prng } from '../../../src/base/prng.ts'
import { freePort } from '../../cluster/ports.ts'
import type { SkeinClient } from '../../../packages/client/index.ts'
import { cluster, type Cluster } from '../../../packages/testing/cluster/index.ts'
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
async function injectFaults(pair: Cluster<SkeinClient>, random: Prng, over: AbortSignal): Promise<number> {
  let count = 0
  while (!over.aborted) {
    await sleep(3_000 + random.below(5_000))
    const at = random.below(2)
    if (random.chance(0.5)) {
      await pair.kill(at)
      await pair.restart(at)
    } else {
      await pair.partition([0], [1])
      await sleep(500 + random.below(1_500))
      await pair.heal()
    }
    count++
  }
  return count
}

/** Runs the scenario and returns the violations. */
export async function trial({ clients, facts, faults, seed, log }: Plan): Promise<readonly string[]> {
  // The clients keep their URLs while the nodes restart, so the HTTP ports are fixed.
  const ports = [await freePort(), await freePort()]
  await using pair = await cluster(2, {
    processes: true,
    node: (at) => ({ args: ['--http', `127.0.0.1:${ports[at]}`, '--http-auth', 'none'] }),
  })
  const opened = await Promise.all(clients.map((open, at) => open(pair.url(at % 2))))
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
  await pair.converged({ timeoutMs: settleMs })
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
