/** Queries with and without an index, and what an index adds to a write. */
import { join } from 'node:path'
import { Level } from 'level'
import { cluster } from '../../packages/testing/cluster/index.ts'
import { assert } from '../../src/base/assert.ts'
import {
  defineSpace,
  openNode,
  type AnySpace,
  type SpaceDefinition,
  type SpaceHandle,
  type Where,
} from '../../src/index.ts'
import { spaceRange, table } from '../../src/replica/rows/row-keys.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Suite } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { compare, mean, processorRatio, timed, type Contender, type Timing } from './compare-timings.ts'

const indexed = defineSpace({ indexes: [{ prefix: 'job/', fields: ['status', 'at'] }] })
const smallSize = 10_000
const pageRows = 100
const writesInBatch = 1_000

/** A record of about 200 bytes. One in fifty has failed, and the order of `at` is unrelated to that of the keys. */
function job(number: number): { status: string; at: number; owner: string; note: string } {
  return {
    status: number % 50 === 0 ? 'failed' : 'done',
    at: 1_700_000_000_000 + (Math.imul(number, 0x9e3779b1) >>> 0),
    owner: `agent-${number % 1_000}`,
    note: `${number} `.padEnd(150, 'the quick brown fox '),
  }
}

const keyOf = (number: number): string => `job/${String(number).padStart(8, '0')}`

interface Writer extends AsyncDisposable {
  /** Writes the next `writesInBatch` records, and waits until they are stored and matched. */
  writeBatch(): Promise<void>
}

interface WriterOptions {
  readonly definition?: SpaceDefinition
  /** Each filter is a live query that none of the records matches. The first must match the owner `reader-0`. */
  readonly filters?: readonly Where[]
}

async function openWriter(dir: string, { definition, filters = [] }: WriterOptions): Promise<Writer> {
  const node = await openNode({ dir, durability: 'os' })
  const space = node.space('jobs', definition)
  const live = filters.map((where) => space.watch({ prefix: 'job/', where, initial: true }))
  await Promise.all(live.map((query) => query.next()))
  const [first, ...others] = live
  for (const query of others) void query.next()
  let number = 0
  return {
    async writeBatch() {
      for (const end = number + writesInBatch; number < end; number++) space.record(keyOf(number)).set(job(number))
      // Writes are matched in order, after they return. The event of a last write shows that all have been matched.
      const last = `job/last-${number}`
      if (first !== undefined) space.record(last).set({ ...job(1), owner: 'reader-0' })
      const [event] = await Promise.all([first?.next(), node.flush()])
      if (event !== undefined) assert(event.value?.kind === 'enter' && event.value.key === last, 'one write matches')
    },
    [Symbol.asyncDispose]: () => node[Symbol.asyncDispose](),
  }
}

async function fill(dir: string, size: number): Promise<void> {
  await using writer = await openWriter(dir, { definition: indexed })
  for (let written = 0; written < size; written += writesInBatch) await writer.writeBatch()
}

async function newestFailed(space: AnySpace): Promise<string> {
  const { rows, index } = await space.query({
    prefix: 'job/',
    where: { status: 'failed' },
    orderBy: 'at',
    order: 'desc',
    limit: pageRows,
  })
  assert(rows.length === pageRows && index !== null, 'the query reads a full page by index')
  return rows.at(-1)?.key ?? ''
}

