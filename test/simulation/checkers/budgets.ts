/**
 * Budgets and fences, on which others act. No replica ever shows an overspent budget. No replica ever shows a lower
 * fence than before, and in the end no claim shows a lower fence than one that was durably issued.
 *
 * There are two exceptions. A restored directory may unknowingly spend twice, so budgets are not checked then. And
 * while a dot stands for two writes, superseding one also removes the other, so a fence may decrease.
 */
import { pathValue } from '../../../src/crdt/cell-model-and-merge.ts'
import type { CellWrite } from '../../../src/crdt/delta.ts'
import { budget } from '../../../src/crdt/types/budget/budget.ts'
import { claim } from '../../../src/crdt/types/claim.ts'
import type { Space } from '../../../src/replica/space.ts'
import type { Host, NodeRun } from '../../../packages/testing/sim/node-driver.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'

export function budgetsAndFences(context: CheckerContext): Checker {
  const fences = new Map<NodeRun, Map<string, number>>()
  const look = (host: Host, space: Space, key: string): void => {
    const { overspent, available } = budget.read(space.entry(key).cells(budget.id)).value as BudgetValue
    if (overspent <= 0 && available >= 0) return
    const what = `node ${host.index}, ${space.name}: ${key} is overspent by ${overspent}, ${available} is available`
    context.violate('budget', what)
  }
  const fenceOf = (space: Space, key: string): number =>
    (claim.read(space.entry(key).cells(claim.id)).value as { readonly fence: number }).fence
  return {
    applied: (host, nodeRun, { space, delta, own }) => {
      if (own && delta.reason === 'budget rights') context.count('budget: rights were given on request')
      if (own && delta.writes.some(isTakeover)) context.count('budget: rights of an earlier life were taken over')
      if (host.disk.corrupt) return
      const touched = new Set<string>()
      for (const { key, type } of delta.writes) {
        if (touched.has(key)) continue
        if (type === budget.id && !context.rolledBack) look(host, space, key)
        if (type !== claim.id) continue
        let known = fences.get(nodeRun)
        if (known === undefined) fences.set(nodeRun, (known = new Map<string, number>()))
        const name = `${space.name}#${space.generation} ${key}`
        const fence = fenceOf(space, key)
        const before = known.get(name) ?? 0
        if (fence < before && context.cloned) {
          context.count('fork: a fence was taken by the name of another')
        } else if (fence < before) {
          context.violate('fence', `node ${host.index}, ${name}: its fence was ${before} and is ${fence}`)
        }
        known.set(name, fence)
        touched.add(key)
      }
    },
    quiescent: () => {
      for (const { space: of, fences: given, host: writer, at } of context.ledger.owed) {
        const { name: space, generation } = of
        // Once a dot has stood for two writes, it does not tell which disks had this one.
        if (context.cloned && context.lostAt > at) continue
        for (const { key, fence } of given) {
          for (const host of context.holders(space)) {
            if (host.disk.corrupt) continue
            const held = host.replica?.find(space)
            if (held?.generation !== generation) continue
            const shown = fenceOf(held, key)
            if (shown >= fence) continue
            const what = `${space}: node ${writer.index} was given fence ${fence} of ${key}`
            context.violate('fence', `${what}, and node ${host.index} shows ${shown}`)
          }
        }
      }
    },
  }
}

function isTakeover({ type, path }: CellWrite): boolean {
  if (type !== budget.id) return false
  const value = pathValue(path)
  return Array.isArray(value) && value[0] === 'x'
}

interface BudgetValue {
  readonly overspent: number
  readonly available: number
}
