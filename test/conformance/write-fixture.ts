/**
 * Writes the fixture of this version: a data directory with every kind of record, its backup, and the protocol vectors.
 * Real nodes write most of it. A bare replica then adds the states that a node is in only for a moment.
 */
import assert from 'node:assert/strict'
import { existsSync, readFileSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { join, sep } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { brotliCompressSync } from 'node:zlib'
import { createWorker, type ResourceAdapter } from '../../packages/worker/index.ts'
import { TokenBudget } from '../../src/conflicts/driver/token-budget.ts'
import { requireOperation, requireType, typeOf } from '../../src/crdt/types/all-types.ts'
import type { Dot } from '../../src/crdt/version-vector.ts'
import { newJoinToken, type OpenOptions, type SkeinNode } from '../../src/index.ts'
import { backupBytes } from '../../src/node/storage/backup-stream.ts'
import { readNodeId, restoredKey } from '../../src/node/storage/identity-rows.ts'
import { headOf, positionsOf } from '../../src/replica/log/origin-position-codec.ts'
import type { Replica } from '../../src/replica/replica.ts'
import { localKey, prefixRange } from '../../src/replica/rows/row-keys.ts'
import { LeafRanges, SnapshotStaging } from '../../src/replica/snapshots/snapshot-merge.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { openLevelStore } from '../../src/store/level.ts'
import { allRows } from '../../src/store/store-interface.ts'
import type { Body } from '../e2e/upgrade/api.ts'
import { fill } from '../e2e/upgrade/sample-data.ts'
import { MapRows, bodyOf, commit, openReplica, snapshotOf } from '../support/replica/rows.test-kit.ts'
import { incrementOnce, openFixtureNode, readData, readNode, setClock, type FixtureNode } from './frozen-answers.ts'
import { fixturePath, unpackDirectory, type Fixture, type PackedDirectory } from './frozen-files.ts'
import { protocolVectors } from './protocol-vectors.ts'

/** At noon, so that no daily refill or schedule comes due while a test reads the fixture. */
const writtenAtMs = Date.UTC(2026, 5, 15, 12)
const dayMs = 86_400_000
const patient = { timeoutMs: 60_000 }

const rules = [
  ...['field', 'delete', 'race', 'claim', 'stale', 'text', 'document', 'question'].map((rule) => ({ rule })),
  { rule: 'exclusive', prefix: 'order/', field: 'status', values: [['done', 'cancelled']] },
  { rule: 'transition', prefix: 'order/', field: 'status', steps: { open: ['done', 'cancelled'] } },
  { rule: 'effect', prefix: 'refund/', receipt: 'receipt' },
  { rule: 'unique', prefix: 'user/', field: 'email' },
  { rule: 'bound', prefix: 'stock', max: 10 },
  { rule: 'bound', name: 'beds', prefix: 'stay/', by: ['room'], count: true, max: 2 },
  { rule: 'overlap', prefix: 'stay/', start: 'from', end: 'to', where: { lost: null }, loser: { lost: true } },
  { rule: 'check', prefix: 'stay/', require: { to: { gt: { field: 'from' } } } },
  { rule: 'reference', prefix: 'order/', field: 'user', to: 'user/' },
  { rule: 'schema', prefix: 'user/', schema: { required: ['email'] } },
  { rule: 'meaning', prefix: 'notes', detector: 'judge' },
]

async function until(isDone: () => boolean | Promise<boolean>): Promise<void> {
  for (const endMs = performance.now() + patient.timeoutMs; !(await isDone()); await sleep(50))
    assert.ok(performance.now() < endMs, `timed out: ${isDone.toString()}`)
}

async function useFeatures({ node, call }: FixtureNode): Promise<void> {
  await call('PUT', '/v1/spaces/features', { version: 1, rules })
  await call('PUT', '/v1/spaces/features/schemas', { schemas: { 'card/': { record: { required: ['status'] } } } })
  const space = node.space('features')
  await space.createIndex({ prefix: 'card/', fields: ['status'] })
  for (const key of ['card/1', 'card/2', 'card/3']) await space.record(key).set({ status: 'open' })
  await space.record('card/3').get().update({ status: 'done' })
  await space.record('stay/1').set({ room: 1, from: '2027-03-01', to: '2027-03-04' })
  await space.as({ ttlMs: dayMs }).register('expiring').set('for a day')
  await space.register('bytes').set(Uint8Array.of(0, 255))
  // Large enough to be stored in chunks.
  for (let at = 0; at < 12; at++) await space.log('größer 😀').append(`${at} ${'x'.repeat(1000)}`)
  await space.text('contract').insert(0, 'Pay within 7 days.')
  await space.text('contract').saveVersion('signed')
  await space.as({ agent: 'cyd' }).text('contract').replace('7', '30')
  await space.register('secret').set('leaked')
  await space.purge('secret')
  await space.record('rate/deploy').set({ limit: 100, perMs: dayMs })
  const task = 'deploy/1'
  await call('POST', '/v1/tasks/features', { task, input: 1, exclusive: true })
  const { task: taken } = await call('POST', '/v1/tasks/features/next', { names: ['deploy'], waitMs: 30_000 })
  await call('POST', '/v1/tasks/features/finish', { task, attempt: (taken as Body)['attempt'], result: 'ok' })
}

/** Lets a reconciler record one resource that differs from its desired state. */
async function recordDrift(node: SkeinNode): Promise<void> {
  const space = node.space('cloud')
  const worker = createWorker(space)
  const cloud: ResourceAdapter = {
    async *list() {
      yield { id: 'm-1', desiredId: 'acme', fields: { size: 'small' } }
    },
  }
  await worker.reconciler('machine', { adapters: { cloud }, graceMs: 0 }).setDesired('acme', { size: 'large' })
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  await until(() => space.has('.skein/seen/machine/acme') && space.has('.skein/seen/machine'))
  stop.abort()
  await working
}

/** Both nodes make these writes while the other is down. */
async function writeRivals(node: SkeinNode, agent: string): Promise<void> {
  const space = node.space('features').as({ agent })
  for (const key of ['card/1', 'card/2']) await space.record(key).set({ status: `with ${agent}` })
  await space.record(`user/${agent}`).set({ email: 'one@example.com' })
  await space.counter('stock').incr(6)
}

/** Resolves one conflict, and takes another through every other stage. */
async function handleConflicts({ conflicts }: SkeinNode): Promise<void> {
  // The deleted space exists again only once its values are rescued.
  const list = async (name: string, prefix = '') =>
    (await Array.fromAsync(conflicts.list({ prefix }))).filter(({ space }) => space === name)
  await until(async () => (await list('features', 'card/')).length === 2 && (await list('reused')).length === 1)
  const [picked, open] = await list('features', 'card/')
  assert.ok(picked?.sides[0] !== undefined && open !== undefined)
  const choice = { kind: 'pick', side: picked.sides[0].name } as const
  await conflicts.resolve(picked.id, { revision: picked.revision, choice })
  await conflicts.ack(open.id, { reason: 'investigating' })
  await conflicts.assign(open.id, { to: 'ada' })
  await conflicts.propose(open.id, { revision: open.revision, choice: { kind: 'dismiss' }, confidence: 0.6 })
  await conflicts.snooze(open.id, { forMs: dayMs, reason: 'waiting for the bank' })
  await conflicts.raise({ space: 'features', keys: ['bytes'], reason: 'looks wrong' })
}

/** Runs a fleet of three hosts, and leaves the stopped directory of the first in `home/host-a`. */
async function runFleet(home: string, joinToken: string): Promise<void> {
  const open = (name: string, options: OpenOptions = {}): Promise<FixtureNode> =>
    openFixtureNode({ dir: join(home, name), name, joinToken, listen: 'ws://127.0.0.1:0', ...options })
  let arbiter: string
  {
    await using a = await open('host-a')
    arbiter = `node:${a.node.id}`
    await fill(a.call)
    await recordDrift(a.node)
    for (const name of ['reused', 'deleted', 'dropped']) await a.node.space(name).register('first').set(1)
  }
  {
    await using a = await open('host-a', { arbiter })
    await useFeatures(a)
    const joining = { arbiter, join: a.node.status().addresses }
    await using b = await open('host-b', joining)
    await using c = await open('host-c', joining)
    await a.node.synced(patient)
    await a.node.peers.evict(c.node.id)
    await b.node.close()
    await writeRivals(a.node, 'ada')
    await a.node.space('reused').register('unseen').set('rescued')
  }
  await using b = await open('host-b', { arbiter })
  await writeRivals(b.node, 'bob')
  for (const name of ['reused', 'deleted']) await b.node.deleteSpace(name)
  const conflicts = { detectors: { judge: () => Promise.resolve({ score: 0 }) } }
  await using a = await open('host-a', { arbiter, conflicts, join: b.node.status().addresses })
  await handleConflicts(a.node)
  await a.node.synced(patient)
  await a.node.dropSpace('dropped', patient)
  await incrementOnce(a)
  // The node stops before the detector has examined these.
  for (const agent of ['ada', 'bob']) void a.node.space('features').as({ agent }).log('notes').append(`by ${agent}`)
  await a.node.close()
}

function setRegister(replica: Replica, name: string, key: string, value: string): Dot {
  const space = replica.open(name)
  const type = requireType('register')
  const { dot } = replica.transact(space, { nowMs: Date.now(), agent: 'ada', reason: undefined }, (change) =>
    change.run(space.entry(key), type, requireOperation(type, 'set'), { value }),
  )
  return dot as Dot
}

/**
 * Adds a space with enough origins for a context to need a row of its own. A fork has closed the first origin, and the
 * last has a full segment in its log.
 */
function addOrigins(replica: Replica): void {
  const space = replica.open('crowded')
  const { origin } = setRegister(replica, space.name, 'last', 'first origin')
  for (let epoch = 1; epoch <= 18; epoch++) {
    replica.renew(epoch.toString(16).padStart(16, 'e'))
    setRegister(replica, space.name, 'last', `epoch ${epoch}`)
  }
  for (let at = 0; at < 256; at++) setRegister(replica, space.name, 'last', at % 2 === 0 ? 'even' : 'odd')
  const link = space.history.log(origin).chainHashAt(1) as Uint8Array
  replica.close(space, origin, { seq: 1, at: 1, link }, Date.now())
}

/** Adds two logs that are long enough to have branches. One is deleted, and its rows have yet to be removed. */
async function addLongLogs(replica: Replica, checkpoint: () => Promise<void>): Promise<void> {
  const space = replica.open('long')
  const type = requireType('log')
  const options = { nowMs: Date.now(), agent: 'ada', reason: undefined }
  const values = Array.from({ length: 70 }, (_, at) => `${at}`.padEnd(2100, '.'))
  for (const key of ['kept', 'deleted'])
    replica.transact(space, options, (change) =>
      change.run(space.entry(key), type, requireOperation(type, 'append'), { values }),
    )
  await checkpoint()
  replica.transact(space, options, (change) => change.delete(space.entry('deleted'), typeOf))
}

/** Adds a space whose snapshot is half merged, and one whose snapshot has not fully arrived. */
async function addSnapshots(replica: Replica, checkpoint: () => Promise<void>): Promise<void> {
  const rows = new MapRows()
  const sender = openReplica(rows, 'd'.repeat(16))
  for (const key of ['staged', 'taken']) setRegister(sender, 'merging', key, 'from the snapshot')
  commit(sender, rows)
  const source = sender.open('merging')
  for (const space of [replica.open('merging'), replica.open('fetching')]) {
    space.staging = new SnapshotStaging(space.number)
    space.staging.add(snapshotOf(rows, source).slice())
    space.touch()
  }
  await checkpoint()
  const { positions, vector: theirs } = source.state()
  const links = (source.history.log(sender.origin).chainHashAt(1) as Uint8Array).slice()
  const heads = positions.map((position) => ({ ...headOf(source, position, undefined), links }))
  const space = replica.open('merging')
  const ranges = new LeafRanges(new Uint8Array(0))
  replica.merge(space, Date.now(), heads, () => {
    space.commitSnapshot(
      { mine: new Map(), theirs, ranges, lastKeys: ['taken'], expectedSum: undefined, rule: 'join' },
      positionsOf(space, [heads]),
    )
  })
  setRegister(replica, 'merging', 'taken', 'overwritten during the merge')
}

/** Omits LevelDB's diagnostic logs, which are about the machine. */
function packDirectory(dir: string): PackedDirectory {
  const paths = readdirSync(dir, { recursive: true, encoding: 'utf8' })
  const kept = paths.filter((path) => statSync(join(dir, path)).isFile() && !/\bLOG(?:\.old)?$/.test(path))
  return Object.fromEntries(kept.map((path) => [path.replaceAll(sep, '/'), readFileSync(join(dir, path), 'base64')]))
}

/** Adds the momentary states. Returns the directory as a crash would leave it, and a backup with the same content. */
async function interrupt(dir: string): Promise<Pick<Fixture, 'files' | 'backup'>> {
  await using store = await openLevelStore({ dir })
  assert.equal(store.takeRecords().length, 0)
  const rows = new MapRows()
  for await (const page of store.range(allRows)) for (const [key, value] of page) rows.put(key, value)
  const replica = openReplica(rows, readNodeId(store), { rows: store })
  const checkpoint = async (): Promise<void> => {
    const batch = store.batch()
    const number = replica.takeBatch(batch)
    await store.write(batch)
    replica.stored(number)
  }
  const append = (): void => assert.ok(store.append(replica.redo.take() as Uint8Array))

  addOrigins(replica)
  await addLongLogs(replica, checkpoint)
  await addSnapshots(replica, checkpoint)
  const keep = async (key: Uint8Array, value: Uint8Array): Promise<void> => void replica.putLocal(key, value)
  await new TokenBudget({ now: Date.now, get: () => undefined, keep }, 'model', 1000).reserve(400)
  // The response to `incrementOnce` moves from the database to the redo log.
  const responses = rows.list(prefixRange(localKey('http/session/')))
  for (const [key] of responses) replica.putLocal(key, undefined)
  await checkpoint()

  const peer = openReplica(new MapRows(), 'f'.repeat(16))
  const dot = setRegister(peer, 'tail', 'remote', 'only in the redo log')
  replica.receive(replica.open('tail'), dot, bodyOf(peer.open('tail'), dot.origin, dot.seq), Date.now())
  setRegister(replica, 'tail', 'local', 'only in the redo log')
  append()
  for (const [key, value] of responses) replica.logLocal(key, value)
  replica.logLocal(localKey('http/session/acknowledged/1'), undefined)
  append()
  const files = packDirectory(dir)

  // As in the backup of a node that was itself restored.
  replica.putLocal(restoredKey, new Uint8Array(0))
  await checkpoint()
  const backup = Buffer.concat(await Array.fromAsync(backupBytes(store.range(allRows))))
  return { files, backup: backup.toString('base64') }
}

/** `home` must be an empty directory. Returns the path of the new file. */
export async function writeFixture(release: string, home: string): Promise<string> {
  const path = fixturePath(release)
  assert.ok(!existsSync(path), `${path} exists, and the fixture of a release must never change`)
  using _clock = setClock(writtenAtMs)
  const dir = join(home, 'host-a')
  const joinToken = newJoinToken()
  await runFleet(home, joinToken)
  const grants = [{ space: 'features', prefix: 'card/', permissions: ['read'] }] as const
  const { token } = new TokenStore(join(dir, 'tokens.json')).create({
    agent: 'bob',
    grants,
    expiresMs: Date.now() + dayMs,
  })
  const secrets = { joinToken, agentToken: token }
  const { files, backup } = await interrupt(dir)

  const copy = join(home, 'copy')
  unpackDirectory(files, copy)
  const readAtMs = Date.now()
  await using served = await openFixtureNode({ dir: copy })
  const answers = { data: await readData(served), node: await readNode(served, copy, secrets) }
  const fixture: Fixture = { files, backup, vectors: JSON.parse(protocolVectors()), secrets, readAtMs, answers }
  writeFileSync(path, brotliCompressSync(JSON.stringify(fixture)))
  return path
}