async function besideSqlite(dir: string, file: string, size: number): Promise<Figure[]> {
  const { DatabaseSync } = await import('node:sqlite')
  using database = new DatabaseSync(file)
  database.exec(`
    PRAGMA journal_mode = WAL;
    CREATE TABLE jobs (key TEXT PRIMARY KEY, status TEXT, at INTEGER, owner TEXT, note TEXT);
    BEGIN`)
  const insert = database.prepare('INSERT INTO jobs VALUES (:key, :status, :at, :owner, :note)')
  for (let number = 0; number < size; number++) insert.run({ key: keyOf(number), ...job(number) })
  database.exec('CREATE INDEX by_status ON jobs (status, at); COMMIT')
  const select = database.prepare(`SELECT * FROM jobs WHERE status = ? ORDER BY at DESC LIMIT ${pageRows}`)
  await using node = await openNode({ dir, durability: 'os' })
  const space = node.space('jobs')
  assert((await newestFailed(space)) === select.all('failed').at(-1)?.['key'], 'both return the same rows')
  return await compare(
    { rounds: 9, turns: 10, atMost: 5 },
    ['by index', () => timed(50, () => newestFailed(space))],
    ['SQLite', () => timed(50, () => select.all('failed'))],
  )
}

async function throughClient(largeDir: string, smallDir: string, size: number): Promise<Figure[]> {
  await fill(smallDir, smallSize)
  await using large = await cluster(1, { processes: true, node: { args: ['--dir', largeDir] } })
  await using small = await cluster(1, { processes: true, node: { args: ['--dir', smallDir] } })
  const contender = (records: number, { nodes: [client] }: typeof large): Contender => [
    `client at ${records.toLocaleString('en')}`,
    () => timed(10, () => newestFailed(client.space('jobs'))),
  ]
  const figures = await compare({ rounds: 9, turns: 3, atMost: 2 }, contender(size, large), contender(smallSize, small))
  // The processor time of this process omits that of the daemons.
  return figures.filter(({ name }) => name !== processorRatio)
}

/** Only one of the two can have the database open, so each round opens it anew. Opening is not timed. */
async function besideBareScan(dir: string, size: number): Promise<Figure[]> {
  let range = spaceRange(table.entry, 0)
  const scan = async (): Promise<Timing> => {
    await using node = await openNode({ dir, durability: 'os' })
    range = spaceRange(table.entry, node.replica.find('jobs')?.number ?? 0)
    return await timed(1, async () => {
      const query = { prefix: 'job/', where: { owner: 'agent-7' }, orderBy: 'at', limit: pageRows }
      const { index, scanned } = await node.space('jobs').query(query)
      assert(index === null && scanned === size, 'the query scans every record')
    })
  }
  const bare = async (): Promise<Timing> => {
    await using database = new Level<Uint8Array, Uint8Array>(join(dir, 'db'), {
      keyEncoding: 'view',
      valueEncoding: 'view',
    })
    await database.open()
    return await timed(1, async () => {
      await using rows = database.iterator({ ...range, highWaterMarkBytes: 2 ** 18 })
      while ((await rows.nextv(512)).length > 0) continue
      assert(rows.count >= size, 'the bare scan reads every record')
    })
  }
  return compare({ rounds: 3, turns: 1, atMost: 2 }, ['scan', scan], ['bare LevelDB scan', bare])
}

async function reads(dir: string, { quick, size = quick ? 30_000 : 1_000_000, progress }: Plan): Promise<Outcome> {
  assert(size >= smallSize && size % writesInBatch === 0, `the size is a multiple of 1,000, and at least ${smallSize}`)
  const large = join(dir, 'large')
  progress(`writing ${size} records`)
  await fill(large, size)
  progress('beside SQLite')
  const figures = await besideSqlite(large, join(dir, 'sqlite'), size)
  progress('through the client')
  figures.push(...(await throughClient(large, join(dir, 'small'), size)))
  progress('beside a bare scan')
  figures.push(...(await besideBareScan(large, size)))
  const notes = [
    `${size.toLocaleString('en')} records of four fields and 200 bytes; wall time`,
    'by index: the same 100 whole records again and again, so both systems read from their caches',
    'scan: one record in a thousand matches; the bare scan only fetches the rows, without checksums',
  ]
  return { figures, notes }
}

