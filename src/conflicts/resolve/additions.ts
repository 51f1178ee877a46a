/**
 * Tells which changes of a number a policy may add up. The log has only the difference that a write made, and a reset, an
 * opening balance or a charge behind a flag makes one too. A policy leaves those to a person, and says why.
 */
import { none } from '../../base/collections/short-lists.ts'
import { equalBytes } from '../../base/encoding/bytes.ts'
import { listText } from '../../base/text/format.ts'
import type { CellWrite } from '../../crdt/delta.ts'
import { hasEffect } from '../../crdt/field-notes.ts'
import type { Field } from '../../crdt/field-overlap.ts'
import { writtenNumber } from '../../crdt/number-changes.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { isMarker, record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { Policy } from '../policy-declarations.ts'
import { isCombinedField, nameOfField } from '../record/combined-fields.ts'
import { keyPrefixOf } from '../record/group-name.ts'
import type { RuleSet } from '../rule-set.ts'
import { isReservedField } from '../rules/delta-edits.ts'
import { isLastWriteWins, type LastWriteWins } from '../rules/last-write-wins.ts'
import type { EntryLog } from './ancestry.ts'
import type { CountedChange } from './number-history.ts'

export type NumberRules = Pick<RuleSet, 'lastWriteWins' | 'escalation'>

/** Fields that one message names. */
const maxNamedFields = 8

/** What a space has declared about the fields of one entry. */
export class DeclaredFields {
  /** The `combine` policies whose prefix covers the entry. */
  readonly policies: readonly Policy[]
  /** The numbers that any of them adds up. */
  readonly amounts: readonly string[]
  readonly #key: string
  readonly #lastWriteWins: readonly LastWriteWins[]

  constructor({ lastWriteWins, escalation }: NumberRules, key: string) {
    this.policies = escalation.policies.filter(({ fields, prefix }) => fields !== undefined && key.startsWith(prefix))
    this.amounts = this.policies.flatMap(({ fields = none }) => fields)
    this.#key = key
    this.#lastWriteWins = lastWriteWins
  }

  isLastWriteWins({ type, path }: Field): boolean {
    return isLastWriteWins(this.#lastWriteWins, { key: this.#key, type, path })
  }

  /** Returns the first policy that says from what a number counts before it exists. */
  openerOf(number: Field): Policy | undefined {
    return this.policies.find(({ fields = none, opening }) => opening !== undefined && isCombinedField(fields, number))
  }

  /** Returns what a logged write changed in the entry, apart from these numbers, declared ones and last-write-wins fields. */
  otherWrites(log: EntryLog, dot: Dot, numbers: readonly string[] = none): readonly CellWrite[] {
    const isAmount = (write: CellWrite): boolean =>
      writtenNumber(write) !== undefined && (isCombinedField(this.amounts, write) || isCombinedField(numbers, write))
    const writes = log.at(dot)?.writes ?? none
    return writes.filter((write) => !isAmount(write) && changesField(log, write) && !this.isLastWriteWins(write))
  }

  /** Returns the outermost name of a field that does not also cover an amount. */
  shortNameOf(field: Field): string {
    const names = fieldNamesOf(field.path)
    const outer = names.map((_, at) => names.slice(0, at + 1).join('.'))
    return (
      outer.find((name) => !this.amounts.some((amount) => `${amount}.`.startsWith(`${name}.`))) ?? nameOfField(field)
    )
  }

  /** Returns why these changes of a number need not all be additions, and what to declare if they are. */
  findDoubt(log: EntryLog, number: Field, changes: readonly CountedChange[]): string | undefined {
    const opener = this.openerOf(number)
    const prefix = JSON.stringify(keyPrefixOf(this.#key) || this.#key)
    const creations = changes.filter(({ isCreation }) => isCreation)
    if (creations.length > 0 && opener === undefined)
      return `${agentsOf(creations)} created it, perhaps with an opening balance. If it always counts from one value, such as 0, declare that as opening in a policy with prefix: ${prefix}`
    const resets = concurrentResets(changes)
    if (resets.length > 0)
      return `${agentsOf(resets)} each took it to 0 or 1, which may be one reset. If it was, write the right number, and otherwise combine it`

    const isCreation = ({ dot }: CountedChange): boolean => log.hasCreatedEntry(dot)
    const othersOf = ({ dot }: CountedChange): readonly CellWrite[] => this.otherWrites(log, dot)
    const mixed = changes.filter((change) => othersOf(change).length > 0)
    const updates = mixed.filter((change) => !isCreation(change))
    // A receipt that both sides wrote is created with other fields too. Only a prefix tells it from an account.
    if (updates.length === 0 && mixed.length > 0 && opener?.prefix === '')
      return `${agentsOf(mixed)} created it together with other fields. If such entries are accounts, declare opening in a policy with prefix: ${prefix}`
    if (updates.length === 0) return undefined
    const names = [...new Set(updates.flatMap(othersOf).map((write) => this.shortNameOf(write)))].sort()
    return `${agentsOf(updates)} changed it together with ${listText(names, maxNamedFields)}, so it may have been reset or charged twice. If it was not, combine it. ${declarationsFor(names)}`
  }
}

/** Says how to declare fields that have kept a policy from deciding. */
export function declarationsFor(names: readonly string[]): string {
  const items = names.slice(0, maxNamedFields).map((name) => JSON.stringify(name))
  return `If that is only a timestamp or a label, and no flag or period on which a number depends, declare lastWriteWins: [${items.join(', ')}]. If it is an amount, add it to the fields of the policy`
}

/** A write may also leave notes, mark the objects around a nested field, and repeat values to renew their lifetime. */
function changesField(log: EntryLog, write: CellWrite): boolean {
  const { type, value, supersedes, expires } = write
  if ((type !== record.id && type !== register.id) || isReservedField(write) || !hasEffect(write)) return false
  if (value === undefined) return true
  if (supersedes.length === 0) return !isMarker({ value })
  const isRenewed = (dot: Dot): boolean => equalBytes(log.writeAt(dot, write)?.value ?? new Uint8Array(), value)
  return expires === 0 || !supersedes.every(isRenewed)
}

/** Returns the changes that took a number to 0, or back to a first count of 1, if several sides made one. */
function concurrentResets(changes: readonly CountedChange[]): readonly CountedChange[] {
  const isRestart = ({ by, result, isCreation }: CountedChange): boolean =>
    !isCreation && (result === 0 ? by !== 0 : result === 1 && by < -1)
  const restarts = changes.filter(isRestart)
  // A number that is seen to move in such steps passes 0 without being reset.
  const steps = new Set(changes.flatMap((change) => (isRestart(change) ? none : change.by)))
  const bySides = [...Map.groupBy(restarts, ({ heads }) => heads)]
  return bySides.flatMap(([heads, own]) => {
    const rivals = bySides.flatMap(([other, theirs]) => ((heads & other) === 0n ? theirs : none))
    return rivals.length > 0 && [...own, ...rivals].some(({ by }) => !steps.has(by)) ? own : none
  })
}

function agentsOf(changes: readonly CountedChange[]): string {
  return listText([...new Set(changes.map(({ agent }) => agent))].sort())
}
