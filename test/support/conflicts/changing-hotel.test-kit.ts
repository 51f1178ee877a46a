/**
 * Random histories of a hotel whose users change things while its policy waits: guests move, cancel and return, a person
 * accepts an overbooking, the owner changes the rule over the existing stays, and a host is restored from a backup. Links
 * fail, and come back slow.
 */
import { SkeinError } from '../../../src/base/errors.ts'
import { declareRules, type RuleDeclaration, type RuleSet } from '../../../src/conflicts/rule-set.ts'
import { counter } from '../../../src/crdt/types/counter.ts'
import { record } from '../../../src/crdt/types/record.ts'
import { countMissing } from '../../../src/crdt/version-vector.ts'
import { History, type Site } from './conflicts.test-kit.ts'
import { PolicyOracle } from './policy-picks.test-model.ts'
import { counterOf, WatchedHistory, type Draws } from './random-history.test-kit.ts'

const waitlist = { prefix: 'stay/', where: { status: { ne: 'waitlisted' } }, loser: { status: 'waitlisted' } }
const rules: readonly RuleDeclaration[] = [
  { rule: 'overlap', by: ['room'], start: 'from', end: 'to', ...waitlist },
  { rule: 'bound', by: ['room'], field: 'guests', max: 3, hold: false, ...waitlist },
  { rule: 'unique', field: 'room', ...waitlist },
]
const rooms = 2
const episodes = 3
const tickMs = 500

/** Each version changes the rule in a way that concerns no stay. */
function hotelRules(rule: RuleDeclaration, version: number, afterMs: number): RuleSet {
  const policies = [{ name: 'first come', resolution: 'keep-first', rules: [rule.rule], afterMs }] as const
  return declareRules([{ ...rule, except: [`stay/test-${version}`] }], version, { policies })
}

class Hotel {
  readonly #random: Draws
  readonly #history = new History(3)
  readonly #watched: WatchedHistory
  readonly #policies: PolicyOracle
  readonly #rule: RuleDeclaration
  readonly #afterMs: number
  /** The stays that were ever booked, by room. */
  readonly #stays: string[][] = Array.from({ length: rooms }, () => [])
  #isSlow = false

  constructor(random: Draws, counts: Map<string, number>) {
    this.#random = random
    this.#watched = new WatchedHistory(this.#history, random.seed, counterOf(counts))
    this.#policies = new PolicyOracle(this.#history, this.#watched.reporter)
    this.#rule = rules[random.seed % rules.length] as RuleDeclaration
    this.#afterMs = random.pick([0, 4_000, 4_000])
    this.#declare()
  }

  run(): void {
    const random = this.#random
    const kinds = [
      () => this.#outage(),
      () => this.#secondOutage(),
      () => this.#secondOutage(),
      () => this.#recurrence(),
      () => this.#newRule(),
      () => this.#restore(),
    ]
    for (let episode = 0; episode < episodes && random.beginStep(); episode++) {
      random.pick(kinds)()
      this.#pass(random.below(20))
    }
    this.#isSlow = false
    this.#pass(30)
    this.#sync()
    for (const site of this.#sites) {
      this.#policies.checkAtRest(site)
      this.#watched.check(site, 'is at rest', true)
    }
  }

