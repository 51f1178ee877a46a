/**
 * Measures the catch-up of a new node, beside the least that it could cost: copying the same rows from one LevelDB to
 * another, with a hash of each page. Both nodes run in this process, so its processor time covers sender and receiver.
 */
import { createHash } from 'node:crypto'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Level } from 'level'
import { openNode } from '../../src/index.ts'
import { spread } from '../harness/measure.ts'
import type { Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'

const recordsPerTransaction = 100
/** The first byte of the keys of entry rows; see docs/internals/storage.md. */
const entryTable = 5
const syncTimeoutMs = 600_000
const idleCheckMs = 100
const maxIdleChecks = 100

async function fill(dir: string, count: number): Promise<void> {
  await using node = await openNode({ dir, durability: 'os' })
  for (let from = 0; from < count; from += recordsPerTransaction) {
    await node.space('tasks').transact((tx) => {
      for (let i = from; i < from + recordsPerTransaction; i++) {
        const title = createHash('shake256', { outputLength: 90 }).update(String(i)).digest('base64url')
        tx.record(`t-${String(i).padStart(8, '0')}`).set({ status: 'done', at: i, owner: `agent-${i % 97}`, title })
      }
    }).durable
  }
}

async function processorMs(work: () => Promise<void>): Promise<number> {
  const before = process.cpuUsage()
  await work()
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1_000
}

/** Waits for the background work that follows the opening of a store, which is not part of either contender. */
async function untilIdle(): Promise<void> {
  for (let left = maxIdleChecks; left > 0; left--) {
    if ((await processorMs(() => sleep(idleCheckMs))) < idleCheckMs / 10) return
  }
}

async function catchUpMs(source: string, target: string, count: number): Promise<number> {
  await using sender = await openNode({ dir: source, listen: 'ws://127.0.0.1:0' })
  await untilIdle()
  return await processorMs(async () => {
    await using receiver = await openNode({
      dir: target,
      join: sender.status().listening,
      joinTimeoutMs: syncTimeoutMs,
    })
    const entries = receiver.status().spaces.find(({ name }) => name === 'tasks')?.entries
    if (entries !== count) throw new Error(`the new node has ${entries} of ${count} records`)
  })
}

async function copyMs(source: string, target: string): Promise<number> {
  const binary = { keyEncoding: 'buffer', valueEncoding: 'buffer' }
  await using from = new Level<Buffer, Buffer>(join(source, 'db'), binary)
  await using to = new Level<Buffer, Buffer>(target, { ...binary, writeBufferSize: 24 * 2 ** 20 })
  await Promise.all([from.open(), to.open()])
  await untilIdle()
  return await processorMs(async () => {
    const rows = from.iterator({ gte: Buffer.of(entryTable), lt: Buffer.of(entryTable + 1) })
    for (let page = await rows.nextv(1_000); page.length > 0; page = await rows.nextv(1_000)) {
      const batch = to.batch()
      const hash = createHash('sha256')
      for (const [key, row] of page) {
        hash.update(row)
        batch.put(key, row)
      }
      hash.digest()
      await batch.write()
    }
    await rows.close()
  })
}

async function measure(dir: string, { quick, progress }: Plan): Promise<Outcome> {
  const count = quick ? 50_000 : 200_000
  const [source, target] = [join(dir, 'source'), join(dir, 'target')]
  progress(`writing ${count} records`)
  await fill(source, count)
  const rounds: (readonly [catchUp: number, copy: number])[] = []
  while (rounds.length < (quick ? 2 : 5)) {
    progress(`round ${rounds.length + 1}`)
    const catchUp = await catchUpMs(source, target, count)
    await rm(target, { recursive: true })
    rounds.push([catchUp, await copyMs(source, target)])
    await rm(target, { recursive: true })
  }
  return {
    figures: [
      { name: 'catch-up / copy', unit: 'x', value: spread(rounds.map(([a, b]) => a / b)), goal: { atMost: 3 } },
      { name: 'catch-up', unit: 'ms', value: spread(rounds.map(([catchUp]) => catchUp)) },
      { name: 'copy', unit: 'ms', value: spread(rounds.map(([, copy]) => copy)) },
    ],
    notes: [`${count} records of four fields and about 200 bytes`],
  }
}

export const catchUp: Scenario = {
  name: 'catch-up beside a copy',
  measures: 'The processor time of both nodes until a new node has every record, beside a bare copy with hashing.',
  run: (plan) => inFolder((dir) => measure(dir, plan)),
}
