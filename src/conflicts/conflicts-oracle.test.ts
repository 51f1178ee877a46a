import { describe, expect, test } from 'vitest'
import * as Y from 'yjs'
import { prng, type Prng } from '../base/prng.ts'
import { claim, type ClaimState } from '../crdt/types/claim.ts'
import { counter } from '../crdt/types/counter.ts'
import { doc } from '../crdt/types/doc.ts'
import { log } from '../crdt/types/log.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { text, ydoc } from '../crdt/types/text.ts'
import type { CrdtType } from '../crdt/crdt-type-interface.ts'
import { caseType } from './record/case-crdt-type.ts'
import { dotName } from './dot-codec.ts'
import { isCaseFinished } from './record/case.ts'
import type { Choice } from './record/choice.ts'
import type { Conflict } from './resolve/evidence.ts'
import type { RuleDeclaration } from './rule-set.ts'
import { caseKey } from './system-keys.ts'
import { conflictsOf, describeHistory } from '../../test/support/conflicts/conflicts.test-model.ts'
import { hiddenWrites, undisputedChanges } from '../../test/support/conflicts/later-writes.test-model.ts'
import { invariantDifferences, isInvariant } from '../../test/support/conflicts/invariants.test-model.ts'
import { History, type Site } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { isFullSize, seeds } from '../../test/support/random-runs.ts'

const rules: readonly RuleDeclaration[] = [
  { rule: 'field' },
  { rule: 'field', name: 'owner', fields: ['owner'] },
  { rule: 'delete' },
  { rule: 'claim' },
  { rule: 'exclusive', field: 'status', values: [['done', 'cancelled', 'failed']] },
  { rule: 'transition', field: 'status', steps: { todo: ['doing'], doing: ['done', 'cancelled'], failed: ['todo'] } },
  { rule: 'effect', receipt: 'receipt' },
  { rule: 'effect', name: 'effect by order', receipt: 'receipt', key: 'order' },
  { rule: 'unique', field: 'external' },
  { rule: 'reference', field: 'parent', to: 'k-' },
  { rule: 'stale', field: 'basedOn' },
  { rule: 'fence', field: 'under' },
  { rule: 'types' },
  { rule: 'bound', keys: ['n-0', 'n-1'], min: 0 },
  { rule: 'text' },
  { rule: 'document' },
  {
    rule: 'schema',
    schema: {
      anyOf: [
        { not: { properties: { status: { enum: ['done', 'failed'] } }, required: ['status'] } },
        { required: ['owner'], properties: { owner: { pattern: '^[x-z]$' } } },
      ],
    },
  },
]

function act(site: Site, random: Prng): void {
  const key = `k-${random.below(3)}`
  const other = `k-${random.below(3)}`
  switch (random.below(17)) {
    case 0:
    case 1:
      return void site.write(key, record, 'set', {
        fields: {
          status: random.pick(['todo', 'doing', 'done', 'cancelled', 'failed']),
          ...(random.chance(0.2) && { owner: random.pick(['x', '0']) }),
        },
      })
    case 2:
      return void site.write(key, record, 'set', {
        fields: { owner: random.pick(['x', 'y']), external: random.below(3) },
      })
    case 3:
      return void site.write(key, record, 'set', {
        fields: { receipt: `r${random.below(3)}`, order: `o${random.below(2)}` },
      })
    case 4:
      return void site.write(key, record, 'set', { fields: { parent: String(random.below(3)) } })
    case 5:
      return void site.write(key, record, 'set', { fields: { basedOn: { [other]: 'v' } } })
    case 6:
      return void site.write(key, record, 'set', {
        fields: random.pick([{ basedOn: 1 }, { basedOn: {} }, underFence(site, random)]),
      })
    case 7:
      return void site.write(key, record, 'unset', { paths: [random.pick(['status', 'owner', 'basedOn'])] })
    case 8:
      return void site.remove(key)
    case 9:
      return void site.write(`c-${random.below(2)}`, claim, 'acquire', { ttlMs: 1 + random.below(5) })
    case 10:
      return void site.write(random.chance(0.5) ? key : 'r', register, 'set', { value: random.below(3) })
    case 12:
    case 13:
      return edit(site, random, `t-${random.below(2)}`)
    case 14:
      return random.chance(0.2) ? plan(site, random, `d-${random.below(2)}`) : edit(site, random, 't-0')
    case 15:
      return map(site, random, `m-${random.below(2)}`)
    case 16:
      return count(site, random)
    case 11:
      return void site.write('l', log, 'append', {
        values: [{ receipt: `r${random.below(2)}`, order: `o${random.below(2)}` }],
      })
  }
}

