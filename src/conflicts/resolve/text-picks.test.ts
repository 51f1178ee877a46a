/** Decisions on single passages of a text. */
import { expect, test } from 'vitest'
import { History, syncMethods, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { key, run, YjsClient } from '../../../test/support/conflicts/editors.test-kit.ts'
import { prng } from '../../base/prng.ts'
import { text } from '../../crdt/types/text/text.ts'

const keepOnce = { kind: 'pick', keepOnce: true } as const

class Plan extends History {
  readonly a = this.sites[0] as Site
  readonly b = this.sites[1] as Site
  readonly c = this.sites[2] as Site

  constructor(initial: string) {
    super(3)
    this.replace(this.a, 'owner', '', initial)
    this.heal()
  }

  replace(site: Site, agent: string, find: string, replacement: string): void {
    run(this, site, agent, 'replace', { find, text: replacement })
  }

  /** Returns the ids of the disputed passages. */
  passages(): [string, string] {
    return this.a.only().passages?.map(({ id }) => id) as [string, string]
  }

  choose(site: Site, passages: Readonly<Record<string, string>>): 'open' | 'closed' {
    return site.resolve(site.only().id, { kind: 'pick', passages })
  }

  /** Heals, and returns the text after checking that all sites have it, and no open conflict. */
  outcome(): string {
    this.heal()
    for (const site of this.sites) expect([site.read(key, text), site.open()]).toEqual([this.a.read(key, text), []])
    return this.a.read(key, text) as string
  }
}

/** Ada and Bob have changed the first line, and Cyd and Dee the second. */
function twoDisputes(): Plan {
  const plan = new Plan('one\ntwo\nthree\n')
  plan.replace(plan.a, 'ada', 'one', 'ada')
  plan.replace(plan.b, 'bob', 'one', 'bob')
  plan.replace(plan.a, 'cyd', 'two', 'cyd')
  plan.replace(plan.b, 'dee', 'two', 'dee')
  plan.heal()
  return plan
}

test.each(syncMethods)('[M61] a pick leaves the passage of others open, as its preview says, %s', (_, synchronize) => {
  const plan = twoDisputes()
  const [, second] = plan.passages()
  expect(plan.a.only().sides[0]?.leavesOpen).toEqual([{ what: `passage ${second}`, sides: ['cyd', 'dee'] }])
  expect(plan.a.pick('ada')).toBe('open')
  synchronize(plan)
  expect(plan.agreed()).toMatchObject([{ sides: [{ name: 'cyd' }, { name: 'dee' }], passages: [{ id: second }] }])
  plan.c.pick('dee')
  expect(plan.outcome()).toBe('ada\ndee\nthree\n')
})

test('[M61] one decision chooses for each passage, and each kept agent can still be undone', () => {
  const plan = twoDisputes()
  const [first, second] = plan.passages()
  expect(() => plan.choose(plan.a, { [first]: 'cyd' })).toThrow('must be one of ada, bob, merged, not cyd')
  expect(() => plan.a.resolve(plan.a.only().id, keepOnce)).toThrow('different edits in every passage')
  plan.choose(plan.a, { [first]: 'bob', [second]: 'cyd' })
  expect(plan.outcome()).toBe('bob\ncyd\nthree\n')
  for (const agent of ['bob', 'cyd']) run(plan, plan.a, 'owner', 'undo', { agent })
  expect(plan.outcome()).toBe('one\ntwo\nthree\n')
})

test('[M61] a further collision makes only the choice for its own passage stale', () => {
  const plan = new Plan('one\ntwo\n')
  for (const site of [plan.a, plan.b])
    for (const line of ['one', 'two']) plan.replace(site, `bot${site.number}`, line, `${line} ${site.number}`)
  plan.replace(plan.c, 'late', 'two', 'late')
  plan.a.pullAll(plan.b)
  const { id, revision } = plan.a.only()
  const [first, second] = plan.passages()
  plan.heal()
  const decide = (passage: string): unknown => {
    const choice = { kind: 'pick', passages: { [passage]: 'bot1' } } as const
    return plan.a.layer.decisions.resolve(id, { choice, revision, agent: 'eve', reason: undefined }, ++plan.nowMs)
  }
  expect(() => decide(second)).toThrow(expect.objectContaining({ code: 'version_mismatch' }))
  decide(first)
  plan.a.pick('late')
  expect(plan.outcome()).toBe('one 1\nlate\n')
})

test('[M61] a concurrent decision that differs reopens a whole series of picks, so no line is lost', () => {
  const plan = twoDisputes()
  for (const side of ['ada', 'cyd']) plan.a.pick(side)
  plan.b.pick('bob')
  plan.heal()
  const [first, second] = plan.passages()
  expect(() => plan.choose(plan.a, { [first]: 'bob' })).toThrow('every passage')
  plan.choose(plan.a, { [first]: 'bob', [second]: 'dee' })
  expect(plan.outcome()).toBe('bob\ndee\nthree\n')
})

test('[M61] a pick leaves open what two others did to its own version', () => {
  const plan = new Plan('one\n')
  plan.replace(plan.a, 'ada', 'one', 'ada: open')
  plan.replace(plan.b, 'bob', 'one', 'bob')
  plan.c.pullAll(plan.a)
  plan.replace(plan.a, 'cyd', 'open', 'done')
  plan.replace(plan.c, 'dee', 'open', 'void')
  plan.heal()
  expect(plan.a.pick('ada')).toBe('open')
  plan.a.pick('dee')
  expect(plan.outcome()).toBe('ada: void\n')
})

test.each([false, true])(
  '[M61] a version lacks what its writer had seen deleted (after a decision: %s)',
  (isDecided) => {
    const plan = new Plan('[ ] one.\n')
    plan.replace(plan.a, 'ada', '[ ] one', '[x] one')
    plan.replace(plan.b, 'bob', '[ ] one', '[x] one')
    plan.c.pullAll(plan.a)
    plan.replace(plan.c, 'cyd', '.', ', reviewed.')
    plan.a.pullAll(plan.b)
    if (isDecided) plan.a.resolve(plan.a.only().id, keepOnce)
    plan.heal()
    plan.a.pick('cyd')
    expect(plan.outcome()).toBe('[x] one, reviewed.\n')
  },
)

test('[M61] the passages of two editors that were offline are decided together', () => {
  const plan = new Plan('one\ntwo\n')
  const editors = ['ada', 'bob'].map((name) => ({ name, client: new YjsClient(plan, plan.a, name) }))
  for (const { name, client } of editors) {
    client.disconnect()
    for (const line of ['one', 'two']) client.retype(line, name)
    client.connect(plan.a)
  }
  const [first, second] = plan.passages()
  expect(() => plan.choose(plan.a, { [first]: 'bob' })).toThrow('also changed other passages')
  plan.choose(plan.a, { [first]: 'bob', [second]: 'ada' })
  expect(plan.outcome()).toBe('bob\nada\n')
})

test('[M61] different marks on the same words are not the same edit', () => {
  const plan = new Plan('one\n')
  new YjsClient(plan, plan.a, 'ada', true).text.format(0, 3, { bold: true })
  new YjsClient(plan, plan.b, 'bob', true).text.format(0, 3, { italic: true })
  plan.heal()
  expect(plan.a.only().passages).toMatchObject([{ isSameEdit: false }])
})

test('[M61] a pick leaves one copy of a line that the other side moved to the end', () => {
  const plan = new Plan('Pay within 7 days.\ntwo\nthree\n')
  plan.replace(plan.a, 'ada', '7', '30')
  plan.replace(plan.b, 'bob', 'Pay within 7 days.\n', '')
  plan.replace(plan.b, 'bob', '', 'Pay within 7 days.\n')
  plan.heal()
  plan.a.pick('ada')
  expect(plan.outcome()).toBe('Pay within 30 days.\ntwo\nthree\n')
})

test('[M60] two ticks of an appended line collide, although one node has another line before it', () => {
  const plan = new Plan('one\n')
  for (const site of [plan.a, plan.b]) plan.replace(site, 'ada', '', `[ ] ${site.number}\n`)
  for (const site of [plan.a, plan.b]) plan.c.pullAll(site)
  for (const { number } of [plan.a, plan.b])
    for (const site of [plan.sites[number] as Site, plan.c])
      plan.replace(site, site.node, `[ ] ${number}`, `[x] ${number}`)
  plan.heal()
  plan.a.resolve(plan.a.only().id, keepOnce)
  expect(plan.outcome().trimEnd().split('\n').sort()).toEqual(['[x] 0', '[x] 1', 'one'])
})

/** How an agent quotes the line that it ticks. */
const quotations = [(line: string) => line, (line: string) => `${line}\n`, (line: string) => line.slice('- '.length)]

test.each(Array.from({ length: 6 }, (_, seed) => seed))(
  '[M61] keeping identical edits once doubles and loses no line, while agents edit through outages (seed %i)',
  (seed) => {
    const random = prng(seed)
    const ledger = new Set(['- [ ] step a.', '- [ ] step b.', '- [ ] step c.'])
    const plan = new Plan(`${[...ledger].join('\n')}\n`)
    const tick = (line: string): string => line.replace('[ ]', '[x]')
    for (let step = 0; step < 80; step++) {
      const site = random.pick(plan.sites)
      const agent = random.pick([`ada-${site.number}`, `bob-${site.number}`, 'everywhere'])
      const action = random.pick(['tick', 'tick', 'add', 'add', 'pull', 'pull', 'decide', 'restart'])
      const unticked = (site.read(key, text) as string).split('\n').filter((line) => line.includes('[ ]'))
      if (action === 'tick' && unticked.length > 0) {
        const line = random.pick(unticked)
        const quoted = random.pick(quotations)(line)
        plan.replace(site, agent, quoted, tick(quoted))
        ledger.delete(line)
        ledger.add(tick(line))
      } else if (action === 'add') {
        const content = site.read(key, text) as string
        const at = unticked.length > 0 && random.chance(0.4) ? content.indexOf(random.pick(unticked)) : content.length
        run(plan, site, agent, 'insert', { at, text: `- [ ] step ${step}.\n` })
        ledger.add(`- [ ] step ${step}.`)
      } else if (action === 'pull') site.pullAll(random.pick(plan.sites))
      else if (action === 'restart' && random.chance(0.2)) site.restart()
      else for (const { id } of site.open()) expect(site.resolve(id, keepOnce)).toBe('closed')
    }
    plan.heal()
    plan.agreed()
    for (const { id } of plan.a.open()) plan.a.resolve(id, keepOnce)
    expect(plan.outcome().trimEnd().split('\n').sort()).toEqual([...ledger].sort())
  },
)
