/**
 * Runs scenarios on four real nodes with LevelDB directories, two on each side of a partition. A side needs two nodes,
 * because a node never prunes deltas that no other disk has. The scenarios of a rule kind share a space, in which
 * each has a key prefix and a copy of the rule.
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../../src/base/errors.ts'
import {
  defineSpace,
  openNode,
  type Conflict,
  type RuleDeclaration,
  type SkeinNode,
  type SpaceHandle,
} from '../../../src/index.ts'
import { defaultKinds } from '../../../src/conflicts/rule-set.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import type { ConflictScenario } from './scenarios.ts'
import type { StepContext } from './steps.ts'
import {
  isAboutInvariant,
  isExpected,
  judgeScenario,
  type Agent,
  type Judgement,
  type Observation,
  type WriteError,
} from './scoring.ts'

type Side = 0 | 1

export interface MergePath {
  readonly name: string
  readonly isPartitioned: boolean
  /** All nodes restart before the heal. */
  readonly restarts?: true
  /** The sides that prune their logs before the heal. */
  readonly pruned?: readonly Side[]
}

export const mergePaths: readonly MergePath[] = [
  { name: 'by the log', isPartitioned: true },
  { name: 'after a restart', isPartitioned: true, restarts: true },
  { name: 'one side pruned', isPartitioned: true, pruned: [0] },
  { name: 'both sides pruned', isPartitioned: true, pruned: [0, 1] },
  { name: 'connected', isPartitioned: false },
]

/** One run of a scenario. */
interface Trial {
  readonly scenario: ConflictScenario
  readonly space: string
  /** The prefix of its keys, and the name of its rule. */
  readonly prefix: string
  readonly firstSide: Side
  readonly errors: WriteError[]
}

const addresses = ['memory:0', 'memory:1', 'memory:2', 'memory:3']
const sideOf = (node: number): Side => (node < 2 ? 0 : 1)

/** Only a fleet that hangs reaches this limit. */
const timeoutMs = 150_000
const pollMs = 250
/** Polls are counted instead of time, because they share the event loop with the nodes and slow down with them. */
const quietPolls = 8

class PartitionedFleet implements AsyncDisposable {
  readonly network = new MemoryNetwork()
  nodes: SkeinNode[] = []
  /** For each side, the spaces that it has received as a snapshot. */
  readonly snapshots = [new Set<string>(), new Set<string>()] as const
  /** Grows with every delta that a node applies, and with every change of a conflict. */
  activity = 0
  readonly #dir: string

  constructor(dir: string) {
    this.#dir = dir
  }

  async open(): Promise<void> {
    for (const [index, address] of addresses.entries()) {
      const node = await openNode({
        dir: join(this.#dir, String(index)),
        durability: 'os',
        transports: [this.network.transport({ address })],
        join: addresses.filter((other) => other !== address),
        joinTimeoutMs: 0,
        observer: {
          applied: () => this.activity++,
          event: (event) => {
            if (event.kind === 'conflict') this.activity++
            if (event.kind !== 'session') return
            const { step, outcome, space } = event.report
            if (step === 'snapshot-receive' && outcome === 'done') this.snapshots[sideOf(index)].add(space.name)
          },
        },
      })
      this.nodes.push(node)
    }
    await Promise.all(this.nodes.map((node) => node.firstCatchUp.whenJoined(60_000)))
  }

  /** Waits until every node has exchanged all changes with this many peers. */
  async synced(peers: number): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.synced({ peers, timeoutMs })))
  }

  /** The space as the first or second agent of a trial sees it. */
  spaceOf({ space, firstSide }: Trial, agent: Agent): SpaceHandle {
    const side = agent === 'first' ? firstSide : 1 - firstSide
    return this.nodes[2 * side]!.space(space).as({ agent, local: true })
  }

  async close(): Promise<void> {
    await Promise.all(this.nodes.splice(0).map((node) => node.close()))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }
}

