/** Compares drawn rules with the constraints of a real PostgreSQL. `rules-in-sql.test-model.ts` names the differences. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { SkeinError } from '../../../src/base/errors.ts'
import { prng, type Prng } from '../../../src/base/prng.ts'
import { conflictId } from '../../../src/conflicts/record/subject.ts'
import { requireOperation, typeOf } from '../../../src/crdt/types/all-types.ts'
import { record } from '../../../src/crdt/types/record.ts'
import { covers } from '../../../src/crdt/version-vector.ts'
import { defineSpace } from '../../../src/open/define-space.ts'
import { openNode } from '../../../src/open/open.ts'
import { History, startMs, type Site } from '../../support/conflicts/conflicts.test-kit.ts'
import { listOpen } from '../../support/conflicts/observed-values.test-model.ts'
import { postgres } from '../../support/postgres.ts'
import { coversRareEvents, seeds } from '../../support/random-runs.ts'
import { DrawnRules, keys, kinds, type Fields, type Kind, type Write } from './drawn-rules.test-kit.ts'
import { RulesInSql, type Violation } from './rules-in-sql.test-model.ts'

const transactionsOnOneNode = 50
const partitions = 2
const stepsOfPartition = 24

const cleanUps = new AsyncDisposableStack()
let database: RulesInSql

beforeAll(async () => {
  if (postgres.missing() !== undefined) return
  const dir = await mkdtemp(join(tmpdir(), 'skein-rules-'))
  cleanUps.defer(() => rm(dir, { recursive: true, force: true }))
  const { url } = cleanUps.use(await postgres.start(dir))
  database = cleanUps.use(await RulesInSql.create(url))
})

beforeEach(({ skip }) => skip(postgres.missing() !== undefined, postgres.missing()))

afterAll(() => cleanUps.disposeAsync())

test('[M130] a node rejects a write exactly if PostgreSQL does', async () => {
  const events = new Set<string>()
  for (const seed of seeds(5, 150)) for (const kind of kinds) await compareRejections(seed, kind, events)
  if (!coversRareEvents) return
  const constraints = ['unique', 'overlap', 'bound', 'check_record', 'reference']
  const expected = [
    ...kinds.flatMap((kind) => writeKinds.map((write) => `${write} is accepted under ${kind}`)),
    ...constraints.flatMap((name) =>
      ['a creation', 'an update', 'a transaction'].map((write) => `${name} rejects ${write}`),
    ),
    ...['overlap_record', 'bound_record', 'reference_record', 'reference_array'].map(
      (name) => `${name} rejects an update`,
    ),
    ...['bound', 'reference'].map((name) => `${name} rejects a deletion`),
  ]
  expect(expected.filter((event) => !events.has(event))).toEqual([])
})

test('[M131] every node lists exactly the violations that SQL finds after a merge', async () => {
  const events = new Set<string>()
  for (const seed of seeds(7, 150)) for (const kind of kinds) await compareViolations(seed, kind, events)
  if (!coversRareEvents) return
  const expected = [
    'a node restarts',
    'a node receives a snapshot',
    ...kinds.flatMap((kind) => [
      `a merge violates ${kind}`,
      `older data violates ${kind}`,
      `a violation of ${kind} ends`,
    ]),
    ...kinds.filter((kind) => kind !== 'unique').map((kind) => `a single record violates ${kind}`),
  ]
  expect(expected.filter((event) => !events.has(event))).toEqual([])
})

const writeKinds = ['a creation', 'an update', 'a deletion', 'a transaction'] as const

/** Makes the same transactions on a real node and in PostgreSQL. */
async function compareRejections(seed: number, kind: Kind, events: Set<string>): Promise<void> {
  const drawn = new DrawnRules(prng(seed).fork(kinds.indexOf(kind)), kind)
  await database.constrain(drawn.rules)
  await using node = await openNode({ memory: true, agent: 'ann', listen: [] })
  const space = node.space('drawn', defineSpace({ rules: drawn.rules }))
  const records = new Map<string, Fields>()

  const writeOnNode = async (writes: readonly Write[]): Promise<SkeinError | undefined> => {
    try {
      await space.transact((tx) => {
        for (const { key, after, changed } of writes) {
          if (after === undefined) tx.record(key).delete()
          else if (changed === undefined) tx.record(key).replace(after)
          else tx.record(key).set(changed)
        }
      })
      return undefined
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'constraint_violation') return error
      throw error
    }
  }

  for (let count = 0; count < transactionsOnOneNode; count++) {
    const writes = drawn.transaction((key) => records.get(key))
    const [rejection, constraint] = [await writeOnNode(writes), await database.write(writes)]
    if ((rejection === undefined) !== (constraint === undefined)) {
      const verdicts = `the node: ${rejection?.message ?? 'accepted'}\nPostgreSQL: ${constraint ?? 'accepted'}`
      expect.fail(`${describe(seed, drawn, records)}\nwrites: ${JSON.stringify(writes)}\n${verdicts}`)
    }
    const write = kindOfWrite(writes, records)
    events.add(
      constraint === undefined
        ? `${write} is accepted under ${kind}`
        : `${constraint.replace(/_\d/, '')} rejects ${write}`,
    )
    for (const { key, after } of writes) {
      if (constraint === undefined && after === undefined) records.delete(key)
      if (constraint === undefined && after !== undefined) records.set(key, after)
      expect(space.record(key).get().value ?? {}).toEqual(records.get(key) ?? {})
    }
  }
  expect(await Array.fromAsync(node.conflicts.list()), describe(seed, drawn, records)).toEqual([])
}