/** Writes under a fence that is at least as new as any that this node knows. */
function underFence(site: Site, random: Prng): object {
  const key = `c-${random.below(2)}`
  return { under: { [key]: (site.read(key, claim) as ClaimState).fence + random.below(2) } }
}

/** Increments, decrements or deletes one of two counters. */
function count(site: Site, random: Prng): void {
  const key = `n-${random.below(2)}`
  if (random.chance(0.1)) site.remove(key)
  else site.write(key, counter, 'incr', { by: random.pick([-2, -1, 1, 2]) })
}

/** Inserts, deletes or replaces at a random position in a short text. */
function edit(site: Site, random: Prng, key: string): void {
  const { length } = site.read(key, text) as string
  const at = random.below(length + 1)
  const count = Math.min(length - at, random.below(4))
  const steps: (readonly [string, CrdtType, string, object])[] = []
  if (random.chance(0.6)) steps.push([key, text, 'delete', { at, count }])
  if (random.chance(0.8)) steps.push([key, text, 'insert', { at, text: random.pick(['a', 'bc', 'def', 'ghijkl']) }])
  if (random.chance(0.2)) steps.push([key, text, 'insert', { at: 0, text: '-' }])
  site.transact(`agent-${site.node[0]}`, steps)
}

/** Sets or removes a top-level or nested property of an Automerge document. */
function plan(site: Site, random: Prng, key: string = 'd-0'): void {
  const steps = Array.from({ length: 1 + random.below(2) }, (): readonly [string, CrdtType, string, object] => {
    const path = random.pick([['a'], ['p'], ['p', 'a'], ['p', 'b']])
    if (random.chance(0.3)) return [key, doc, 'unset', { path }]
    const value = path.join() === 'p' ? { a: random.below(2) } : random.below(3)
    return [key, doc, 'set', { path, value }]
  })
  site.transact(`agent-${site.node[0]}`, steps)
}

/** Sets or removes a key of a Yjs document, as a new client. */
function map(site: Site, random: Prng, key: string = 'm-0'): void {
  const copy = ydoc(site.space.entry(key).cells(text.id))
  copy.clientID = random.uint32()
  const updates: Uint8Array[] = []
  copy.on('update', (update) => updates.push(update))
  copy.transact(() => {
    const root = copy.getMap<unknown>('map')
    for (let times = 1 + random.below(2); times > 0; times--) {
      const below = root.get('p')
      const into = below instanceof Y.Map && random.chance(0.5) ? (below as Y.Map<unknown>) : root
      const name = random.pick(into === root ? ['a', 'p'] : ['a', 'b'])
      if (random.chance(0.3)) into.delete(name)
      else into.set(name, name === 'p' ? new Y.Map([['a', random.below(2)]]) : random.below(3))
    }
  })
  site.transact(
    `agent-${site.node[0]}`,
    updates.map((update) => [key, text, 'update', { update }] as const),
  )
}

function decide(site: Site, random: Prng): void {
  const open = site.open()
  if (open.length === 0) return
  const conflict = random.pick(open)
  try {
    site.resolve(conflict.id, choiceFor(conflict, random))
  } catch (error) {
    // The choice may be invalid: the key now has another type, or the claim was released.
    if (!(error instanceof Error) || !('code' in error)) throw error
  }
}

function choiceFor(conflict: Conflict, random: Prng): Choice {
  const kind = random.pick(['pick', 'pick', 'keep-both', 'dismiss', 'write'] as const)
  if (kind === 'pick') return { kind, branch: random.pick(conflict.branches).dot }
  return kind === 'write' ? { kind, value: random.pick(['doing', 'todo']) } : { kind }
}

/** Runs a random history on three sites, ending with full replication. */
function play(seed: number): History {
  const random = prng(seed)
  const history = new History(3)
  const [first] = history.sites as [Site, Site, Site]
  // In half of the histories, conflicts do not hold their entries, so writes to them continue.
  first.declare(random.chance(0.5) ? rules : rules.map((rule) => ({ ...rule, safe: 'keep-both' as const })))
  history.exchange()
  history.written.length = 0
  const makesDecisions = random.chance(0.6)
  // Some histories concentrate on one document or one sum.
  const work = random.chance(0.9) ? act : random.pick([plan, map, count])
  for (let rounds = random.pick([1, 1, 2, 3]); rounds > 0; rounds--) {
    round(history, random, makesDecisions, work)
    if (random.chance(0.5)) history.heal()
    if (!makesDecisions) continue
    // Sometimes two sites decide the same conflict concurrently.
    for (let decisions = random.below(6); decisions > 0; decisions--) decide(random.pick(history.sites), random)
  }
  history.heal()
  return history
}

