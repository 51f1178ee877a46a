/** A new node whose first catch-up is interrupted neither becomes ready nor reports an entry as absent. */
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, test, vi } from 'vitest'
import { temporaryDir } from '../../../../test/support/service/http/server.test-kit.ts'
import { MemoryNetwork } from '../../../../test/support/transport/memory-transport.test-kit.ts'
import { CatchUpProgress } from '../../../anti-entropy/catch-up-progress.ts'
import { openNode, type OpenOptions } from '../../../open/open.ts'
import type { Connection, Transport } from '../../../transport/transport-interface.ts'
import { decodePacket, encodePacket } from '../../../wire/codec.ts'
import type { Frame, NodeId } from '../../../wire/frame-types.ts'
import { Machine } from '../../machine/machine.ts'
import type { SkeinNode } from '../../node.ts'

const dataFrames: ReadonlySet<Frame['kind']> = new Set(['deltas', 'snapshot-begin', 'snapshot-chunk'])
/** Several times what a node on this network takes to join, once nothing holds it back. */
const settleMs = 1_000

const until = (check: () => unknown): Promise<unknown> => vi.waitFor(check, { timeout: 60_000, interval: 10 })
const stateOf = (node: SkeinNode, peer: SkeinNode): unknown => node.machine.membership.member(peer.id as NodeId)?.state

function read(node: SkeinNode): unknown {
  try {
    return node.space('orders').record('o-1').get().value?.['status'] ?? 'absent'
  } catch (error) {
    return (error as { code: string }).code
  }
}

