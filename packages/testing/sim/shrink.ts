/**
 * Shrinks a failing scenario by removing actions, nodes and other options as long as the same invariant is still
 * violated (delta debugging; Zeller and Hildebrandt, 2002). Its limits count runs and events rather than time, so the
 * result is the same on every machine.
 */
import type { SimOptions } from './options.ts'
import type { Violation } from './checker.ts'
import type { Action, Story } from './story.ts'
import { runStory, type Outcome, type RunSettings } from './world.ts'

export interface Shrunk {
  readonly story: Story
  readonly runs: number
}

/** Enough for a scenario of a few hundred actions: a minute or two of work. */
const maxRuns = 600
const maxEvents = 20_000_000

export function shrink(story: Story, rule: string, settings: RunSettings = {}): Shrunk {
  let runs = 0
  let events = 0
  let best = story
  let kind = ''
  const fails = (candidate: Story): boolean => {
    if (runs >= maxRuns || events >= maxEvents) return false
    runs++
    const outcome = tryRun(candidate, settings)
    events += outcome?.events ?? 0
    const isSame =
      outcome?.violations.some((violation) => violation.rule === rule && kindOf(violation) === kind) === true
    if (isSame) best = candidate
    return isSame
  }
  const first = tryRun(story, settings)?.violations.find((violation) => violation.rule === rule)
  if (first === undefined) return { story, runs: 1 }
  kind = kindOf(first)
  // Actions after the violation did not cause it.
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
  return { story: best, runs }
}

/**
 * Classifies a violation. Replicas can fail to converge in several ways, and shrinking must not slip from one to
 * another.
 */
function kindOf({ rule, what }: Violation): string {
  if (rule !== 'converges') return rule
  return (
    ['catching up', 'roots', 'generation', 'has no', 'is down', 'wait for the disk'].find((kind) =>
      what.includes(kind),
    ) ?? rule
  )
}

/** Runs a candidate. One that throws does not count as a failure. */
function tryRun(story: Story, settings: RunSettings): Outcome | undefined {
  try {
    return runStory(story, settings)
  } catch {
    return undefined
  }
}

/** Tries removing ranges of actions, starting with half of them and halving the size in each round. */
function removeActions(best: () => Story, fails: (candidate: Story) => boolean): void {
  for (let size = Math.ceil(best().actions.length / 2); size >= 1; size = size === 1 ? 0 : Math.ceil(size / 2)) {
    for (let at = 0; at < best().actions.length;) {
      const { options, actions } = best()
      if (!fails({ options, actions: [...actions.slice(0, at), ...actions.slice(at + size)] })) at += size
    }
  }
}

/** Returns the scenario without one node, or undefined if a space would be left with fewer than two replicas. */
function withoutNode({ options, actions }: Story, removed: number): Story | undefined {
  const renumbered = (node: number): number => (node > removed ? node - 1 : node)
  const omitRemoved = <T>(list: readonly T[]): T[] => list.filter((_, node) => node !== removed)
  const holders = options.holders.map((nodes) => nodes.filter((node) => node !== removed).map(renumbered))
  if (holders.some((nodes) => nodes.length < 2)) return undefined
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
  () => ({ retention: { keepMs: 86_400_000, keepBytes: 64 << 20 } }),
  () => ({ cacheBytes: 1_000_000 }),
  () => ({ bounds: {} }),
  () => ({ opensLate: false }),
  () => ({ upgrades: false }),
  () => ({ lost: [] }),
  () => ({ ambushes: 0 }),
  ({ holders }) => ({ holders: holders.slice(0, 1) }),
]