function readEntries(space: SpaceHandle, { prefix, scenario: { setup, first, second } }: Trial): StepContext {
  const keys = [...setup, ...first, ...second].map(({ key }) => prefix + key)
  return {
    prefix,
    versions: Object.fromEntries(keys.map((key) => [key, space.read(key)?.version ?? space.record(key).get().version])),
  }
}

/** The rules of a scenario, limited to the keys of one trial. */
function rulesOfTrial({ prefix, scenario: { rules = [] } }: Trial): RuleDeclaration[] {
  return rules.map((rule) => {
    const { keys, to } = rule as { readonly keys?: readonly string[]; readonly to?: string }
    return {
      ...rule,
      name: prefix,
      prefix: prefix + (rule.prefix ?? ''),
      ...(keys !== undefined && { keys: keys.map((key) => prefix + key) }),
      ...(to !== undefined && { to: prefix + to }),
    }
  })
}

/**
 * Performs the steps of one agent, which gives up at its first error. If it is `isConditional`, its first write to each
 * entry names the version that it read.
 */
function perform(trial: Trial, agent: Agent, space: SpaceHandle, context: StepContext, isConditional = false): void {
  const written = new Set<string>()
  try {
    for (const { key: name, write, needsNoVersion } of trial.scenario[agent]) {
      const key = trial.prefix + name
      const namesVersion = isConditional && needsNoVersion === undefined && !written.has(key)
      // The agents stand for nodes that cannot reach each other, so neither waits for a turn.
      write(
        space.as({ local: true, ...(namesVersion && { basedOn: { [key]: context.versions[key]! } }) }),
        key,
        context,
      )
      written.add(key)
    }
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    trial.errors.push({ agent, code: error.code })
  }
}

async function seed(fleet: PartitionedFleet, trials: readonly Trial[], mergePath: MergePath): Promise<void> {
  for (const [space, sharing] of Map.groupBy(trials, (trial) => trial.space)) {
    if (sharing[0]!.scenario.rules === undefined) continue
    fleet.nodes[0]!.space(space, defineSpace({ rules: sharing.flatMap(rulesOfTrial), disable: defaultKinds }))
  }
  await fleet.synced(3)
  for (const trial of trials) {
    const { prefix, scenario } = trial
    const space = fleet.spaceOf(trial, 'second')
    for (const { key, write } of scenario.setup) write(space, prefix + key, { prefix, versions: {} })
  }
  await fleet.synced(3)
  const reads = trials.map((trial) => ({ trial, context: readEntries(fleet.spaceOf(trial, 'second'), trial) }))
  if (mergePath.isPartitioned) fleet.network.partition(addresses.slice(0, 2))
  for (const { trial, context } of reads) perform(trial, 'first', fleet.spaceOf(trial, 'first'), context)
  // The second agent's writes must have later timestamps, and the shortest claim must have expired.
  await sleep(20)
  if (!mergePath.isPartitioned) await fleet.synced(3)
  for (const { trial, context } of reads) {
    // An invariant must hold without the help of a precondition.
    const isConditional = !mergePath.isPartitioned && !isAboutInvariant(trial.scenario)
    perform(trial, 'second', fleet.spaceOf(trial, 'second'), context, isConditional)
  }
}

/** Restarts or prunes as the merge path requires, and heals the partition. */
async function heal(fleet: PartitionedFleet, { restarts, pruned = [] }: MergePath): Promise<void> {
  await fleet.synced(1)
  if (restarts) {
    await fleet.close()
    await fleet.open()
  }
  for (const [index, node] of fleet.nodes.entries()) {
    if (pruned.includes(sideOf(index))) await node.prune({ retentionMs: 0, retentionBytes: 0 })
  }
  fleet.network.heal()
}

/** Throws unless exactly the pruned logs were replaced by snapshots. Otherwise the row would be mislabelled. */
function checkSnapshots(fleet: PartitionedFleet, trials: readonly Trial[], { name, pruned = [] }: MergePath): void {
  for (const { space } of trials) {
    const wrong =
      pruned.length === 0
        ? fleet.snapshots.some((spaces) => spaces.has(space))
        : pruned.some((side) => !fleet.snapshots[1 - side]!.has(space))
    if (wrong) throw new Error(`${name}: the space ${space} must ${pruned.length === 0 ? 'not ' : ''}meet by snapshot`)
  }
}