/** Starts a host `seed` with one record. Until `release`, no node that `start` opens receives any data. */
async function createFleet() {
  const stack = new AsyncDisposableStack()
  const folder = stack.use(await temporaryDir())
  const network = new MemoryNetwork()
  const lost = new Map<string, (frame: Frame) => boolean>()

  function transportOf(name: string): Transport {
    const transport = network.transport({ address: `memory:${name}` })
    const filtered = (opened: Parameters<Transport['listen']>[0]) => (connection: Connection) => {
      const handlers = opened(connection)
      const message = (bytes: Uint8Array): void => {
        const frames = decodePacket(bytes).frames.filter((frame) => lost.get(name)?.(frame) !== true)
        if (frames.length > 0) handlers.message(encodePacket(frames))
      }
      return { ...handlers, message }
    }
    const [listen, dial] = [transport.listen.bind(transport), transport.dial.bind(transport)]
    transport.listen = (opened) => listen(filtered(opened))
    transport.dial = (address, opened, signal) => dial(address, filtered(opened), signal)
    return transport
  }

  async function start(name: string, seeds: readonly string[], options: OpenOptions = {}): Promise<SkeinNode> {
    const join = seeds.map((seed) => `memory:${seed}`)
    const settings = { name, join, dir: folder.path(name), durability: 'os', observer: {}, joinTimeoutMs: 0 } as const
    return stack.use(await openNode({ ...settings, transports: [transportOf(name)], ...options }))
  }

  /** Starts a node that gets no data until `release`, and waits until it knows of the space. */
  async function startStarved(name: string, seeds: readonly string[]): Promise<SkeinNode> {
    lost.set(name, ({ kind }) => dataFrames.has(kind))
    const node = await start(name, seeds)
    await until(() => expect(node.replica.find('orders')).toBeDefined())
    return node
  }

  const seed = await start('seed', [])
  await seed.space('orders').record('o-1').set({ status: 'paid' }).durable
  const release = (name: string): void => void lost.delete(name)
  return { network, lost, seed, start, startStarved, release, [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

async function expectUnready(...nodes: readonly SkeinNode[]): Promise<void> {
  await sleep(settleMs)
  for (const node of nodes) {
    expect([node.status().membership.state === 'member', read(node)]).toEqual([false, 'catching_up'])
    const create = async (): Promise<unknown> => node.space('orders').as({ basedOn: '' }).record('o-1').set({ n: 1 })
    await expect(create()).rejects.toMatchObject({ code: 'catching_up' })
  }
}

async function expectJoined(node: SkeinNode): Promise<void> {
  await node.firstCatchUp.whenJoined(60_000)
  expect(read(node)).toBe('paid')
}

describe.concurrent('[S12] a new node waits for the data', () => {
  test('if the link to its seed returns while the seed still counts as dead', { tags: 'nightly' }, async () => {
    await using fleet = await createFleet()
    const node = await fleet.startStarved('new', ['seed'])
    fleet.network.partition(['memory:seed'])
    await until(() => expect(stateOf(node, fleet.seed)).toBe('dead'))
    fleet.lost.set('new', ({ kind }) => kind !== 'hello' && kind !== 'spaces')
    fleet.network.heal()
    await until(() => expect(node.machine.links.hasPeerAnnouncement).toBe(true))
    await expectUnready(node)
    fleet.release('new')
    await expectJoined(node)
  })

  test(
    'if the only member that it still reaches does not hold the space, until the holder is forgotten',
    { tags: 'nightly' },
    async () => {
      await using fleet = await createFleet()
      await fleet.start('partial', ['seed'], { spaces: ['other'], joinTimeoutMs: 60_000 })
      const nodes = await Promise.all(['new', 'newer'].map((name) => fleet.startStarved(name, ['seed', 'partial'])))
      await fleet.seed.close()
      await expectUnready(...nodes)
      const [node] = nodes as [SkeinNode]
      await until(() => expect(node.status().membership.reason).toContain('has yet to fetch 1 space from seed'))
      await node.peers.forget('seed')
      await node.firstCatchUp.whenJoined(60_000)
    },
  )

  test(
    'if it is restarted without its seeds, and founds no fleet with another new node',
    { tags: 'nightly' },
    async () => {
      await using fleet = await createFleet()
      const before = await fleet.startStarved('new', ['seed'])
      fleet.network.partition(['memory:seed'])
      await before.close()
      fleet.release('new')
      const nodes = [await fleet.start('new', []), await fleet.start('newer', ['new'])]
      await expectUnready(...nodes)
      fleet.network.heal()
      for (const node of nodes) await expectJoined(node)
    },
  )

  test('if it loses the founder that has the data', async () => {
    await using fleet = await createFleet()
    await fleet.seed.close()
    const [node] = await Promise.all([fleet.startStarved('new', ['seed']), fleet.start('seed', ['new'])])
    await until(() => expect(node.status().membership.reason).toContain('still fetching 1 space'))
    fleet.network.partition(['memory:seed'])
    await expectUnready(node)
  })

  test(
    'if its remaining source was empty when it first reported, and has joined since',
    { tags: 'nightly' },
    async () => {
      await using fleet = await createFleet()
      const other = await fleet.startStarved('other', ['seed'])
      const node = await fleet.startStarved('new', ['seed', 'other'])
      await expectUnready(node, other)
      fleet.release('other')
      await expectJoined(other)
      await until(() => expect(node.machine.links.peer(other.id as NodeId)).toMatchObject({ joiningSeeds: undefined }))
      fleet.network.partition(['memory:seed'])
      await expectUnready(node)
      fleet.release('new')
      await expectJoined(node)
    },
  )
})

test('[AE30] openNode outlasts joinTimeoutMs while its catch-up advances, and fails once that stalls', async () => {
  await using fleet = await createFleet()
  const progress = new CatchUpProgress()
  let isAdvancing = true
  using _ = vi.spyOn(Machine.prototype, 'catchUpProgress', 'get').mockImplementation(() => {
    if (isAdvancing) progress.steps++
    return progress
  })
  const [slow, stalled] = ['slow', 'stalled'].map((name) => {
    fleet.lost.set(name, ({ kind }) => dataFrames.has(kind))
    return fleet.start(name, ['seed'], { joinTimeoutMs: 1 }).then(read, (error: Error) => error.message)
  })
  await until(() => expect(progress.steps).toBeGreaterThan(40))
  fleet.release('slow')
  expect(await slow).toBe('paid')
  isAdvancing = false
  expect(await stalled).toContain('could not join the fleet, after 1 ms without progress')
})

test('[AE9] [AE33] a node that is restarted during its first catch-up says how far it is, and fetches only the rest', async () => {
  await using fleet = await createFleet()
  const orders = fleet.seed.space('orders')
  for (let i = 0; i < 1200; i++) orders.register(`k${i}`).set('x'.repeat(1000))
  await fleet.seed.flush()
  // The sender stalls a window after the sixth chunk. Without its digests, the receiver waits for it however long.
  let acknowledged = 0
  fleet.lost.set('new', ({ kind }) => kind === 'digest' && acknowledged > 0)
  fleet.lost.set('seed', (frame) => {
    if (frame.kind !== 'snapshot-ack') return false
    acknowledged = Math.max(acknowledged, frame.seq)
    return frame.seq > 6
  })
  const before = await fleet.start('new', ['seed'])
  await until(() => expect(acknowledged).toBeGreaterThan(6))
  await until(() => expect(before.status().membership.reason).toMatch(/1 space: \d+ KiB of about 1.2 MiB/))
  await before.close()
  let freshRequests = 0
  fleet.release('new')
  fleet.lost.set('seed', (frame) => {
    if (frame.kind === 'snapshot-request' && frame.after === '') freshRequests++
    return false
  })
  await expectJoined(await fleet.start('new', ['seed']))
  expect(freshRequests).toBe(0)
})

test('a transaction, an update and a history wait for the entry that they read', async () => {
  await using fleet = await createFleet()
  const node = await fleet.startStarved('new', ['seed'])
  // The usual limit of the wait could expire on a busy machine.
  node.firstCatchUp.wait = () => node.firstCatchUp.whenJoined(60_000)
  const orders = node.space('orders')
  const results = Promise.all([
    orders.transact((tx) => tx.record('o-1').get().exists),
    orders.transact(async (tx) => tx.record('o-1').get().exists),
    orders.record('o-1').update(() => undefined),
    orders.history('o-1'),
  ])
  fleet.release('new')
  expect(await results).toMatchObject([true, true, { value: { status: 'paid' } }, expect.any(Array)])
})