function kindOfWrite(writes: readonly Write[], records: ReadonlyMap<string, Fields>): (typeof writeKinds)[number] {
  const [{ key, after }] = writes as [Write]
  if (writes.length > 1) return 'a transaction'
  if (after === undefined) return 'a deletion'
  return records.has(key) ? 'an update' : 'a creation'
}

/** Three replicas write through several partitions. After each, all of them must list what SQL finds. */
async function compareViolations(seed: number, kind: Kind, events: Set<string>): Promise<void> {
  const random = prng(seed).fork(kinds.length + kinds.indexOf(kind))
  const drawn = new DrawnRules(random, kind)
  const history = new History(3)
  const { sites } = history
  // In every third run, the nodes learn the rules only when the first partition ends.
  const isDeclaredLate = seed % 3 === 1
  let earlier: readonly Violation[] = []

  for (let partition = 0; partition < partitions; partition++) {
    const isOlderData = isDeclaredLate && partition === 0
    if (partition === 0 && !isDeclaredLate) random.pick(sites).declare(drawn.rules)
    // These writes leave records that the nodes then change independently.
    const writer = random.pick(sites)
    history.exchange()
    for (let step = 0; step < 8; step++) writeOnSite(writer, drawn.transaction(readerOf(writer)))
    history.exchange()

    for (let step = 0; step < stepsOfPartition; step++) disturb(sites, drawn, random, events)
    if (isOlderData) random.pick(sites).declare(drawn.rules)
    for (const to of sites) for (const from of sites) synchronize(to, from, events)
    history.heal()

    const records = recordsOf(writer)
    const found = await database.violations(drawn.rules, records)
    for (const site of sites) {
      const context = `site ${site.number} in ${describe(seed, drawn, records)}`
      expect(recordsOf(site), context).toEqual(records)
      expect(namesOf(violationsListedBy(site, drawn)), context).toEqual(namesOf(found))
    }
    for (const { rule, isFlaw } of without(found, earlier)) {
      events.add(`${isOlderData ? 'older data' : 'a merge'} violates ${kindOfRule(rule)}`)
      if (isFlaw) events.add(`a single record violates ${kindOfRule(rule)}`)
    }
    for (const { rule } of without(earlier, found)) events.add(`a violation of ${kindOfRule(rule)} ends`)
    earlier = found
  }
}

