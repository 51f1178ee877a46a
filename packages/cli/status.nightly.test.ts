/** What `skein status` exits with: rolling upgrades wait for its 0. */
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { daemon, skein, type Daemon, type CliResult } from '../../test/support/cli/cli.test-kit.ts'
import { describeSyncStatus, sampleSyncStatus } from './commands/fleet-status.ts'
import type { PeerView } from '../../src/service/fleet-view.ts'
import type { NodeView } from '../../src/service/service.ts'

const ask = ({ ready }: Daemon, ...words: readonly string[]): Promise<CliResult> =>
  skein(words, { environment: { SKEIN_NODE: ready.http } })

test('a node that reaches none of the nodes to join is not synced; a node without peers is', async () => {
  await using folder = await temporaryDir()
  await using alone = await daemon(['--dir', join(folder.dir, 'alone')])
  expect((await ask(alone, 'status')).code).toBe(0)
  await using lost = await daemon(['--dir', join(folder.dir, 'lost'), '--join', 'ws://127.0.0.1:9'])
  const reason = 'cannot dial ws://127.0.0.1:9: connect ECONNREFUSED'
  let said = await ask(lost, 'status')
  while (!said.out.includes(reason)) said = await ask(lost, 'status')
  const { code, out } = said
  expect(code).toBe(1)
  expect(out).toMatch(/^synced {2}no, waiting: cannot dial ws:\/\/127\.0\.0\.1:9: /m)
  expect(out).toContain(`\njoin    ${reason}`)
  expect((await ask(lost, 'peers')).err).toContain(reason)
})

test('a node that reaches none of its former peers is not synced, until they are forgotten', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'one')
  await using one = await daemon(['--dir', dir])
  await using other = await daemon(['--dir', join(folder.dir, 'other'), '--join', one.ready.listen[0] ?? ''])
  while (!(await ask(one, 'status')).out.includes('yes, with 1 peer'));
  expect((await ask(one, 'status')).code).toBe(0)
  await other.stop()
  await one.stop()
  await using again = await daemon(['--dir', dir])
  const { code, out, err } = await ask(again, 'status')
  expect(code).toBe(1)
  expect(out).toMatch(/^synced {2}no: 1 of 2 nodes unreachable since \d\d:\d\d \(down, or a partition\)/m)
  expect(err).toContain(`peers forget ${other.ready.node}`)
  expect((await ask(again, 'peers', 'forget', other.ready.node)).code).toBe(0)
  expect((await ask(again, 'status')).code).toBe(0)
})

const quiet = {
  node: 'a',
  origin: 'a.1',
  state: 'open',
  membership: { state: 'member' },
  waitingBytes: 0,
  spaces: [],
  peers: [],
  fleet: { gaps: 0, lagMs: 0, queueBytes: 0 },
  join: [],
  addresses: [],
} as Partial<NodeView> as NodeView

test('missing changes are reported only if they stay missing, not while they arrive', async () => {
  const said = async (...looks: readonly Partial<NodeView['fleet']>[]): Promise<string> => {
    const left = looks.map((fleet) => ({ ...quiet, fleet: { ...quiet.fleet, ...fleet } }))
    const { status, isFlowing } = await sampleSyncStatus(() => Promise.resolve(left.shift() as NodeView))
    expect(left).toEqual([])
    return describeSyncStatus(status, isFlowing).line
  }
  const [few, others] = [{ gaps: 3, lagMs: 2 }, 'no peers known']
  expect(await said({ gaps: 0 })).toBe(others)
  expect(await said(few, few)).toBe(others)
  expect(await said(few, { gaps: 3, lagMs: 305 })).toContain('no: missing 3 changes from peers')
})

test('[FL16] members that are away and lack changes are named, beside those that can be reached', () => {
  const peer = {
    node: 'b',
    state: 'alive',
    missing: { locally: 0, onPeer: 0 },
    onRoster: true,
    queueBytes: 0,
    nameCollisions: [],
    unreplicatedSpaces: 0,
  } as Partial<PeerView> as PeerView
  const lines = (peers: readonly PeerView[]): unknown => describeSyncStatus({ ...quiet, peers }).line
  const dead: PeerView = { ...peer, node: 'c', state: 'dead', missing: { locally: 0, onPeer: 5 } }
  expect(lines([peer, dead])).toBe(
    'unknown: 1 of 3 nodes unreachable (down, or a partition): c (5 changes unacknowledged)',
  )
  expect(lines([{ ...peer, nameCollisions: ['s'] }])).toBe('no: peers have a different space of the same name: s at b')
  expect(lines([peer, { ...peer, node: 'd', unreplicatedSpaces: 2 }])).toBe(
    "no: 2 spaces of d exceeded this node's limits; see the log",
  )
  const many = Array.from({ length: 9 }, (_, at) => ({ ...dead, node: `d${at}` }))
  expect(lines([peer, ...many])).toBe(
    'unknown: 9 of 11 nodes unreachable (down, or a partition): d0 (5 changes unacknowledged), d1 (5 changes unacknowledged), d2 (5 changes unacknowledged) and 6 more',
  )
  // Nobody waits for him any more.
  expect(lines([peer, { ...dead, onRoster: false, diskless: true }])).toBe('yes, with 1 peer')
})
