/**
 * Runs Maelstrom's workloads against Skein nodes, on a small harness that speaks its protocol and injects latency,
 * reordering and a partition.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { prng } from '../../../src/base/prng.ts'
import { Workbench } from './workbench.ts'

const latencyMs = 10

/** Sends requests to the nodes in turn, and partitions the first node after a quarter of them. */
async function sendThroughPartition(
  bench: Workbench,
  count: number,
  request: (node: string, number: number) => Promise<unknown>,
): Promise<void> {
  for (let number = 0; number < count; number++) {
    if (number === Math.floor(count / 4)) bench.partition(['n0'])
    await request(bench.nodes[number % bench.nodes.length] ?? '', number)
    if (number === Math.floor(count / 2)) await sleep(1_000)
  }
  expect(bench.dropped).toBeGreaterThan(0)
  bench.partition([])
}

async function until(
  bench: Workbench,
  predicate: (response: Readonly<Record<string, unknown>>) => boolean,
): Promise<void> {
  for (const node of bench.nodes) {
    while (!predicate(await bench.request(node, { type: 'read' }))) await sleep(50)
  }
}

const sorted = (value: unknown): number[] => [...(value as readonly number[])].sort((a, b) => a - b)
const first = (count: number): number[] => Array.from({ length: count }, (_, number) => number)

test('broadcast: every message reaches every node, even after a partition; unique-ids: no id is issued twice', async () => {
  await using bench = await Workbench.open(3, latencyMs, prng(1))
  for (const node of bench.nodes) {
    expect(await bench.request(node, { type: 'topology', topology: {} })).toMatchObject({ type: 'topology_ok' })
  }
  await sendThroughPartition(bench, 40, async (node, message) => {
    expect(await bench.request(node, { type: 'broadcast', message })).toMatchObject({ type: 'broadcast_ok' })
  })
  // The same fleet also serves unique-ids, and a request that no workload sends.
  const ids = new Set<unknown>()
  for (let number = 0; number < 60; number++) {
    ids.add((await bench.request(bench.nodes[number % 3] ?? '', { type: 'generate' }))['id'])
  }
  expect(ids.size).toBe(60)
  expect(await bench.request('n0', { type: 'txn' })).toMatchObject({ type: 'error', code: 10 })
  await until(bench, ({ messages }) => (messages as readonly number[]).length === 40)
  expect(sorted((await bench.request('n0', { type: 'read' }))['messages'])).toEqual(first(40))
})

test('g-set: an added element is read everywhere', async () => {
  await using bench = await Workbench.open(3, latencyMs, prng(2))
  await sendThroughPartition(bench, 40, async (node, element) => {
    expect(await bench.request(node, { type: 'add', element })).toMatchObject({ type: 'add_ok' })
  })
  await until(bench, ({ value }) => (value as readonly number[]).length === 40)
  expect(sorted((await bench.request('n1', { type: 'read' }))['value'])).toEqual(first(40))
})

test('g-counter and pn-counter: every node reads the sum of all increments, positive and negative', async () => {
  await using bench = await Workbench.open(3, latencyMs, prng(3))
  let sum = 0
  await sendThroughPartition(bench, 40, async (node, number) => {
    const delta = number % 3 === 0 ? -number : number
    sum += delta
    expect(await bench.request(node, { type: 'add', delta })).toMatchObject({ type: 'add_ok' })
  })
  await until(bench, ({ value }) => value === sum)
})
