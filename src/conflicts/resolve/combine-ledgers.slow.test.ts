/**
 * Random histories, judged by the ledgers of what the callers were acknowledged. Sites count and transfer while deltas
 * arrive a few at a time, so decisions are concurrent with updates and with each other.
 */
import { expect, test } from 'vitest'
import { begin, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { addTo, addUnlogged, numberAt, type Addition } from '../../../test/support/conflicts/numbers.test-kit.ts'
import { SkeinError } from '../../base/errors.ts'
import { prng } from '../../base/prng.ts'
import { seeds } from '../../../test/support/random-runs.ts'

const keys = ['old/1', 'old/2', 'new']
const fields = ['points', 'visits']
const policies = [{ name: 'sums', resolution: 'combine', fields, opening: 0 } as const]
const steps = 120
const runs = seeds(3, 50)

interface Scenario {
  readonly hasPolicy?: true
  readonly fault?: 'snapshots' | 'unlogged'
}

function combineAll(site: Site, nowMs: number, ids: readonly string[] = site.ids()): void {
  const { index, decisions } = site.layer
  for (const id of ids) {
    const conflict = index.open(id)
    if (conflict === undefined) continue
    const revision = decisions.revision(conflict)
    const resolution = { choice: { kind: 'combine', fields }, revision, agent: 'ann', reason: undefined } as const
    try {
      decisions.resolve(id, { ...resolution, isOneOfMany: true }, nowMs)
    } catch (error) {
      if (!(error instanceof SkeinError) || !error.message.includes('cannot be combined, because')) throw error
    }
    site.step()
  }
}

/** The numbers stay near 0, so two sides sometimes seem to reset one. A policy leaves only that to a person. */
function seemingResets(site: Site): string[] {
  return site.open().flatMap(({ id, policyRefusal }) => (policyRefusal?.includes('may be one reset') ? id : []))
}

/** Returns the keys that differ from the ledgers in the end, and those that still have a conflict. */
function play(seed: number, { hasPolicy, fault }: Scenario): { wrong: string[]; open: string[] } {
  const random = prng(seed)
  const [history, ...sites] = begin({
    ...(hasPolicy && { options: { policies } }),
    before: (site) => keys.slice(0, 2).forEach((key) => set(key, { points: 0, visits: 0 })(site)),
  })
  const ledger: Addition[] = []
  const write = (site: Site, ...additions: Addition[]): void => {
    const isUnlogged = fault === 'unlogged' && random.below(25) === 0
    if ((isUnlogged ? addUnlogged : addTo)(site, ...additions)) ledger.push(...additions)
  }
  for (let step = 0; step < steps; step++) {
    const site = random.pick(sites)
    const other = random.pick(sites.filter((each) => each !== site))
    const key = random.pick(keys)
    const amount = 1 + random.below(2)
    const roll = random.below(100)
    if (roll < 25) write(site, [key, random.pick(fields), 1])
    else if (roll < 45)
      write(site, [key, 'points', -amount], [random.pick(keys.filter((each) => each !== key)), 'points', amount])
    else if (roll < 65) site.pullFrom(other, random.pick([...other.space.vector.keys()]), 1 + random.below(4))
    else if (roll < 78) site.pullAll(other)
    else if (roll < 81) history.exchange()
    else if (roll < 83) site.restart()
    else if (roll < 86 && fault === 'snapshots') site.merge(other)
    else if (roll < 90 || !hasPolicy) combineAll(site, history.nowMs)
    else {
      history.nowMs += 30_000
      for (const each of sites) each.due()
    }
  }
  for (const site of sites) {
    history.heal()
    combineAll(site, history.nowMs, hasPolicy ? seemingResets(site) : site.ids())
    history.heal()
  }
  const isRight = (key: string, field: string): boolean => {
    const own = ledger.filter((each) => each[0] === key && each[1] === field)
    return sites.every((site) => numberAt(site, key, field) === own.reduce((sum, [, , amount]) => sum + amount, 0))
  }
  return {
    wrong: keys.filter((key) => !fields.every((field) => isRight(key, field))),
    open: sites[0].open().map(({ disputedKey = '' }) => disputedKey),
  }
}

test.each(runs)('[M92] with the policy, every number equals the ledgers (seed %i)', (seed) => {
  expect(play(seed, { hasPolicy: true })).toEqual({ wrong: [], open: [] })
})

test.each(runs)('[M92] after the decisions of callers, every number equals the ledgers (seed %i)', (seed) => {
  expect(play(seed, {})).toEqual({ wrong: [], open: [] })
})

test.each(runs.flatMap((seed) => (['snapshots', 'unlogged'] as const).map((fault) => ({ seed, fault }))))(
  '[M93] with the fault $fault, a number equals the ledgers or its conflict stays open (seed $seed)',
  ({ seed, fault }) => {
    const { wrong, open } = play(seed, { fault })
    expect(wrong.filter((key) => !open.includes(key))).toEqual([])
  },
)
