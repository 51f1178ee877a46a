/** Completes a scenario that was written by hand, so that its author states only what matters to the test. */
import { SkeinError } from '@skein/core/base'
import { prng } from '@skein/core/simulator'
import { cheapTypes, generateActions, type SimOptions } from './random-options.ts'
import type { Action, ActionOf, Scenario } from './scenario.ts'

/** The values of the fields that an action may omit. `chance` and `forMs` have computed defaults. */
const actionDefaults = {
  write: { space: 0, operations: 1 },
  show: { space: 0 },
  'delete-space': { space: 0 },
  crash: { how: 'kill' },
  leave: { wipes: false },
  partition: { how: 'blackhole', oneWay: false, flapMs: 0 },
  netem: { from: undefined, to: undefined, loss: 0, duplicate: 0, reorder: 0, garble: 0, delayMs: 1 },
} as const satisfies { readonly [Kind in Action['kind']]?: Partial<ActionOf<Kind>> }

const lastingKinds: readonly Action['kind'][] = [
  'crash',
  'freeze',
  'leave',
  'partition',
  'netem',
  'slow-link',
  'disk-full',
  'disk-slow',
]

type OptionalField<Kind> =
  | 'chance'
  | 'forMs'
  | (Kind extends keyof typeof actionDefaults ? keyof (typeof actionDefaults)[Kind] : never)
type WithOptional<T, Field> = Omit<T, Field & keyof T> & Partial<Pick<T, Field & keyof T>>

/** An action in which the fields with defaults are optional. Without `forMs`, a fault lasts until all faults end. */
export type ActionSpec = { [Kind in Action['kind']]: WithOptional<ActionOf<Kind>, OptionalField<Kind>> }[Action['kind']]

export interface ScenarioSpec extends Partial<Omit<SimOptions, 'faults'>> {
  /** The number of generated faults of each class. Applies only without `actions`. */
  readonly faults?: Partial<SimOptions['faults']>
  /** Exactly what happens. By default, `writes` writes and the `faults` are generated from the seed. */
  readonly actions?: readonly ActionSpec[]
}

/** How long a run continues after the last hand-written action before all faults end. */
const trailingMs = 1_000
const generatedFaultsMs = 20_000

/** Healthy nodes with production limits and exact clocks, which all replicate one space. */
function defaultOptions(nodes: number, faultsMs: number): SimOptions {
  const all = Array.from({ length: nodes }, (_, node) => node)
  return {
    seed: 1,
    nodes,
    holders: [all],
    types: cheapTypes,
    writes: 100,
    faultsMs,
    faults: { crash: 2, network: 6, netem: 1, clock: 0, freeze: 0, disk: 0, directory: 0, corruption: 0, twin: 0 },
    retention: { retentionMs: 86_400_000, retentionBytes: 64 << 20 },
    cacheBytes: 1_000_000,
    syncLimits: {},
    durability: all.map(() => 'disk'),
    skewMs: all.map(() => 0),
    driftPpm: all.map(() => 0),
    latencyMs: [1, 5],
    syncMs: [1, 2],
    pageRows: 256,
    keysPerType: 6,
    restartAll: false,
    opensLazily: false,
    upgrades: false,
    lost: [],
    snapshotCrashes: 0,
    largeEntries: false,
    rules: false,
    extendedRules: false,
    notifies: false,
    presence: false,
    diskless: [],
    leaves: [],
  }
}

/** Fills in the defaults, and checks that only existing nodes are named. A complete scenario stays as it is. */
export function completeScenario(input: Scenario | ScenarioSpec): Scenario {
  const { actions: written, ...given }: ScenarioSpec =
    'options' in input ? { ...input.options, actions: input.actions } : input
  const { nodes = 3 } = given
  if (!Number.isInteger(nodes) || nodes < 1) throw invalidScenario(`nodes must be a positive integer, not ${nodes}`)
  const endsMs = written?.map((action) => action.at + ('forMs' in action ? (action.forMs ?? 0) : 0))
  const defaults = defaultOptions(nodes, endsMs === undefined ? generatedFaultsMs : Math.max(0, ...endsMs) + trailingMs)
  const unknown = Object.keys(given).find((name) => !(name in defaults))
  if (unknown !== undefined) throw invalidScenario(`${unknown} is not an option`)
  const options = { ...defaults, ...given, faults: { ...defaults.faults, ...given.faults } }
  const actions =
    written?.map((action, index) => completeAction(action, index, options)).sort((a, b) => a.at - b.at) ??
    generateActions(options)
  checkNodes({ options, actions })
  return { options, actions }
}

function completeAction(action: ActionSpec, index: number, { seed, faultsMs }: SimOptions): Action {
  const defaults: Partial<Record<Action['kind'], object>> = actionDefaults
  return {
    chance: prng(seed).fork(index).uint32(),
    ...(lastingKinds.includes(action.kind) && { forMs: faultsMs - action.at }),
    ...defaults[action.kind],
    ...action,
  } as Action
}

function checkNodes({ options: { nodes, holders, lost, leaves }, actions }: Scenario): void {
  const check = (node: number | undefined, where: string): void => {
    if (node === undefined || (Number.isInteger(node) && node >= 0 && node < nodes)) return
    throw invalidScenario(`${where} names node ${node}, but the nodes are 0 to ${nodes - 1}`)
  }
  for (const node of holders.flat()) check(node, 'holders')
  for (const node of leaves) check(node, 'leaves')
  for (const { node } of lost) check(node, 'lost')
  for (const action of actions) {
    const where = `the ${action.kind} at ${action.at} ms`
    if ('node' in action) check(action.node, where)
    if ('from' in action) for (const node of [action.from, action.to]) check(node, where)
    if (action.kind === 'partition' && action.sides.length < nodes) {
      throw invalidScenario(`${where} must have a side for each of the ${nodes} nodes, such as [0, 1, 1]`)
    }
  }
}

function invalidScenario(message: string): SkeinError {
  return new SkeinError('invalid_argument', `scenario: ${message}`)
}
