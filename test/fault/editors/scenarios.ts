/** Who edits in a session, and what goes wrong meanwhile. To add a scenario, add an entry to `scenarios`. */
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { exportLines, importLines } from '../../../src/index.ts'
import { nodes, until, type Session } from './session.ts'
import { storedText, type Role } from './writers.ts'

export interface Scenario {
  readonly description: string
  readonly roles: readonly Role[]
  readonly forbidsConflicts?: boolean
  play(session: Session): Promise<void>
}

/** The size of each space's log. Only `overflowLog` exceeds it. */
export const retentionBytes: number = 512 * 1024

const people: readonly Role[] = [
  { name: 'ada', kind: 'person', client: 'hocuspocus' },
  { name: 'bob', kind: 'person', client: 'hocuspocus' },
  { name: 'cyd', kind: 'person', client: 'hocuspocus' },
  { name: 'dan', kind: 'person', client: 'yjs' },
  { name: 'eva', kind: 'person', client: 'yjs' },
]

const everyone: readonly Role[] = [
  ...people,
  { name: 'quoter', kind: 'agent', client: 'replace' },
  { name: 'binder', kind: 'agent', client: 'bind' },
  { name: 'streamer', kind: 'agent', client: 'hocuspocus' },
]

export const scenarios: Readonly<Record<string, Scenario>> = {
  typing: {
    description: 'connected people only type, which must open no conflict',
    roles: people,
    forbidsConflicts: true,
    play: (session) => session.edit(() => sleep(1500), 0),
  },
  connected: {
    description: 'people and agents type, erase, split, join and remove blocks, over slow links',
    roles: everyone,
    async play(session) {
      await session.fleet.delay(session.random.below(80), { jitterMs: 20 })
      await session.edit(() => sleep(2000))
    },
  },
  offline: {
    description: 'writers go offline, edit on, and return at any node',
    roles: everyone,
    play: (session) => session.edit(() => roam(session)),
  },
  partition: {
    description: 'the same while one node is partitioned',
    roles: everyone,
    play: (session) =>
      session.edit(async () => {
        await pause(session)
        await isolate(session, session.random.pick(['reset', 'blackhole'] as const))
        await roam(session)
        session.note('ends the partition')
        await session.fleet.heal()
        await pause(session)
      }),
  },
  failover: {
    description: 'a node is killed; some of its writers die with it, and the others change nodes',
    roles: everyone,
    play: (session) =>
      session.edit(async () => {
        const { random } = session
        const node = random.pick(nodes)
        await pause(session)
        await kill(session, node, 0.5)
        const stranded = session.writers.filter((writer) => writer.node === undefined)
        for (const writer of stranded) await writer.connect(random.pick(nodes.filter((other) => other !== node)))
        await pause(session)
      }),
  },
  orphan: {
    description: 'a node dies with its writers just after their last keys, and no edit follows',
    roles: everyone,
    async play(session) {
      const node = session.random.pick(nodes)
      await session.edit(() => pause(session))
      for (const writer of session.writers) if (writer.node === node) await writer.edit('type')
      await sleep(50)
      await kill(session, node)
    },
  },
  blackout: {
    description: 'all nodes and all writers die at once, during a partition',
    roles: everyone,
    play: (session) =>
      session.edit(async () => {
        await isolate(session, 'reset')
        await pause(session)
        await pause(session)
        await Promise.all(nodes.map((node) => kill(session, node)))
      }),
  },
  snapshot: {
    description: 'a partition outlasts the log, so that a node must catch up by snapshot',
    roles: everyone,
    async play(session) {
      const node = await isolate(session, 'reset')
      const before = await snapshotsReceived(session, node)
      await session.edit(() => sleep(1500))
      await overflowLog(session, (node + 1) % nodes.length)
      session.note('ends the partition')
      await session.fleet.heal()
      await session.edit(() => pause(session))
      await until(async () =>
        (await snapshotsReceived(session, node)) > before ? undefined : `node ${node} received no snapshot`,
      )
      session.note(`confirms that node ${node} received a snapshot`)
    },
  },
  rewrite: {
    description: 'an agent deletes the document and writes it again, while a partitioned node has writers',
    roles: everyone,
    async play(session) {
      const { random } = session
      await session.edit(() => sleep(random.below(600)))
      const cutOff = await isolate(session, random.pick(['reset', 'blackhole'] as const))
      const node = (cutOff + 1) % nodes.length
      // A client that keeps its copy would bring the old document back, which the guarantees state.
      await session.leave(session.writers.filter((writer) => writer.node !== cutOff))
      await until(async () => {
        const texts = await Promise.all(
          nodes.filter((each) => each !== cutOff).map((each) => storedText(session, each)),
        )
        return texts[0] === texts[1] ? undefined : 'the two connected nodes differ'
      })
      await session.edit(async () => {
        await sleep(random.below(400))
        await session.delete(node)
        await sleep(random.below(400))
        await session.create(node, 'v')
        await sleep(random.below(400))
      })
      await session.leave(session.writers)
      session.note('ends the partition')
      await session.fleet.heal()
      await session.join(everyone.slice(0, 3).map((role) => ({ ...role, name: `new${role.name}` })))
      await session.edit(() => pause(session))
    },
  },
  import: {
    description: 'an earlier export replaces the space while all edit, perhaps in a partition',
    roles: everyone,
    play: (session) =>
      session.edit(async () => {
        const { fleet, random, space } = session
        const lines = await Array.fromAsync(exportLines(fleet.member(random.pick(nodes)).handle, { spaces: [space] }))
        if (random.chance(0.5)) await isolate(session, 'reset')
        await pause(session)
        await replace(session, lines)
        // A client that keeps its copy hides a loss, by sending that again.
        for (const writer of session.writers) writer.die()
        await replace(session, lines)
      }),
  },
  medley: {
    description: 'several of the above in one document, which lives long enough to be compacted',
    roles: everyone,
    async play(session) {
      for (const name of ['offline', 'snapshot', 'connected', 'partition', 'failover'])
        await scenarios[name]?.play(session)
    },
  },
}

