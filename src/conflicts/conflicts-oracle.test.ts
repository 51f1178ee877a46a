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
import type { CrdtType } from '../crdt/type.ts'
import { caseType } from './record/case-type.ts'
import { dotName } from './dots.ts'
import { isCaseFinished } from './record/case.ts'
import type { Choice } from './record/choice.ts'
import type { Conflict } from './decide/evidence.ts'
import type { RuleDeclaration } from './rule-set.ts'
import { caseKey } from './keys.ts'
import { conflictsOf, storyOf } from '../../test/support/conflicts/conflicts.test-model.ts'
import { hiddenWrites } from '../../test/support/conflicts/later-writes.test-model.ts'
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
  { rule: 'custom', function: 'both-doing', functionVersion: 1, keys: ['k-0', 'k-1'] },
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

function act(site: Site, chance: Prng): void {
  const key = `k-${chance.below(3)}`
  const other = `k-${chance.below(3)}`
  switch (chance.below(17)) {
    case 0:
    case 1:
      return void site.write(key, record, 'set', {
        fields: {
          status: chance.pick(['todo', 'doing', 'done', 'cancelled', 'failed']),
          ...(chance.chance(0.2) && { owner: chance.pick(['x', '0']) }),
        },
      })
    case 2:
      return void site.write(key, record, 'set', {
        fields: { owner: chance.pick(['x', 'y']), external: chance.below(3) },
      })
    case 3:
      return void site.write(key, record, 'set', {
        fields: { receipt: `r${chance.below(3)}`, order: `o${chance.below(2)}` },
      })
    case 4:
      return void site.write(key, record, 'set', { fields: { parent: String(chance.below(3)) } })
    case 5:
      return void site.write(key, record, 'set', { fields: { basedOn: { [other]: 'v' } } })
    case 6:
      return void site.write(key, record, 'set', {
        fields: chance.pick([{ basedOn: 1 }, { basedOn: {} }, underFence(site, chance)]),
      })
    case 7:
      return void site.write(key, record, 'unset', { paths: [chance.pick(['status', 'owner', 'basedOn'])] })
    case 8:
      return void site.remove(key)
    case 9:
      return void site.write(`c-${chance.below(2)}`, claim, 'acquire', { ttlMs: 1 + chance.below(5) })
    case 10:
      return void site.write(chance.chance(0.5) ? key : 'r', register, 'set', { value: chance.below(3) })
    case 12:
    case 13:
      return edit(site, chance, `t-${chance.below(2)}`)
    case 14:
      return chance.chance(0.2) ? plan(site, chance, `d-${chance.below(2)}`) : edit(site, chance, 't-0')
    case 15:
      return map(site, chance, `m-${chance.below(2)}`)
    case 16:
      return count(site, chance)
    case 11:
      return void site.write('l', log, 'append', {
        values: [{ receipt: `r${chance.below(2)}`, order: `o${chance.below(2)}` }],
      })
  }
}

/** A fence that its node knows of no later one than. */
function underFence(site: Site, chance: Prng): object {
  const key = `c-${chance.below(2)}`
  return { under: { [key]: (site.read(key, claim) as ClaimState).fence + chance.below(2) } }
}

/** Adds to one of two counters or takes from it, or does away with it. */
function count(site: Site, chance: Prng): void {
  const key = `n-${chance.below(2)}`
  if (chance.chance(0.1)) site.remove(key)
  else site.write(key, counter, 'incr', { by: chance.pick([-2, -1, 1, 2]) })
}

/** Writes, takes away, or rewrites somewhere in a short text. */
function edit(site: Site, chance: Prng, key: string): void {
  const { length } = site.read(key, text) as string
  const at = chance.below(length + 1)
  const count = Math.min(length - at, chance.below(4))
  const steps: (readonly [string, CrdtType, string, object])[] = []
  if (chance.chance(0.6)) steps.push([key, text, 'delete', { at, count }])
  if (chance.chance(0.8)) steps.push([key, text, 'insert', { at, text: chance.pick(['a', 'bc', 'def', 'ghijkl']) }])
  if (chance.chance(0.2)) steps.push([key, text, 'insert', { at: 0, text: '-' }])
  site.transact(`agent-${site.node[0]}`, steps)
}

