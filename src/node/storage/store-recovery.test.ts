/** A node whose store cannot be read for a while, or whose redo log is damaged. */
import { randomBytes } from 'node:crypto'
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { SkeinError } from '../../base/errors.ts'
import { openComposed } from '../../open/features.ts'
import { openLevelStore } from '../../store/level.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import type { Store } from '../../store/store-interface.ts'
import { openWsTransport } from '../../transport/ws.ts'
import { encodePacket } from '../../wire/codec.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import type { SkeinNode } from '../node.ts'

async function open(store: Store, seed?: SkeinNode): Promise<SkeinNode> {
  const node = await openComposed({
    store,
    agent: 'ada',
    durability: store.supports.durability,
    retention: { retentionMs: 1e12, retentionBytes: 1e12 },
    cacheBytes: 1,
    randomId: () => randomBytes(8).toString('hex'),
    now: Date.now,
    network: {
      transports: [openWsTransport({ listen: ['ws://127.0.0.1:0'] })],
      join: seed?.status().addresses ?? [],
      zone: '',
      fleet: 'f1ee7f1ee7f1ee70',
      holds: () => true,
    },
  })
  onTestFinished(() => node.close())
  return node
}

/** Makes reads fail as they do while the store is being reopened after a full disk. Returns the function that ends it. */
function reopen(store: Store): () => void {
  const spies = (['get', 'range', 'snapshot'] as const).map((method) =>
    vi.spyOn(store, method).mockImplementation(() => {
      throw new SkeinError('busy', 'the store is being reopened')
    }),
  )
  return () => spies.forEach((spy) => spy.mockRestore())
}

test('[N4] a peer may write and delete spaces while the store is being reopened', async () => {
  const a = await open(openMemoryStore())
  const b = await open(openMemoryStore(), a)
  await b.synced()
  for (const name of ['kept', 'scratch']) b.space(name).record('k').set({ n: 1 })
  await b.synced()

  const reopened = reopen(a.store)
  b.space('kept').record('k').set({ n: 2 })
  b.space('new').record('k').set({ n: 3 })
  await b.deleteSpace('scratch')
  await expect.poll(() => a.replica.find('scratch')).toBeUndefined()
  reopened()

  await b.synced()
  expect(['kept', 'new'].map((name) => a.space(name).read('k')?.value)).toEqual([{ n: 2 }, { n: 3 }])
  expect([a.status().state, a.replica.audit.head.next]).toEqual(['open', 2])
})

test('[N4] a peer may pull old deltas while the store is being reopened', async () => {
  const a = await open(openMemoryStore())
  const b = await open(openMemoryStore(), a)
  await b.synced()
  for (let count = 0; count < 10; count++) {
    a.space('s').register('k').set(randomBytes(100_000))
    await a.flush()
  }
  await a.synced()

  const reopened = reopen(a.store)
  const after = [{ origin: a.replica.origin, seq: 0 }]
  const bytes = encodePacket([{ kind: 'pull', space: a.replica.open('s').id, after, graft: false }])
  a.driver.feed({ kind: 'message', link: a.machine.links.peer(b.id as NodeId)!.link, bytes })
  expect(vi.spyOn(a.store, 'get')).toHaveBeenCalled()
  reopened()
  expect(a.status().state).toBe('open')
})

test('[N10] after a damaged redo record, a node continues from its checkpoint and reuses no dot', async () => {
  await using folder = await temporaryDir()
  const [dir, image] = [folder.path('data'), folder.path('image')]
  const b = await open(openMemoryStore())
  const a = await open(await openLevelStore({ dir, hasPeers: true }), b)
  await a.synced()
  a.space('s').counter('n').incr(1)
  const reason = 'only in the redo log'
  let redo = Buffer.alloc(0)
  let writes = 1
  // A write skips the redo log if it coincides with a change that needs a checkpoint.
  for (; !redo.includes(reason); writes++) {
    expect(writes).toBeLessThan(50)
    await a.flush()
    rmSync(image, { recursive: true, force: true })
    cpSync(dir, image, { recursive: true })
    await a.space('s').as({ reason }).counter('n').incr(1).durable
    redo = readFileSync(join(dir, 'redo'))
  }
  // The image is now what a crash would leave, except for one bit.
  redo[redo.indexOf(reason)]! ^= 1
  writeFileSync(join(image, 'redo'), redo)
  await a.synced()
  await a.close()

  await expect(openLevelStore({ dir: image })).rejects.toThrow(
    /broken record.*database is intact\. Only the writes after the last checkpoint at 20.*skein up --quarantine/,
  )
  const store = await openLevelStore({ dir: image, hasPeers: true, onCorruption: 'quarantine' })
  expect(store.opening.warnings).toEqual([expect.stringContaining('continues without the writes after')])
  const [kept = ''] = readdirSync(folder.dir).filter((name) => name.endsWith('.redo'))
  expect(readFileSync(folder.path(kept)).equals(redo)).toBe(true)
  await using recovered = await open(store)
  const counter = recovered.space('s').counter('n')
  expect([recovered.id, counter.get().value]).toEqual([a.id, writes - 1])
  // The node writes before it has learned of the lost write.
  counter.incr(100)

  recovered.driver.feed({ kind: 'discovered', node: b.id as NodeId, address: b.status().addresses[0]! })
  const total = writes + 100
  await expect.poll(() => [counter.get().value, b.space('s').counter('n').get().value]).toEqual([total, total])
})

test('[N10] a redo log that is missing after a clean stop costs no write', async () => {
  await using folder = await temporaryDir()
  const dir = folder.path('data')
  const first = await open(await openLevelStore({ dir }))
  first.space('s').counter('n').incr()
  await first.close()
  rmSync(join(dir, 'redo'))

  await expect(openLevelStore({ dir })).rejects.toThrow(/redo log is missing.*none after a clean stop/)
  const second = await open(await openLevelStore({ dir, onCorruption: 'quarantine' }))
  await second.space('s').counter('n').incr()
  await second.close()
  await using third = await open(await openLevelStore({ dir }))
  expect(third.space('s').counter('n').get().value).toBe(2)
})
