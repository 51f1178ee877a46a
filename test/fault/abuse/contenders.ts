/** Bystanders on two nodes that race with conditional writes, on an entry that the attacker may read and on another. */
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../packages/client/index.ts'
import type { Found } from './neighbours.ts'

/** Several times what an attack can cost, so that a busy host passes. A stall lasts as long as the attack. */
const maxRaceMs = 5_000

export async function contenders(
  nodes: readonly { readonly node: string; readonly token: string }[],
  until: AbortSignal,
): Promise<Found> {
  await using stack = new AsyncDisposableStack()
  const spaces = await Promise.all(nodes.map(async (options) => stack.use(await connect(options)).space('shop')))
  const latenciesMs: number[] = []
  const rejected: string[] = []
  const race = async (key: string): Promise<void> => {
    const startedMs = performance.now()
    const reads = await Promise.all(spaces.map((space) => space.record(key).get({ latest: true })))
    const outcomes = await Promise.allSettled(reads.map((read) => read.update({ by: crypto.randomUUID() })))
    const winners = outcomes.filter(({ status }) => status === 'fulfilled').length
    const ms = performance.now() - startedMs
    latenciesMs.push(ms)
    if (winners !== 1) rejected.push(`a race for ${key} had ${winners} winners`)
    if (ms > maxRaceMs) rejected.push(`a race for ${key} took ${ms.toFixed(0)} ms`)
  }
  const keepRacing = async (key: string): Promise<void> => {
    for (; !until.aborted; await sleep(100))
      await race(key).catch((error: Error) => rejected.push(`a race for ${key} failed: ${error.message}`))
  }
  await Promise.all(['public/hot', 'private/hot'].map(keepRacing))
  return { latenciesMs, rejected }
}
