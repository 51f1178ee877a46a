/**
 * The `transition` and `exclusive` rules are one check with two spellings: which state of a field may follow which.
 * `transition` lists the legal steps, and `exclusive` the states between which there is none. A node rejects an illegal
 * step. Rival states conflict unless the newer one may follow the older one. A state must be a text.
 */
import { none } from '../../base/collections/short-lists.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { asString, type Value } from '../../base/encoding/value.ts'
import { listOf, mapOf, string } from '../../base/schema.ts'
import type { Path, TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { register } from '../../crdt/types/register.ts'
import { byTime, collided, valueExcerpt, type CitedValue } from './finding.ts'
import { defineRule, fieldName, invalidSetting, type ConflictRule, type RuleKind } from './rule-interface.ts'
import { isCellOfField, RecordInCell, recordsIn, shownRegister } from './rule-record.ts'

interface StateMachine {
  /** Reports whether one write may take this step. */
  allows(from: string, to: string): boolean
  /** Reports whether a writer that reached `to` was merely further along than one that reached `from`. */
  leadsTo(from: string, to: string): boolean
}

type Steps = Readonly<Record<string, readonly string[]>>

export const transition = defineRule({
  name: 'transition',
  version: 2,
  description: 'concurrent writes moved a field to states that cannot follow each other',
  severity: 'high',
  hold: true,
  advice: 'Find out which state is correct, and pick or write it.',
  settings: {
    'field?': fieldName,
    steps: mapOf(listOf(string), 'Maps each state to the states that may follow it.'),
  },
  firstSettings: ['field', 'steps'],
  checkEffect: ({ steps }) => {
    if (Object.keys(steps as Steps).length === 0) throw invalidSetting('steps', 'an object with at least one state')
  },
  ...checkSteps(({ settings }) => legalSteps(settings['steps'] as Steps)),
})

export const exclusive = defineRule({
  name: 'exclusive',
  version: 2,
  description: 'one field was concurrently set to incompatible values',
  severity: 'high',
  hold: true,
  advice: 'Find out which of the two actually happened, and pick or write that value.',
  settings: {
    'field?': fieldName,
    values: { ...listOf({ ...listOf(string), minItems: 2 }), minItems: 1 },
  },
  firstSettings: ['field', 'values'],
  checkEffect: ({ values }) => {
    if ((values as readonly (readonly string[])[]).some((group) => new Set(group).size < 2))
      throw invalidSetting('values', 'groups of at least two different states')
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
): Required<Pick<RuleKind, 'readsCell' | 'inspect' | 'forbids' | 'invariant'>> {
  return {
    readsCell: isStateCell,
    inspect: ({ disputes }, rule) =>
      disputes.flatMap((dispute) => {
        if (!isStateCell(dispute.type, dispute.path, rule)) return none
        const machine = machineOf(rule)
        const isIllegal = (values: readonly CitedValue[]): boolean => {
          const states = values.toSorted(byTime).flatMap((value) => asString(stateIn(value, rule)) ?? none)
          return states.some((from, at) => states.slice(at + 1).some((to) => from !== to && !machine.leadsTo(from, to)))
        }
        // Later writes may have replaced the states that collided.
        const versions = [dispute.values, dispute.values.map(collided)]
        return versions.some(isIllegal) ? [{ cited: dispute.values, dispute }] : none
      }),
    forbids: (before, after, rule) => {
      const [from, to] = [before, after].map((entry) => asString(stateOf(entry, rule)?.value))
      if (from === undefined || to === undefined || from === to || machineOf(rule).allows(from, to)) return undefined
      return `${placeOf(after, rule)} must not change from ${valueExcerpt(from)} to ${valueExcerpt(to)}`
    },
    invariant: (rule) => ({
      prefix: rule.prefix,
      isWhole: true,
      partOf: (cell) => (isStateCell(cell.charCodeAt(0), cell.slice(1), rule) ? '' : undefined),
      read: (entry) => {
        const state = stateOf(entry, rule)
        if (state === undefined || typeof state.value === 'string') return none
        const message = `${placeOf(entry, rule)} must be a text that names a state, not ${valueExcerpt(state.value)}`
        return [{ message, cited: state.cited }]
      },
    }),
  }
}

function fieldOf({ settings }: ConflictRule): string | undefined {
  return settings['field'] as string | undefined
}

function placeOf({ key }: Entry, rule: ConflictRule): string {
  const field = fieldOf(rule)
  return field === undefined ? key : `${field} of ${key}`
}

function isStateCell(type: TypeId, path: Path, rule: ConflictRule): boolean {
  const field = fieldOf(rule)
  return field === undefined ? type === register.id : isCellOfField(field, type, path)
}

/** Returns the state that one written value holds. */
function stateIn(written: CitedValue, rule: ConflictRule): Value | undefined {
  const field = fieldOf(rule)
  return field === undefined ? written.value && tryDecodeValue(written.value) : new RecordInCell(written).field(field)
}

interface State {
  readonly value: Value
  readonly cited: () => readonly CitedValue[]
}

/** Returns the state that a read shows, unless it is missing or null. */
function stateOf(entry: Entry, rule: ConflictRule): State | undefined {
  const field = fieldOf(rule)
  const states: readonly State[] =
    field === undefined
      ? [shownRegister(entry) ?? none]
          .flat()
          .map((shown) => ({ value: stateIn(shown, rule) ?? null, cited: () => [shown] }))
      : recordsIn(entry, '').map((each) => ({ value: each.field(field) ?? null, cited: () => each.cite([field]) }))
  return states.find(({ value }) => value !== null)
}
