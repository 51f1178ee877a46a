/**
 * Shrinks a failing scenario by removing actions, nodes and other options as long as the same invariant is still
 * violated (delta debugging; Zeller and Hildebrandt, 2002). Its limits count runs and events rather than time, so the
 * result is the same on every machine.
 */
import type { SimOptions } from './random-options.ts'
import type { Violation } from './checker-interface.ts'
import type { Action, Scenario } from './scenario.ts'
import { completeScenario, type ScenarioSpec } from './scenario-defaults.ts'
import { runScenario, type Outcome, type RunSettings } from './simulation.ts'

export interface ShrinkResult {
  readonly scenario: Scenario
  readonly runs: number
}

/** Limits on the work of one shrink. They suffice for a scenario of a few hundred actions, and take a minute or two. */
const maxRuns = 600
const maxEvents = 20_000_000

export function shrink(failing: Scenario | ScenarioSpec, rule: string, settings: RunSettings = {}): ShrinkResult {
  const scenario = completeScenario(failing)
  let runs = 0
  let events = 0
  let best = scenario
  let kind = ''
  const fails = (candidate: Scenario): boolean => {
    if (runs >= maxRuns || events >= maxEvents) return false
    runs++
    const outcome = tryRun(candidate, settings)
    events += outcome?.events ?? 0
    const isSame =
      outcome?.violations.some((violation) => violation.rule === rule && kindOf(violation) === kind) === true
    if (isSame) best = candidate
    return isSame
  }
  const first = tryRun(scenario, settings)?.violations.find((violation) => violation.rule === rule)
  if (first === undefined) return { scenario, runs: 1 }
  kind = kindOf(first)
  // First drop all actions after the time of the violation, because they cannot have caused it.
  fails({ ...best, actions: best.actions.filter(({ at }) => at <= first.at) })
  for (let before = Infinity; best.actions.length < before;) {
    before = best.actions.length
    removeActions(() => best, fails)
    for (let node = best.options.nodes - 1; node >= 0 && best.options.nodes > 2; node--) {
      const without = withoutNode(best, node)
      if (without !== undefined) fails(without)
    }
  }
  for (const simpler of simplifications) {
    const options = { ...best.options, ...simpler(best.options) }
    fails({ ...best, options })
  }
  removeActions(() => best, fails)
  return { scenario: best, runs }
}

/**
 * Classifies a violation. Replicas can fail to converge in several ways, and a shrunk scenario must fail in the same
 * way as the original.
 */
function kindOf({ rule, message }: Violation): string {
  if (rule !== 'converges') return rule
  return (
    ['catching up', 'roots', 'generation', 'has no', 'is down', 'wait for the disk'].find((kind) =>
      message.includes(kind),
    ) ?? rule
  )
}

/** Runs a candidate scenario. Returns undefined if the run throws, which does not count as reproducing the failure. */
function tryRun(scenario: Scenario, settings: RunSettings): Outcome | undefined {
  try {
    return runScenario(scenario, settings)
  } catch {
    return undefined
  }
}

/** Tries removing ranges of actions, starting with half of them and halving the size in each round. */
function removeActions(best: () => Scenario, fails: (candidate: Scenario) => boolean): void {
  for (let size = Math.ceil(best().actions.length / 2); size >= 1; size = size === 1 ? 0 : Math.ceil(size / 2)) {
    for (let at = 0; at < best().actions.length;) {
      const { options, actions } = best()
      if (!fails({ options, actions: [...actions.slice(0, at), ...actions.slice(at + size)] })) at += size
    }
  }
}

/** Returns the scenario without one node, or undefined if a space would be left with one replica, or with no host. */
function withoutNode({ options, actions }: Scenario, removed: number): Scenario | undefined {
  const renumbered = (node: number): number => (node > removed ? node - 1 : node)
  const omitRemoved = <T>(list: readonly T[]): T[] => list.filter((_, node) => node !== removed)
  const kept = (nodes: readonly number[]): number[] => nodes.filter((node) => node !== removed).map(renumbered)
  const holders = options.holders.map(kept)
  const leaves = kept(options.leaves)
  const unreachable = [...leaves, ...kept(options.lost.map(({ node }) => node))]
  if (holders.some((nodes) => nodes.length < 2 || nodes.every((node) => unreachable.includes(node)))) return undefined
  const remaining = actions.flatMap((action): Action[] => {
    const nodeFields = Object.entries(action).flatMap(([name, node]) =>
      ['node', 'from', 'to'].includes(name) && typeof node === 'number' ? [[name, node] as const] : [],
    )
    if (nodeFields.some(([, node]) => node === removed)) return []
    const others = Object.fromEntries(nodeFields.map(([name, node]) => [name, renumbered(node)]))
    return [
      { ...action, ...others, ...(action.kind === 'partition' && { sides: omitRemoved(action.sides) }) } as Action,
    ]
  })
  const fewer: SimOptions = {
    ...options,
    nodes: options.nodes - 1,
    holders,
    leaves,
    diskless: kept(options.diskless),
    durability: omitRemoved(options.durability),
    skewMs: omitRemoved(options.skewMs),
    driftPpm: omitRemoved(options.driftPpm),
    lost: options.lost
      .filter(({ node }) => node !== removed)
      .map((lostNode) => ({ ...lostNode, node: renumbered(lostNode.node) })),
  }
  return { options: fewer, actions: remaining }
}

const simplifications: readonly ((options: SimOptions) => Partial<SimOptions>)[] = [
  ({ skewMs }) => ({ skewMs: skewMs.map(() => 0) }),
  ({ driftPpm }) => ({ driftPpm: driftPpm.map(() => 0) }),
  () => ({ latencyMs: [1, 1], syncMs: [1, 1] }),
  ({ durability }) => ({ durability: durability.map(() => 'disk') }),
  () => ({ restartAll: false }),
  () => ({ retention: { retentionMs: 86_400_000, retentionBytes: 64 << 20 } }),
  () => ({ cacheBytes: 1_000_000 }),
  () => ({ syncLimits: {} }),
  () => ({ opensLazily: false }),
  () => ({ upgrades: false }),
  () => ({ lost: [] }),
  () => ({ snapshotCrashes: 0 }),
  () => ({ largeEntries: false }),
  ({ holders }) => ({ holders: holders.slice(0, 1) }),
]
