/** Counts open conflicts by group. Only the few examples of a group are read; the index knows enough about the others. */
import { compareUtf8 } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { integer, listOf, object, oneOf, string, type Serializable, type ValueOf } from '../../base/schema.ts'
import { choiceFor } from '../resolve/bulk-choice.ts'
import { conflict, type Conflict } from '../resolve/evidence.ts'
import { severities, type Severity } from '../rules/rule-interface.ts'

/** About as many similar conflicts as a person reads one by one. */
const maxExamples = 5
const groupChoices = ['combine', 'keep-once', 'keep-last', 'keep-first', 'keep-both', 'dismiss'] as const

export const conflictGroup = object({
  space: string,
  group: { ...string, description: 'Its name, for the filter `group`.' },
  count: integer,
  choices: {
    ...listOf(oneOf(groupChoices)),
    description: 'The choices of `resolveAll`, other than `pick`, that apply to at least one of the examples.',
  },
  examples: { ...listOf(conflict), description: `Up to ${maxExamples} conflicts: the most severe, oldest first.` },
})

export interface ConflictGroup extends Serializable<ValueOf<typeof conflictGroup>> {}

export interface GroupMember {
  readonly id: string
  readonly severity: Severity
  readonly sinceMs: number
}

export class GroupTally {
  readonly space: string
  readonly group: string
  #count = 0
  readonly #first: GroupMember[] = []

  constructor(space: string, group: string) {
    this.space = space
    this.group = group
  }

  /** Orders groups by their first examples. */
  static compare(this: void, a: GroupTally, b: GroupTally): number {
    return byUrgency(a.#first[0] as GroupMember, b.#first[0] as GroupMember)
  }

  add(member: GroupMember): void {
    this.#count++
    const at = this.#first.findLastIndex((other) => byUrgency(other, member) < 0) + 1
    if (at === maxExamples) return
    this.#first.splice(at, 0, member)
    this.#first.splice(maxExamples)
  }

  /** Returns undefined if all examples have ended since they were counted. */
  describe(read: (id: string) => Conflict | undefined): ConflictGroup | undefined {
    const { space, group } = this
    const examples = this.#first.flatMap(({ id }) => read(id) ?? []).filter((example) => example.group === group)
    if (examples.length === 0) return undefined
    const choices = groupChoices.filter((kind) => examples.some((example) => applies(kind, example)))
    return { space, group, count: this.#count - this.#first.length + examples.length, choices, examples }
  }
}

function byUrgency(a: GroupMember, b: GroupMember): number {
  const bySeverity = severities.indexOf(b.severity) - severities.indexOf(a.severity)
  return bySeverity || a.sinceMs - b.sinceMs || compareUtf8(a.id, b.id)
}

function applies(kind: (typeof groupChoices)[number], example: Conflict): boolean {
  if (kind === 'combine') return example.numbers?.some(({ refusal }) => refusal === undefined) === true
  try {
    choiceFor(example, { kind })
    return example.task === undefined
  } catch (error) {
    if (error instanceof SkeinError) return false
    throw error
  }
}