function findingOf({ reasons, keys, sides }: Conflict, { prefix }: Trial): string {
  const kinds = reasons.map(({ kind }) => kind).join(' and ')
  return `${kinds} on ${keys.join(', ').replaceAll(prefix, '')} by ${sides.map(({ name }) => name).join(', ')}`
}

/** A conflict that names no trial counts for all trials in its space. */
async function observe(fleet: PartitionedFleet, trials: readonly Trial[]): Promise<readonly Observation[]> {
  const lists = await Promise.all(fleet.nodes.map((node) => Array.fromAsync(node.conflicts.list({ state: 'open' }))))
  const names = ({ rule, keys }: Conflict, { prefix }: Trial): boolean =>
    rule === prefix || keys.some((key) => key.startsWith(prefix))
  const concerns = (open: Conflict, trial: Trial): boolean =>
    open.space === trial.space && (names(open, trial) || !trials.some((other) => names(open, other)))
  return trials.map((trial) => ({
    errors: trial.errors,
    conflicts: lists.map((list) =>
      list.filter((open) => concerns(open, trial)).map((open) => ({ id: open.id, finding: findingOf(open, trial) })),
    ),
  }))
}

/** Waits until no node has applied a change for `quietPolls` polls, no evaluation is pending, and all nodes are in sync. */
async function untilQuiet(fleet: PartitionedFleet): Promise<void> {
  for (const deadlineMs = performance.now() + timeoutMs; performance.now() < deadlineMs;) {
    const { activity } = fleet
    for (let poll = 0; poll < quietPolls && fleet.activity === activity; poll++) await sleep(pollMs)
    if (fleet.activity !== activity) continue
    await fleet.synced(3)
    const stats = await Promise.all(fleet.nodes.map((node) => node.conflicts.stats()))
    if (fleet.activity === activity && stats.flat().every(({ pending }) => pending === 0)) return
  }
  throw new Error(`the fleet must become quiet within ${timeoutMs} ms`)
}

async function judgeWhenQuiet(
  fleet: PartitionedFleet,
  trials: readonly Trial[],
  mergePath: MergePath,
): Promise<Judgement[]> {
  await untilQuiet(fleet)
  const observations = await observe(fleet, trials)
  return trials.map(({ scenario }, index) => judgeScenario(scenario, observations[index]!, mergePath.isPartitioned))
}

/**
 * Returns one judgement per scenario. If only one side is pruned, each scenario runs twice, with either agent on that
 * side, and the worse run counts, with the details of both.
 */
export async function meet(
  mergePath: MergePath,
  scenarios: readonly ConflictScenario[],
  dir: string,
): Promise<Judgement[]> {
  const firstSides: readonly Side[] = mergePath.pruned?.length === 1 ? [0, 1] : [0]
  const trials = scenarios.flatMap((scenario, index) =>
    firstSides.map((firstSide): Trial => {
      const space = scenario.rules?.length === 0 ? 'no-rules' : scenario.rule
      return { scenario, space, prefix: `${index}-${firstSide}-`, firstSide, errors: [] }
    }),
  )
  await using fleet = new PartitionedFleet(dir)
  await fleet.open()
  await fleet.synced(3)
  await seed(fleet, trials, mergePath)
  if (mergePath.isPartitioned) await heal(fleet, mergePath)
  await fleet.synced(3)
  const judgements = await judgeWhenQuiet(fleet, trials, mergePath)
  checkSnapshots(fleet, trials, mergePath)
  return [...Map.groupBy(judgements, ({ scenario }) => scenario).values()].map((runs) => ({
    ...(runs.find(({ outcome }) => outcome === 'duplicate') ?? runs.find((run) => !isExpected(run)) ?? runs[0]!),
    detail: [...new Set(runs.map(({ detail }) => detail || 'nothing'))].join(' or '),
  }))
}