/** Compares the writes of a node that has these options with those of one that has none. */
function compareWrites(
  { quick }: Plan,
  atMost: number,
  [name, plainName]: readonly [string, string],
  options: WriterOptions,
): Promise<Outcome> {
  const comparison = { rounds: quick ? 5 : 9, turns: quick ? 10 : 30, atMost }
  return inFolder(async (dir) => {
    await using writer = await openWriter(join(dir, 'subject'), options)
    await using plain = await openWriter(join(dir, 'plain'), {})
    const figures = await compare(
      comparison,
      [name, () => timed(1, () => writer.writeBatch())],
      [plainName, () => timed(1, () => plain.writeBatch())],
    )
    const notes = [
      `wall time to write and store ${writesInBatch.toLocaleString('en')} new records, embedded, on LevelDB with durability os`,
      `two nodes in one process take turns, ${comparison.turns} times a round, so each also bears some of the other's compaction and garbage collection`,
    ]
    return { figures, notes }
  })
}

async function writesBesideLiveQueries(plan: Plan): Promise<Outcome> {
  const filters = Array.from({ length: 1_000 }, (_, number): Where =>
    number % 2 === 0 ? { owner: `reader-${number}`, status: 'done' } : { at: { gte: number, lt: number + 10 } },
  )
  const { figures, notes = [] } = await compareWrites(plan, 1.2, ['1,000 live queries', 'none'], { filters })
  const note =
    'the time includes the matching; all queries have the prefix of the writes and a waiting reader; half test two equalities, and half a range'
  return { figures, notes: [...notes, note] }
}

const board = defineSpace({ indexes: [{ prefix: 'card/', fields: ['status', 'priority'] }] })
const orders = ['asc', 'desc'] as const

async function firstCard(space: SpaceHandle, order: 'asc' | 'desc' = 'asc'): Promise<string> {
  const card = await space.first({ prefix: 'card/', where: { status: 'todo' }, orderBy: 'priority', order })
  assert(card !== undefined, 'the board has an open card')
  return card.key
}

async function besideRecentWrites(dir: string): Promise<Outcome> {
  await using node = await openNode({ dir, durability: 'os' })
  const space = node.space('board', board)
  for (let priority = 0; priority < 200; priority++)
    space.record(`card/open-${priority}`).set({ status: 'todo', priority })
  let priority = 0
  const beside = async (prefix: string): Promise<Timing> => {
    await node.flush()
    const timings: Timing[] = []
    for (let number = 1; number <= 800; number++) {
      space.record(prefix + number).set({ status: 'doing', priority: priority++ })
      if (number % 10 === 0) timings.push(await timed(1, () => firstCard(space)))
    }
    return mean(timings)
  }
  const figures = await compare(
    { rounds: 9, turns: 3, atMost: 2 },
    ['beside writes to cards', () => beside('card/')],
    ['beside other writes', () => beside('note/')],
  )
  return { figures, notes: ['a query follows every ten of 800 writes, and each write to a card moves it in the index'] }
}

async function afterFinishedCards(dir: string, { quick, size = quick ? 25_000 : 1_000_000 }: Plan): Promise<Outcome> {
  const open = (name: string): ReturnType<typeof openNode> => openNode({ dir: join(dir, name), durability: 'os' })
  const write = (space: SpaceHandle, from: number, count: number, status: string): void => {
    for (let number = from; number < from + count; number++)
      space.record(`card/${number}`).set({ status, priority: number % 5 })
  }
  {
    await using node = await open('used')
    for (let from = 0; from < size; from += writesInBatch) {
      for (const status of ['todo', 'done']) {
        write(node.space('board', board), from, writesInBatch, status)
        await node.flush()
      }
    }
  }
  await using usedNode = await open('used')
  await using newNode = await open('new')
  const used = usedNode.space('board', board)
  const fresh = newNode.space('board', board)
  for (const space of [used, fresh]) space.record('card/open').set({ status: 'todo', priority: 2 })
  await Promise.all([usedNode.flush(), newNode.flush(), firstCard(fresh)])
  const { wallMs } = await timed(1, () => firstCard(used, 'desc'))
  const figures: Figure[] = [{ name: 'the first query after a start', unit: 'ms', value: spread([wallMs]) }]
  const measure = async (name: string, work: (space: SpaceHandle) => Promise<unknown>): Promise<void> => {
    const compared = await compare(
      { rounds: 5, turns: 10, atMost: 3 },
      [`${name}, used board`, () => timed(50, () => work(used))],
      [`${name}, new board`, () => timed(50, () => work(fresh))],
    )
    figures.push(...compared)
  }
  for (const order of orders) await measure(`query ${order}`, (space) => firstCard(space, order))
  for (const space of [used, fresh]) write(space, size, smallSize, 'todo')
  await Promise.all([usedNode.flush(), newNode.flush()])
  for (const order of orders) {
    await measure(`take ${order}`, async (space) => {
      space.record(await firstCard(space, order)).set({ status: 'done' })
    })
  }
  const notes = [
    `the used board has ${size.toLocaleString('en')} finished cards, and each board has a node of its own`,
    'query: one card is open; take: a query and a write work through 10,000 open cards, more than the node caches',
  ]
  return { figures, notes }
}

