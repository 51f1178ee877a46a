/** What rules add to a write, and how soon many overlaps are listed. */
import { join } from 'node:path'
import { assert } from '../../src/base/assert.ts'
import { defineSpace, openNode, type RuleDeclaration, type SkeinNode } from '../../src/index.ts'
import { exactly } from '../harness/measure.ts'
import type { Outcome, Plan, Suite } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { compare, timed, type Timing } from './compare-timings.ts'

const overlap: RuleDeclaration = { rule: 'overlap', by: ['room'], start: 'start', end: 'end' }
const unique: RuleDeclaration = { rule: 'unique', fields: ['room', 'start'] }

/** The constraints of 100 other tables, as an application that comes from SQL declares them. */
const forOtherPrefixes = Array.from({ length: 100 }, (_, table): RuleDeclaration[] => {
  const prefix = `${['accounts', 'posts', 'stays', 'topics'][table % 4]}_${table}/`
  return [
    { rule: 'unique', name: `unique ${table}`, prefix, field: 'slug' },
    { rule: 'reference', name: `reference ${table}`, prefix, field: 'owner', to: 'users/' },
    { rule: 'check', name: `check ${table}`, prefix, require: { count: { gte: 0 } } },
    { rule: 'transition', name: `transition ${table}`, prefix, field: 'status', steps: { open: ['closed'] } },
  ]
}).flat()

const hourMs = 3_600_000
const smallSize = 1_000
const writesInTurn = 100

/** The order of the hours is unrelated to that of the numbers, so bookings land all over the calendar. */
function booking(number: number): { room: number; start: number; end: number } {
  const start = (Math.imul(number, 0x9e3779b1) >>> 0) * hourMs
  return { room: 1, start, end: start + hourMs }
}

interface Calendar extends AsyncDisposable {
  /** Measures new bookings, and deletes them again so that the calendar keeps its size. */
  readonly measure: () => Promise<Timing>
}

async function openCalendar(dir: string, rules: readonly RuleDeclaration[], size: number): Promise<Calendar> {
  const node = await openNode({ dir, durability: 'os' })
  const space = node.space('hotel', defineSpace({ rules }))
  let next = 0
  const book = async (count: number): Promise<void> => {
    for (const end = next + count; next < end; next++) space.record(`stay/${next}`).set(booking(next))
    await node.flush()
  }
  for (let booked = 0; booked < size; booked += smallSize) await book(smallSize)
  return {
    async measure() {
      const { wallMs, processorMs } = await timed(1, () => book(writesInTurn))
      for (let number = next - writesInTurn; number < next; number++) space.delete(`stay/${number}`)
      await node.flush()
      return { wallMs: wallMs / writesInTurn, processorMs: processorMs / writesInTurn }
    },
    [Symbol.asyncDispose]: () => node[Symbol.asyncDispose](),
  }
}

type Contender = readonly [name: string, rules: readonly RuleDeclaration[], size: number]

function compareWrites({ quick }: Plan, atMost: number, first: Contender, second: Contender): Promise<Outcome> {
  return inFolder(async (dir) => {
    await using ofFirst = await openCalendar(join(dir, 'first'), first[1], first[2])
    await using ofSecond = await openCalendar(join(dir, 'second'), second[1], second[2])
    const comparison = { rounds: quick ? 3 : 7, turns: quick ? 3 : 6, atMost, clock: 'processorMs' } as const
    const figures = await compare(comparison, [first[0], ofFirst.measure], [second[0], ofSecond.measure])
    const note = `the time of one booking at a random place in one room's calendar, stored with ${writesInTurn - 1} others, embedded, on LevelDB with durability os`
    return { figures, notes: [note] }
  })
}

/** Calls the node until `work` has ended, and returns the most processor time that passed between two answers. */
async function longestSilenceMs(node: SkeinNode, work: Promise<unknown>): Promise<number> {
  const ended = new AbortController()
  const calls = async (): Promise<number> => {
    let longestMs = 0
    while (!ended.signal.aborted) {
      const { processorMs } = await timed(1, () => node.space('other').counter('calls').incr())
      longestMs = Math.max(longestMs, processorMs)
    }
    return longestMs
  }
  const [longestMs] = await Promise.all([calls(), work.finally(() => ended.abort())])
  return longestMs
}

async function listOverlaps(dir: string): Promise<Outcome> {
  await using node = await openNode({ dir })
  // The scan meets each range before those that start earlier, so each becomes the rival of another.
  for (let number = 0; number < smallSize; number++)
    node
      .space('hotel')
      .record(`stay/${smallSize + number}`)
      .set({ room: 1, start: -number, end: hourMs })
  await node.flush()
  const listing = timed(1, async () => {
    node.space('hotel', defineSpace({ rules: [overlap] }))
    const conflicts = await Array.fromAsync(node.conflicts.list({ space: 'hotel' }))
    assert(conflicts.length === smallSize - 1, 'every range but the first has a conflict')
  })
  const silenceMs = await longestSilenceMs(node, listing)
  const { processorMs } = await listing
  return {
    figures: [
      { name: 'until all are listed', unit: 's', value: exactly(processorMs / 1_000), goal: { atMost: 5 } },
      { name: 'the slowest write of another agent', unit: 'ms', value: exactly(silenceMs), goal: { atMost: 1_000 } },
    ],
    notes: ['processor time from the declaration of the rule, including that of the other agent, which never rests'],
  }
}

export const rules: Suite = {
  name: 'rules',
  description: 'what rules add to a write, and how soon many overlaps are listed',
  scenarios: [
    {
      name: 'overlap beside unique',
      measures: 'A write under `overlap`, compared with one under `unique`, each among 1,000 records.',
      run: (plan) => compareWrites(plan, 3, ['overlap', [overlap], smallSize], ['unique', [unique], smallSize]),
    },
    {
      name: 'a long calendar',
      measures: 'A write under `overlap` among 100,000 ranges of one group, compared with one among 1,000.',
      run: (plan) => {
        const size = plan.quick ? 10_000 : 100_000
        const name = `among ${size.toLocaleString('en')}`
        return compareWrites(plan, 2, [name, [overlap], size], ['among 1,000', [overlap], smallSize])
      },
    },
    {
      name: 'rules for other prefixes',
      measures: 'A write in a space with 400 rules for other prefixes, compared with one in a space without rules.',
      run: (plan) => compareWrites(plan, 1.25, ['400 rules', forOtherPrefixes, smallSize], ['no rules', [], smallSize]),
    },
    {
      name: 'its rule among others',
      measures: 'A write under `unique` in a space with 400 rules for other prefixes, compared with one without them.',
      run: (plan) =>
        compareWrites(
          plan,
          1.25,
          ['401 rules', [unique, ...forOtherPrefixes], smallSize],
          ['1 rule', [unique], smallSize],
        ),
    },
    {
      name: 'all overlap',
      measures:
        'The conflicts of 1,000 ranges that all overlap, from the declaration of the rule until they are listed.',
      run: () => inFolder(listOverlaps),
    },
  ],
}