/** Takes one step of a partition, which is usually a write. */
function disturb(sites: readonly Site[], drawn: DrawnRules, random: Prng, events: Set<string>): void {
  const site = random.pick(sites)
  const step = random.below(100)
  if (step < 60) {
    const other = random.pick(sites.filter((each) => each !== site))
    const [mine, theirs] = drawn.rivals(readerOf(site))
    if (writeOnSite(site, [mine])) writeOnSite(other, [theirs])
  } else if (step < 88) writeOnSite(site, drawn.transaction(readerOf(site)))
  else if (step < 95) site.prune()
  else if (step < 97) synchronize(site, random.pick(sites), events)
  else {
    // The node stops before it has evaluated what it received last.
    site.isPaused = true
    synchronize(site, random.pick(sites), events)
    site.isPaused = false
    site.restart()
    events.add('a node restarts')
  }
}

/** Replicates by the log as far as that reaches, and then by snapshot. */
function synchronize(to: Site, from: Site, events: Set<string>): void {
  to.pullAll(from)
  if ([...from.space.vector].every(([origin, seq]) => covers(to.space.vector, { origin, seq }))) return
  to.merge(from)
  events.add('a node receives a snapshot')
}

/** Returns false if the transaction was rejected. */
function writeOnSite(site: Site, writes: readonly Write[]): boolean {
  site.settle()
  site.change(`agent-${site.number}`, (change) => {
    for (const { key, after, changed } of writes) {
      const operation = requireOperation(record, changed === undefined ? 'replace' : 'set')
      if (after === undefined) change.delete(site.space.entry(key), typeOf)
      else change.run(site.space.entry(key), record, operation, { fields: changed ?? after })
    }
  })
  if (site.rejection !== undefined) expect(site.rejection.code).toMatch(/^(constraint_violation|entry_held)$/)
  return site.rejection === undefined
}

function readerOf(site: Site): (key: string) => Fields | undefined {
  return (key) => recordsOf(site, [key]).get(key)
}

function recordsOf(site: Site, among: readonly string[] = keys): Map<string, Fields> {
  const existing = among.filter((key) => site.space.entry(key).exists)
  return new Map(existing.map((key) => [key, site.read(key, record) as Fields]))
}

function violationsListedBy(site: Site, { rules }: DrawnRules): Violation[] {
  site.settle()
  expect(site.failures).toEqual([])
  return listOpen(site.layer, startMs).flatMap((conflict) => {
    const own = conflict.keys.find((key) => conflict.id === conflictId(site.space.id, ['entry', key]))
    return rules
      .filter(({ name }) => conflict.reasons.some(({ rule }) => rule === name))
      .map(({ name }) => ({ rule: name, isFlaw: own !== undefined, keys: own === undefined ? conflict.keys : [own] }))
  })
}

function nameOf({ rule, isFlaw, keys: involved }: Violation): string {
  return `${rule} ${isFlaw ? 'in' : 'among'} ${involved.toSorted().join(', ')}`
}

function namesOf(violations: readonly Violation[]): string[] {
  return violations.map(nameOf).sort()
}

function without(violations: readonly Violation[], others: readonly Violation[]): Violation[] {
  return violations.filter((violation) => !namesOf(others).includes(nameOf(violation)))
}

function kindOfRule(name: string): string {
  return name.replace(/_\d$/, '')
}

function describe(seed: number, { rules }: DrawnRules, records: ReadonlyMap<string, Fields>): string {
  const rows = Array.from(records, ([key, fields]) => `${key} ${JSON.stringify(fields)}`)
  return [`seed ${seed}`, ...rules.map((rule) => JSON.stringify(rule)), ...rows]
    .join('\n')
    .replaceAll(/(long )+/g, '… ')
}
