/** Random histories under the oracle of `conflict-properties.test-model.ts`. */
import { ConflictOracle } from './conflict-properties.test-model.ts'
import { History, type Site } from './conflicts.test-kit.ts'
import { DisputingAgents, hotField, hotRuleSetOf, ruleSetOf } from './disputing-agents.test-kit.ts'
import { hasExpired, readEntries, type Observed, type Reporter } from './observed-values.test-model.ts'
import { cellKey } from '../../../src/crdt/change-set.ts'
import { covers } from '../../../src/crdt/version-vector.ts'
import { prng, type Prng } from '../../../src/base/prng.ts'

const stepsOfHistory = 120

/** The random numbers of one history. A step is known by the position of its first number, so it can be replayed alone. */
export class Draws implements Pick<Prng, 'below' | 'chance' | 'pick'> {
  /** The steps that have begun. */
  readonly steps: number[] = []
  readonly seed: number
  readonly #only: readonly number[] | undefined
  #random: Prng
  #position = 0

  /** `only` has some of the steps of an earlier run with this seed. */
  constructor(seed: number, only?: readonly number[]) {
    this.seed = seed
    this.#only = only
    this.#random = prng(seed)
  }

  /** Begins the next step, or returns false if there is none. */
  beginStep(): boolean {
    if (this.steps.length === (this.#only?.length ?? stepsOfHistory)) return false
    const position = this.#only?.[this.steps.length] ?? this.#position
    if (position < this.#position) [this.#random, this.#position] = [prng(this.seed), 0]
    while (this.#position < position) this.#next().uint32()
    this.steps.push(position)
    return true
  }

  below(n: number): number {
    return this.#next().below(n)
  }

  chance(probability: number): boolean {
    return this.#next().chance(probability)
  }

  pick<T>(items: readonly T[]): T {
    return this.#next().pick(items)
  }

  #next(): Prng {
    this.#position++
    return this.#random
  }
}

/** Connects the sites of a history to the oracle. Throws with the transcript at the first violation. */
export class WatchedHistory {
  readonly oracle: ConflictOracle
  readonly reporter: Reporter
  readonly transcript: string[]
  readonly #history: History
  readonly #violations: string[] = []
  readonly #observed = new Map<Site, Observed>()
  readonly #checkedRoots = new Map<Observed, string>()

  constructor(history: History, seed: number, count: (event: string) => void) {
    this.#history = history
    this.transcript = [`seed ${seed}`]
    this.reporter = { violate: (property, message) => this.#violations.push(`[${property}] ${message}`), count }
    this.oracle = new ConflictOracle(this.reporter)
    for (const site of history.sites) {
      this.watch(site)
      const step = site.step.bind(site)
      site.step = () => {
        step()
        const node = this.node(site)
        // A site that restarts takes its first step before it is watched again.
        if (node.replica === site.replica) this.oracle.follow(node)
      }
    }
  }

  node(site: Site): Observed {
    return this.#observed.get(site) as Observed
  }

  /** `hasLostWrites` says that the site does not continue its last run, because it was restored. */
  watch(site: Site, hasLostWrites: boolean = false): void {
    const { replica, layer } = site
    const earlier = hasLostWrites ? undefined : this.#observed.get(site)
    const keys = (): Set<string> => new Set([...site.keys(), ...layer.space.entries.unstored('')])
    this.#observed.set(site, { name: `site ${site.number}`, replica, layer, keys, nowMs: () => this.#history.nowMs })
    this.oracle.watch(this.node(site), earlier)
  }

  check(site: Site, action: string, isAtRest: boolean = false): void {
    const { oracle, transcript } = this
    transcript.push(`site ${site.number}: ${action}`)
    site.settle()
    for (const { delta, seen } of this.#history.written.splice(0)) {
      oracle.written(delta, seen)
      transcript.push(`    ${delta.origin.slice(15)}-${delta.seq} by ${delta.agent} (${delta.reason ?? 'no reason'})`)
    }
    const node = this.node(site)
    const root = site.space.tree.root.join()
    if (isAtRest) oracle.checkAtRest(node)
    else if (this.#checkedRoots.get(node) !== root) oracle.check(node)
    this.#checkedRoots.set(node, root)
    if (this.#violations.length > 0) throw new Error([...transcript, ...this.#violations].join('\n'))
  }
}

export function counterOf(counts: Map<string, number>): (event: string) => void {
  return (event) => void counts.set(event, (counts.get(event) ?? 0) + 1)
}

/** Runs one history of sites that are mostly partitioned. Its first rules have one of the five versions from `firstVersion`. */
export function runHistory(random: Draws, counts: Map<string, number>, firstVersion: number = 1): void {
  const { seed } = random
  // The last site writes nothing, and receives everything in one snapshot at the end.
  const history = new History(4)
  const sites = history.sites.slice(0, -1)
  const joining = history.sites.at(-1) as Site
  joining.isDown = true
  const count = counterOf(counts)
  const watched = new WatchedHistory(history, seed, count)
  const check = watched.check.bind(watched)
  const agents = new DisputingAgents(watched.oracle)

  const restart = (site: Site): void => {
    site.restart()
    watched.watch(site)
  }
  const removeExpired = (site: Site): void => {
    const node = watched.node(site)
    const expired = readEntries(node, [...node.keys()]).filter((value) => hasExpired(node, value))
    if (expired.length === 0) return
    const due = expired.map(({ key, type, path, origin, seq }) => ({
      key,
      name: cellKey(type, path),
      dot: { origin, seq },
    }))
    site.replica.expire(site.space, due, history.nowMs)
    check(site, 'removes expired values')
  }
  const isBehind = (to: Site, from: Site): boolean =>
    [...from.space.vector].some(([origin, seq]) => !covers(to.space.vector, { origin, seq }))
  /** Replicates by the log as far as that reaches, and then by snapshot. */
  const sync = (to: Site, from: Site): string => {
    to.pullAll(from)
    if (!isBehind(to, from)) return `receives the log of site ${from.number}`
    count('sites meet by snapshot')
    to.merge(from)
    return `receives the log and a snapshot of site ${from.number}`
  }
  const syncAll = (): void => {
    for (const to of sites) for (const from of sites) if (isBehind(to, from)) check(to, sync(to, from))
  }
  /** The site believes the others dead, so it does not wait for its turn. */
  const runPolicies = (site: Site): void => {
    for (const each of sites) each.isDown = each !== site
    for (let ticks = 0; ticks < 3; ticks++) {
      site.due()
      history.nowMs += 600
    }
    for (const each of sites) each.isDown = false
    check(site, 'runs its policies')
  }

  sites[0]?.layer.declare(ruleSetOf(firstVersion + random.below(5)), history.nowMs, 'owner')
  syncAll()
  while (random.beginStep()) {
    history.nowMs += 1 + random.below(100)
    const site = random.pick(sites)
    const other = random.pick(sites.filter((each) => each !== site))
    if (random.chance(0.2)) removeExpired(site)
    const drawn = random.below(100)
    if (drawn < 66) {
      agents.act(watched.node(site), random)
      check(site, agents.last)
      // A proposal waits for its policy, sometimes while further writes arrive.
      if (agents.last.startsWith('resolver:') && random.chance(0.3)) check(site, sync(site, other))
      if (agents.last.startsWith('resolver:')) runPolicies(site)
    } else if (drawn < 78) {
      check(site, sync(site, other))
      if (random.chance(0.4)) runPolicies(site)
    } else if (drawn < 83) {
      for (const origin of other.space.vector.keys()) site.pullFrom(other, origin, 1)
      check(site, `receives one delta of each origin from site ${other.number}`)
    } else if (drawn < 87) syncAll()
    else if (drawn < 94) runPolicies(site)
    else if (drawn < 97) {
      site.prune()
      watched.transcript.push(`site ${site.number}: prunes its log`)
    } else {
      // The site stops before it has evaluated what it received last.
      site.isPaused = true
      const action = sync(site, other)
      site.isPaused = false
      restart(site)
      check(site, `${action}, and restarts`)
    }
  }
  while (sites.some((to) => sites.some((from) => isBehind(to, from)))) syncAll()
  joining.merge(sites[0] as Site)
  check(joining, 'receives a snapshot', true)
  for (const site of sites) {
    restart(site)
    check(site, 'restarts', true)
  }
  if (new Set(history.sites.map(({ space }) => space.tree.root.join())).size > 1)
    throw new Error(`seed ${seed}: the sites do not converge`)
}

/** Runs a history of connected sites whose agents all write one field at the same moments, and never stop. */
export function runHotHistory(seed: number, counts: Map<string, number>): void {
  const random = prng(seed)
  const history = new History(3, { targets: 1, resolvers: new Set(['model']), actions: new Set() })
  const { sites } = history
  const watched = new WatchedHistory(history, seed, counterOf(counts))
  const { oracle } = watched
  const agents = new DisputingAgents(oracle)
  sites[0]?.layer.declare(hotRuleSetOf(seed), history.nowMs, 'owner')
  history.exchange()
  for (let round = 0; round < hotField.rounds; round++) {
    history.nowMs += hotField.intervalMs
    for (const site of sites) agents.writeHotField(watched.node(site), random)
    for (const site of sites) {
      // The deltas of a round arrive together, and take one step.
      site.isPaused = true
      for (const other of sites) site.pullAll(other)
      site.isPaused = false
      site.settle()
      site.due()
      site.commit()
      const jobs = site.runJobs(() => ({ kind: 'done' }))
      for (const id of jobs.some(({ kind }) => kind === 'ask') ? site.ids() : []) oracle.resolverAsked(id)
      oracle.checkProgress(watched.node(site), history.nowMs, hotField.deadlineMs)
    }
    watched.check(sites[round % sites.length] as Site, `has round ${round}`)
  }
}