/** Sets or takes away a property of an Automerge document, of the root or one below. */
function plan(site: Site, chance: Prng, key: string = 'd-0'): void {
  const steps = Array.from({ length: 1 + chance.below(2) }, (): readonly [string, CrdtType, string, object] => {
    const path = chance.pick([['a'], ['p'], ['p', 'a'], ['p', 'b']])
    if (chance.chance(0.3)) return [key, doc, 'unset', { path }]
    const value = path.join() === 'p' ? { a: chance.below(2) } : chance.below(3)
    return [key, doc, 'set', { path, value }]
  })
  site.transact(`agent-${site.node[0]}`, steps)
}

/** The same in a Yjs document, as a client of its own. */
function map(site: Site, chance: Prng, key: string = 'm-0'): void {
  const copy = ydoc(site.space.entry(key).cells(text.id))
  copy.clientID = chance.uint32()
  const updates: Uint8Array[] = []
  copy.on('update', (update) => updates.push(update))
  copy.transact(() => {
    const root = copy.getMap<unknown>('map')
    for (let times = 1 + chance.below(2); times > 0; times--) {
      const below = root.get('p')
      const into = below instanceof Y.Map && chance.chance(0.5) ? (below as Y.Map<unknown>) : root
      const name = chance.pick(into === root ? ['a', 'p'] : ['a', 'b'])
      if (chance.chance(0.3)) into.delete(name)
      else into.set(name, name === 'p' ? new Y.Map([['a', chance.below(2)]]) : chance.below(3))
    }
  })
  site.transact(
    `agent-${site.node[0]}`,
    updates.map((update) => [key, text, 'update', { update }] as const),
  )
}

function decide(site: Site, chance: Prng): void {
  const open = site.open()
  if (open.length === 0) return
  const conflict = chance.pick(open)
  try {
    site.settle(conflict.id, choiceFor(conflict, chance))
  } catch (error) {
    // A field that another type holds by now, or a claim that was let go.
    if (!(error instanceof Error) || !('code' in error)) throw error
  }
}

function choiceFor(conflict: Conflict, chance: Prng): Choice {
  const kind = chance.pick(['pick', 'pick', 'keep-both', 'dismiss', 'write'] as const)
  if (kind === 'pick') return { kind, branch: chance.pick(conflict.branches).dot }
  return kind === 'write' ? { kind, value: chance.pick(['doing', 'todo']) } : { kind }
}

/** Three sites, chance, and in the end everybody has everything. */
function play(seed: number): History {
  const chance = prng(seed)
  const history = new History(3)
  const [first] = history.sites as [Site, Site, Site]
  // Half of the histories go on writing to what a conflict would hold.
  first.declare(chance.chance(0.5) ? rules : rules.map((rule) => ({ ...rule, safe: 'keep-both' as const })))
  history.exchange()
  history.written.length = 0
  const resolves = chance.chance(0.6)
  // Some histories are about one document, or one sum.
  const work = chance.chance(0.9) ? act : chance.pick([plan, map, count])
  for (let rounds = chance.pick([1, 1, 2, 3]); rounds > 0; rounds--) {
    round(history, chance, resolves, work)
    if (chance.chance(0.5)) history.heal()
    if (!resolves) continue
    // Sometimes two sites decide the same, and neither knows of the other.
    for (let decisions = chance.below(6); decisions > 0; decisions--) decide(chance.pick(history.sites), chance)
  }
  history.heal()
  return history
}