function round(
  history: History,
  random: Prng,
  makesDecisions: boolean,
  work: (site: Site, random: Prng) => void,
): void {
  const steps = 6 + random.below(22)
  for (let step = 0; step < steps; step++) {
    const site = random.pick(history.sites)
    const other = random.pick(history.sites)
    switch (random.below(makesDecisions ? 14 : 10)) {
      case 0:
        if (site !== other) site.pullAll(other)
        break
      case 1: {
        const origin = random.pick([...other.space.vector.keys()])
        if (site !== other && origin !== undefined) site.pullFrom(other, origin, 1 + random.below(4))
        break
      }
      case 2:
        history.nowMs += random.pick([10, 2_000, 5_000])
        site.due()
        break
      case 3:
        if (random.chance(0.3)) site.restart()
        break
      case 10:
      case 11:
      case 12:
      case 13:
        decide(site, random)
        break
      default:
        work(site, random)
    }
  }
}

function differences(history: History): string[] {
  const mismatches: string[] = []
  const [first] = history.sites as [Site, Site, Site]
  const expected = conflictsOf(
    first.space.id,
    history.written,
    rules.filter((rule) => !isInvariant(rule)),
  )
  mismatches.push(...invariantDifferences(first, history.written, rules))
  const roots = new Set(history.sites.map(({ space }) => [...space.tree.root].join(' ')))
  if (roots.size > 1) mismatches.push('the roots differ')
  mismatches.push(...hiddenWrites(first.space, history.written), ...undisputedChanges(history.written))
  const ids = first.all().flatMap(({ id, kind }) => (isInvariant({ rule: kind }) ? [] : [id]))
  for (const id of ids) if (!expected.has(id)) mismatches.push(`${id} was raised, but the oracle has no such conflict`)
  for (const [id, { branches, isOpen, about }] of expected) {
    const conflict = first.conflicts.cases(first.space).evidence(id, history.nowMs)
    if (conflict === undefined) {
      mismatches.push(`${about} ${id} with ${[...branches].map(short).join(' ')} is missing`)
      continue
    }
    const names = conflict.branches.map(({ dot }) => dotName(dot))
    for (const name of names)
      if (!branches.has(name)) mismatches.push(`${conflict.rule} ${id}: ${short(name)} is an unexpected branch`)
    for (const name of branches)
      if (!names.includes(name)) mismatches.push(`${conflict.rule} ${id}: branch ${short(name)} is missing`)
    if ((conflict.state === 'open') !== isOpen) mismatches.push(`${conflict.rule} ${id} is ${conflict.state}`)
    const cells = first.space.entry(caseKey(id)).cells(caseType.id)
    if (isCaseFinished(cells) === isOpen)
      mismatches.push(`${conflict.rule} ${id}: isCaseFinished disagrees with the oracle`)
  }
  return mismatches
}

function short(name: string): string {
  return name.slice(0, 1) + name.slice(33)
}

describe('conflict detection against the naive oracle', () => {
  test('[M1] random histories produce exactly the conflicts that the oracle finds', () => {
    let cases = 0
    let open = 0
    let conflictFree = 0
    let contradictory = 0
    let reopened = 0
    let repeated = 0
    const kinds = new Map<string, number>()
    for (const seed of seeds(60, 2_000)) {
      const history = play(seed)
      const mismatches = differences(history)
      if (mismatches.length > 0)
        expect.fail(`seed ${seed}: ${mismatches.join('\n')}\n${describeHistory(history.written)}`)
      const conflicts = (history.sites[0] as Site).all()
      cases += conflicts.length
      if (conflicts.length === 0) conflictFree++
      for (const { kind, state, ...conflict } of conflicts) {
        if (conflict.contradictory) contradictory++
        else if (state === 'open' && conflict.decisions.length > 0) reopened++
        if (conflict.repeats > conflict.decisions.length) repeated++
        kinds.set(kind, (kinds.get(kind) ?? 0) + 1)
        if (state === 'open') open++
      }
    }
    expect(Math.min(open, cases - open)).toBeGreaterThan(0)
    if (!isFullSize) return
    // Check coverage: every rule, open and closed cases, and histories without conflicts.
    expect([...kinds.keys()].sort()).toEqual(
      rules
        .map(({ rule }) => rule)
        .filter((rule, at, all) => all.indexOf(rule) === at)
        .sort(),
    )
    expect(Math.min(conflictFree, contradictory, reopened, repeated)).toBeGreaterThan(0)
  })
})