const pause = ({ random }: Session): Promise<void> => sleep(400 + random.below(600))

async function replace(session: Session, lines: readonly string[]): Promise<void> {
  const node = session.random.pick(nodes)
  session.note(`imports at node ${node}`)
  await importLines(session.fleet.member(node).handle, lines, { replace: true })
  await pause(session)
}

async function roam({ random, writers }: Session): Promise<void> {
  for (let step = 0; step < 10; step++) {
    const writer = random.pick(writers)
    if (writer.node !== undefined && random.chance(0.6)) writer.disconnect()
    else await writer.connect(random.pick(nodes))
    await sleep(random.below(400))
  }
}

async function isolate(session: Session, mode: 'reset' | 'blackhole'): Promise<number> {
  const node = session.random.pick(nodes)
  session.note(`partitions node ${node} (${mode})`)
  await session.fleet.partition([node], { mode })
  return node
}

/** Sends SIGKILL to a node. Each of its writers survives, offline, with the probability `survival`. */
async function kill(session: Session, node: number, survival = 0): Promise<void> {
  session.note(`kills node ${node}`)
  // The node dies first, so that it cannot react to the closing of its sockets.
  const killed = session.fleet.kill(node)
  for (const writer of session.writers.filter((each) => each.node === node)) {
    if (session.random.chance(survival)) writer.disconnect()
    else writer.die()
  }
  await killed
}

/** Writes more than a log retains for an unreachable node, which is four times `retentionBytes`. */
async function overflowLog(session: Session, node: number): Promise<void> {
  session.note(`overflows the log at node ${node}`)
  const filler = session.fleet.member(node).handle.space(session.space).register('filler')
  for (let count = 0; count < 40; count++) {
    await filler.set(randomBytes(retentionBytes / 8).toString('base64')).reached({ peers: 1 })
  }
  await until(async () => {
    const spaces = await Promise.all(session.fleet.nodes.map((each) => each.spaces()))
    const isOver = spaces.flat().some(({ name, logBytes }) => name === session.space && logBytes > 4 * retentionBytes)
    return isOver ? 'a node has not pruned its log' : undefined
  })
}

async function snapshotsReceived({ fleet }: Session, node: number): Promise<number> {
  const response = await fetch(`${fleet.url(node)}/metrics`, {
    headers: { authorization: `Bearer ${fleet.token(node)}` },
  })
  return Number(/step="snapshot-receive",outcome="done"[^}]*\} (\d+)/.exec(await response.text())?.[1] ?? 0)
}
