/** Connects every simulated node to the oracle for conflicts, which states what is checked. */
import { SkeinError } from '../../../src/base/errors.ts'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import { entryKeyOf, spaceRange, table } from '../../../src/replica/rows/row-keys.ts'
import type { Space } from '../../../src/replica/space.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import type { Host, NodeRun } from '../../../packages/testing/sim/node-driver.ts'
import { ConflictOracle } from '../../support/conflicts/conflict-properties.test-model.ts'
import { listOpen, type Observed } from '../../support/conflicts/observed-values.test-model.ts'
import { chronicleOf, type KnownDelta } from '../chronicle.ts'
import { ClockSpread } from '../clock-spread.ts'

/** While faults last, a node is checked after one in so many of its batches. Each check reads all of its entries. */
const batchesPerCheck = 16

/** The oracle and the node of each space that a node has opened. */
export const observers: WeakMap<Space, { readonly oracle: ConflictOracle; readonly node: Observed }> = new WeakMap()

export function conflicts(context: CheckerContext): Checker {
  const oracles = new Map<string, ConflictOracle>()
  const clocks = new ClockSpread(context)
  let batches = 0
  const oracleOf = ({ id }: Space): ConflictOracle => {
    let oracle = oracles.get(id)
    if (oracle === undefined) {
      oracle = new ConflictOracle({
        violate: (property, message) => context.violate(property, message),
        count: (event) => context.count(`conflict: ${event}`),
        isSound: () => !context.cloned && !context.corrupt,
        mayWinsExpire: () => clocks.exceedsRetention,
      })
      oracles.set(id, oracle)
    }
    return oracle
  }
  const watch = (host: Host, nodeRun: NodeRun, space: Space): void => {
    if (observers.has(space) || space.deleted) return
    let layer
    try {
      layer = nodeRun.conflicts.of(space)
    } catch (error) {
      if (error instanceof SkeinError && context.corrupt) return
      throw error
    }
    const keys = (): Set<string> => {
      const stored = host.disk.list(spaceRange(table.entry, space.number)).map(([rowKey]) => entryKeyOf(rowKey))
      return new Set([...stored, ...space.entries.unstored('')])
    }
    const node = { name: `node ${host.index}`, replica: nodeRun.machine.replica, layer, keys, nowMs: () => host.nowMs }
    observers.set(space, { oracle: oracleOf(space), node })
    oracleOf(space).watch(node)
  }
  const check = (host: Host, how: 'check' | 'checkAtRest'): void => {
    for (const space of host.replica?.spaces ?? []) {
      const { oracle, node } = observers.get(space) ?? {}
      if (node !== undefined) oracle?.[how](node)
    }
  }
  return {
    opened: (host, nodeRun) => {
      for (const space of nodeRun.machine.replica.spaces) watch(host, nodeRun, space)
    },
    merged: watch,
    stepped: (host) => clocks.read(host),
    applied: (host, nodeRun, { space, delta, body, own }) => {
      watch(host, nodeRun, space)
      const known: KnownDelta | undefined = own ? chronicleOf(context, space).find(delta, body) : undefined
      if (known !== undefined) oracleOf(space).written(known.delta, known.seen)
    },
    committed: (host) => {
      if (context.options.rules && ++batches % batchesPerCheck === 0) check(host, 'check')
    },
    quiescent: () => {
      for (const host of new Set(context.spaceNames.flatMap((name) => context.holders(name))))
        check(host, 'checkAtRest')
    },
  }
}

/** The open conflicts of a space, as a node lists them. */
export function openConflicts(host: Host, name: string): readonly Conflict[] {
  const space = host.replica?.find(name)
  const layer = space && host.current?.conflicts.of(space)
  return layer === undefined ? [] : listOpen(layer, host.nowMs)
}