async function afterFinishedTasks(dir: string, { quick }: Plan): Promise<Outcome> {
  await using usedNode = await openNode({ dir: join(dir, 'used'), durability: 'os' })
  await using newNode = await openNode({ dir: join(dir, 'new'), durability: 'os' })
  const used = usedNode.space('work')
  const fresh = newNode.space('work')
  let number = 0
  const runTask = async ({ tasks }: SpaceHandle): Promise<void> => {
    await tasks.add(`mail/${number++}`, { input: 1 })
    const task = await tasks.next(['mail'], { waitMs: 10_000 })
    assert(task !== undefined, 'a task is ready')
    await tasks.finish(task.id, task.attempt, { result: 1 })
  }
  const size = quick ? 2_000 : 25_000
  for (let done = 0; done < size; done += 50) await Promise.all(Array.from({ length: 50 }, () => runTask(used)))
  const measure = (name: string, work: (space: SpaceHandle) => Promise<unknown>): Promise<Figure[]> =>
    compare(
      { rounds: 5, turns: 5, atMost: 3 },
      [`${name}, used queue`, () => timed(10, () => work(used))],
      [`${name}, new queue`, () => timed(10, () => work(fresh))],
    )
  const figures = await measure('add, take and finish', runTask)
  figures.push(...(await measure('list ready tasks', ({ tasks }) => tasks.list({ state: 'ready' }))))
  return { figures, notes: [`the used queue has ${size.toLocaleString('en')} finished tasks`] }
}

export const queries: Suite = {
  name: 'queries',
  description: 'queries by index beside SQLite, scans beside LevelDB, and writes with an index or live queries',
  scenarios: [
    {
      name: 'reads',
      measures: 'The newest 100 records of one status by a compound index, and a filter that no index serves.',
      run: (plan) => inFolder((dir) => reads(dir, plan)),
    },
    {
      name: 'beside recent writes',
      measures: 'The first open card of a board by index, while other cards have unstored changes.',
      run: () => inFolder(besideRecentWrites),
    },
    {
      name: 'after finished cards',
      measures:
        'The first open card of a board by index, in both orders, with and without a history of finished cards.',
      run: (plan) => inFolder((dir) => afterFinishedCards(dir, plan)),
    },
    {
      name: 'after finished tasks',
      measures: 'Taking and listing tasks, with and without a history of finished tasks.',
      run: (plan) => inFolder((dir) => afterFinishedTasks(dir, plan)),
    },
    {
      name: 'writes with an index',
      measures: 'The time to write and store records, with and without an index.',
      run: (plan) => compareWrites(plan, 1.3, ['one index', 'no index'], { definition: indexed }),
    },
    {
      name: 'writes beside live queries',
      measures: 'The time to write and store records, with and without 1,000 live queries that they do not match.',
      run: writesBesideLiveQueries,
    },
  ],
}