function round(history: History, chance: Prng, resolves: boolean, work: (site: Site, chance: Prng) => void): void {
  const steps = 6 + chance.below(22)
  for (let step = 0; step < steps; step++) {
    const site = chance.pick(history.sites)
    const other = chance.pick(history.sites)
    switch (chance.below(resolves ? 14 : 10)) {
      case 0:
        if (site !== other) site.takeAll(other)
        break
      case 1: {
        const origin = chance.pick([...other.space.vector.keys()])
        if (site !== other && origin !== undefined) site.takeFrom(other, origin, 1 + chance.below(4))
        break
      }
      case 2:
        history.nowMs += chance.pick([10, 2_000, 5_000])
        site.due()
        break
      case 3:
        if (chance.chance(0.3)) site.restart()
        break
      case 10:
      case 11:
      case 12:
      case 13:
        decide(site, chance)
        break
      default:
        work(site, chance)
    }
  }
}

function differences(history: History): string[] {
  const wrong: string[] = []
  const [first] = history.sites as [Site, Site, Site]
  const expected = conflictsOf(
    first.space.id,
    history.written,
    rules.filter((rule) => !isInvariant(rule)),
  )
  wrong.push(...invariantDifferences(first, history.written, rules))
  const roots = new Set(history.sites.map(({ space }) => [...space.tree.root].join(' ')))
  if (roots.size > 1) wrong.push('the roots differ')
  wrong.push(...hiddenWrites(first.space, history.written))
  const ids = first.all().flatMap(({ id, kind }) => (isInvariant({ rule: kind }) ? [] : [id]))
  for (const id of ids) if (!expected.has(id)) wrong.push(`${id} is raised and is none`)
  for (const [id, { branches, isOpen, about }] of expected) {
    const conflict = first.conflicts.cases(first.space).evidence(id, history.nowMs)
    if (conflict === undefined) {
      wrong.push(`${about} ${id} with ${[...branches].map(short).join(' ')} is missing`)
      continue
    }
    const names = conflict.branches.map(({ dot }) => dotName(dot))
    for (const name of names) if (!branches.has(name)) wrong.push(`${conflict.rule} ${id}: ${short(name)} is no branch`)
    for (const name of branches)
      if (!names.includes(name)) wrong.push(`${conflict.rule} ${id}: ${short(name)} is lacking`)
    if ((conflict.state === 'open') !== isOpen) wrong.push(`${conflict.rule} ${id} is ${conflict.state}`)
    const cells = first.space.entry(caseKey(id)).cells(caseType.id)
    if (isCaseFinished(cells) === isOpen)
      wrong.push(`${conflict.rule} ${id} is over at one glance, and open at another`)
  }
  return wrong
}

function short(name: string): string {
  return name.slice(0, 1) + name.slice(33)
}

describe('findings and the naive oracle', () => {
  test('[M1] random histories come to exactly the conflicts that the oracle finds in them', () => {
    let cases = 0
    let open = 0
    let silent = 0
    let contradictory = 0
    let reopened = 0
    let repeated = 0
    const kinds = new Map<string, number>()
    for (const seed of seeds(60, 2_000)) {
      const history = play(seed)
      const wrong = differences(history)
      if (wrong.length > 0) expect.fail(`seed ${seed}: ${wrong.join('\n')}\n${storyOf(history.written)}`)
      const found = (history.sites[0] as Site).all()
      cases += found.length
      if (found.length === 0) silent++
      for (const { kind, state, ...conflict } of found) {
        if (conflict.contradictory) contradictory++
        else if (state === 'open' && conflict.decisions.length > 0) reopened++
        if (conflict.repeats > conflict.decisions.length) repeated++
        kinds.set(kind, (kinds.get(kind) ?? 0) + 1)
        if (state === 'open') open++
      }
    }
    expect(Math.min(open, cases - open)).toBeGreaterThan(0)
    if (!isFullSize) return
    // It compared something: every rule, cases of both states, and histories without any.
    expect([...kinds.keys()].sort()).toEqual(
      rules
        .map(({ rule }) => rule)
        .filter((rule, at, all) => all.indexOf(rule) === at)
        .sort(),
    )
    expect(Math.min(silent, contradictory, reopened, repeated)).toBeGreaterThan(0)
  })
})
