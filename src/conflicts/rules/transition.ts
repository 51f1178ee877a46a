/**
 * The `transition` and `exclusive` rules are one check with two spellings: which state of a field may follow which.
 * `transition` lists the legal steps, and `exclusive` the states between which there is none. A node rejects an illegal
 * step. Rival states conflict unless the newer one may follow the older one.
 */
import { none } from '../../base/collections/short-lists.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asString } from '../../base/encoding/value.ts'
import { listOf, mapOf, string } from '../../base/schema.ts'
import { newest, pathOf, rootPath, type Path, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { byTime, collided, type CitedValue } from './finding.ts'
import { defineRule, fieldName, type ConflictRule, type RuleKind } from './rule-interface.ts'
import { isField } from '../../crdt/type-helpers/cell-helpers.ts'
import { valueExcerpt } from './invariant-interface.ts'

interface StateMachine {
  /** Reports whether one write may take this step. */
  allows(from: string, to: string): boolean
  /** Reports whether a writer that reached `to` was merely further along than one that reached `from`. */
  leadsTo(from: string, to: string): boolean
}

type Steps = Readonly<Record<string, readonly string[]>>

export const transition = defineRule({
  name: 'transition',
  description: 'concurrent writes moved a field to states that cannot follow each other',
  severity: 'high',
  hold: true,
  advice: 'Find out which state is correct, and pick or write it.',
  settings: {
    'field?': fieldName,
    steps: mapOf(listOf(string), 'Maps each state to the states that may follow it.'),
  },
  ...checkSteps(({ settings }) => legalSteps(settings['steps'] as Steps)),
})

export const exclusive = defineRule({
  name: 'exclusive',
  description: 'one field was concurrently set to incompatible values',
  severity: 'high',
  hold: true,
  advice: 'Find out which of the two actually happened, and pick or write that value.',
  settings: {
    'field?': fieldName,
    values: { ...listOf({ ...listOf(string), minItems: 2 }), minItems: 1 },
  },
  ...checkSteps(({ settings }) => {
    const groups = settings['values'] as readonly (readonly string[])[]
    const allows = (from: string, to: string): boolean =>
      !groups.some((group) => group.includes(from) && group.includes(to))
    return { allows, leadsTo: allows }
  }),
})

function legalSteps(steps: Steps): StateMachine {
  const next = (state: string): readonly string[] => (Object.hasOwn(steps, state) ? (steps[state] ?? none) : none)
  const reachable = (from: string, isPassable: (state: string) => boolean = () => true): ReadonlySet<string> => {
    const states = new Set(next(from))
    for (const state of states) if (isPassable(state)) for (const after of next(state)) states.add(after)
    return states
  }
  // A value that the rule does not mention predates it, and may be replaced with any state.
  const isState = (value: string): boolean => Object.hasOwn(steps, value) || Object.values(steps).flat().includes(value)
  return {
    allows: (from, to) => next(from).includes(to) || !isState(from),
    // A path that first goes back, such as by reopening a cancelled order, does not count.
    leadsTo: (from, to) => reachable(from, (state) => !reachable(state).has(from)).has(to),
  }
}

function checkSteps(
  machineOf: (rule: ConflictRule) => StateMachine,
): Required<Pick<RuleKind, 'readsCell' | 'inspect' | 'forbids'>> {
  return {
    readsCell: isStateCell,
    inspect: ({ disputes }, rule) =>
      disputes.flatMap((dispute) => {
        if (!isStateCell(dispute.type, dispute.path, rule)) return none
        const machine = machineOf(rule)
        const isIllegal = (values: readonly CitedValue[]): boolean => {
          const states = values
            .toSorted(byTime)
            .flatMap((value) => (value.path === dispute.path ? (stateIn(value) ?? none) : none))
          return states.some((from, at) => states.slice(at + 1).some((to) => from !== to && !machine.leadsTo(from, to)))
        }
        // Later writes may have replaced the states that collided.
        const versions = [dispute.values, dispute.values.map(collided)]
        return versions.some(isIllegal) ? [{ cited: dispute.values, dispute }] : none
      }),
    forbids: (before, after, rule) => {
      const name = rule.settings['field'] as string | undefined
      const [from, to] = [before, after].map((entry) => {
        const cells = entry.cells(name === undefined ? register.id : record.id)
        return stateIn(newest(cells.get(name === undefined ? rootPath : pathOf([name]))))
      })
      if (from === undefined || to === undefined || from === to || machineOf(rule).allows(from, to)) return undefined
      const place = name === undefined ? after.key : `${name} of ${after.key}`
      return `${place} must not change from ${valueExcerpt(from)} to ${valueExcerpt(to)}`
    },
  }
}

function isStateCell(type: TypeId, path: Path, { settings }: ConflictRule): boolean {
  const name = settings['field'] as string | undefined
  return name === undefined ? type === register.id : type === record.id && isField(path, name)
}

function stateIn(written: Pick<CitedValue, 'value'> | undefined): string | undefined {
  return asString(written?.value && tryDecodeValue(written.value))
}