  get #sites(): readonly Site[] {
    return this.#history.sites
  }

  #check(site: Site, action: string): void {
    this.#watched.check(site, action)
    this.#policies.follow()
  }

  /** Time passes, in which the policies run, and connected sites exchange deltas: over a slow link, one of each origin at a time. */
  #pass(ticks: number): void {
    for (let tick = 0; tick < ticks; tick++) {
      this.#history.nowMs += tickMs
      for (const site of this.#sites) {
        const before = [...site.space.vector].join()
        for (const other of site.isDown ? [] : this.#sites.filter((each) => each !== site && !each.isDown))
          for (const origin of other.space.vector.keys()) site.pullFrom(other, origin, this.#isSlow ? 1 : Infinity)
        this.#policies.follow()
        site.due()
        if ([...site.space.vector].join() !== before) this.#check(site, 'receives deltas, and runs its policies')
      }
    }
  }

  #sync(): void {
    const isBehind = (site: Site): boolean =>
      this.#sites.some(({ space }) => countMissing(space.vector, site.space.vector) > 0)
    while (this.#sites.some(isBehind)) {
      this.#history.exchange()
      for (const site of this.#sites) this.#check(site, 'receives everything')
    }
  }

  #apart(work: () => void): void {
    for (const site of this.#sites) site.isDown = true
    this.#policies.follow()
    work()
    for (const site of this.#sites) site.isDown = false
    this.#watched.transcript.push('the partition heals')
  }

  #set(site: Site, key: string, fields: object): void {
    const isAccepted = site.write(key, record, 'set', { fields })
    this.#check(site, `sets ${key} to ${JSON.stringify(fields)}${isAccepted ? '' : ', which is rejected'}`)
  }

  #book(site: Site, room: number): string {
    const stays = this.#stays[room] as string[]
    const key = `stay/${room}-${stays.length}`
    stays.push(key)
    const dates = { from: this.#random.below(4), to: 5 + this.#random.below(3) }
    this.#set(site, key, { room, ...dates, guests: 3, status: 'booked' })
    return key
  }

  #cancel(site: Site, key: string): void {
    site.remove(key)
    this.#check(site, `cancels ${key}`)
  }

  /** Empties a room, and books it on two or three sides of a partition. `meanwhile` runs before the partition heals. */
  #doubleBook(meanwhile?: (booked: ReadonlyMap<Site, string>) => void): ReadonlyMap<Site, string> {
    const random = this.#random
    const room = random.below(rooms)
    const [desk] = this.#sites as [Site]
    this.#sync()
    for (const key of this.#stays[room] ?? []) if (desk.space.entry(key).exists) this.#cancel(desk, key)
    this.#sync()
    const idle = random.chance(0.7) ? random.pick(this.#sites) : undefined
    const booked = new Map<Site, string>()
    this.#apart(() => {
      for (const site of this.#sites) if (site !== idle) booked.set(site, this.#book(site, room))
      meanwhile?.(booked)
    })
    return booked
  }

  /** A guest may cancel behind a backlog, which a slow link then delivers long after the booking. */
  #outage(): void {
    const random = this.#random
    this.#doubleBook((booked) => {
      for (const [site, key] of booked) {
        for (let left = random.below(30); left > 0; left--) site.write('visits', counter, 'incr', { by: 1 })
        if (random.chance(0.5)) this.#cancel(site, key)
      }
    })
    this.#isSlow = random.chance(0.7)
    this.#pass(10 + random.below(20))
  }

  /** The link fails again before the policy is due, and guests change their stays meanwhile. */
  #secondOutage(): void {
    const random = this.#random
    const booked = this.#doubleBook()
    this.#sync()
    this.#apart(() => {
      for (const [site, key] of booked) {
        // A rule accepts a change that leaves less in violation, and the stay is then the youngest.
        const { from = 0 } = (site.read(key, record) ?? {}) as { readonly from?: number }
        if (random.chance(0.6)) this.#set(site, key, { from: from + (4 - from) * random.pick([0.1, 0.9]), guests: 2 })
      }
      this.#pass(random.pick([4, 20, 20]))
    })
    if (random.chance(0.3)) return
    this.#sync()
    for (const site of this.#sites) this.#policies.checkAtRest(site)
  }

  /** A person accepts a double booking. Its guests leave, and return on different sides of the next partition. */
  #recurrence(): void {
    const random = this.#random
    const booked = this.#doubleBook()
    this.#sync()
    const decider = random.pick(this.#sites)
    const accept = (): void => {
      for (const { id } of decider.open()) {
        try {
          decider.resolve(id, { kind: 'keep-both' })
        } catch (error) {
          if (!(error instanceof SkeinError)) throw error
        }
        this.#check(decider, 'accepts a conflict')
      }
    }
    const leave = (): void => {
      const desk = random.pick(this.#sites)
      for (const key of booked.values()) this.#set(desk, key, { status: 'waitlisted' })
    }
    // The guests may leave before their desk has heard of the acceptance.
    const steps = random.chance(0.5) ? [accept, () => this.#sync(), leave] : [accept, leave]
    for (const step of steps) step()
    this.#sync()
    this.#apart(() => {
      for (const [site, key] of booked) this.#set(site, key, { status: 'booked' })
    })
    this.#sync()
  }

  #declare(): void {
    const [owner] = this.#sites as [Site]
    const set = hotelRules(this.#rule, owner.layer.rules.set.version + 1, this.#afterMs)
    owner.layer.declare(set, ++this.#history.nowMs, 'owner')
    owner.step()
    this.#sync()
  }

  /** The sites take long to index the stays that exist, and guests book meanwhile. */
  #newRule(): void {
    this.#sync()
    for (const site of this.#sites) site.isBuilding = true
    this.#declare()
    this.#doubleBook()
    this.#pass(20)
    for (const site of this.#sites) site.isBuilding = false
    for (const site of this.#sites) this.#check(site, 'has built its index')
  }

  /** A backup has a conflict that a cancellation ends afterwards. */
  #restore(): void {
    const random = this.#random
    const booked = this.#doubleBook()
    this.#sync()
    const site = random.pick(this.#sites)
    const backup = site.backup()
    this.#cancel(random.pick(this.#sites), random.pick([...booked.values()]))
    this.#sync()
    site.restore(backup)
    this.#watched.watch(site, true)
    this.#policies.watch(site)
    this.#check(site, 'is restored from a backup')
    this.#pass(random.below(30))
    site.isDown = false
    this.#sync()
    site.isJoining = false
  }
}

export function runHotelHistory(random: Draws, counts: Map<string, number>): void {
  new Hotel(random, counts).run()
}
