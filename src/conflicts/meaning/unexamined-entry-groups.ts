/**
 * Tracks which entries a contradiction detector still has to examine. A group stands for the unexamined writes to one
 * entry under one rule.
 *
 * Each pending group has one local row, however many writes it receives. The row is stored in the same batch as the
 * write, so no group is lost in a crash.
 */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { Writer, type Reader } from '../../base/encoding/msgpack.ts'
import type { CellWrite, Delta } from '../../crdt/delta.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey } from '../../replica/rows/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import { meaning, meaningSettings } from '../rules/meaning.ts'
import { watches, type ConflictRule } from '../rules/rule-interface.ts'
import { comparedTypes } from './candidate-pairs.ts'
import { isFactCell, type FactFormat } from './facts.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { covers, type ReadonlyVector } from '../../crdt/version-vector.ts'

/**
 * Entries of a space that are queued for a conflict detector on one node. Further ones are not examined, and are
 * counted as missed.
 */
const maxPendingGroups = 100_000

const rowsName = 'detect/'
export const pendingGroupPrefix: Uint8Array = localKey(rowsName)

export interface PendingGroup {
  readonly id: string
  readonly rule: string
  readonly key: string
  /** The hybrid logical clock time of the oldest write that the detector has not examined. */
  since: number
  /** Incremented by each write, so that an examination can tell whether the group changed while it ran. */
  version: number
}

interface PendingGroupsConfig {
  readonly space: Space
  readonly replica: Replica
  /** The names of the contradiction detectors that are configured on this node. */
  readonly detectors: ReadonlySet<string> | undefined
  /** Undefined if no plugin of this node has facts. */
  readonly facts: FactFormat | undefined
  /** Called when the set of pending groups becomes non-empty. */
  notify(): void
}

export class PendingGroups {
  readonly #config: PendingGroupsConfig
  readonly #groups = new Map<string, PendingGroup>()
  /** The rules whose contradiction detector is configured on this node. */
  rules: readonly ConflictRule[] = []
  /** The names of the rules whose contradiction detector is not configured on this node. */
  notEvaluated: readonly string[] = []
  /**
   * The number of groups dropped because `maxPendingGroups` was reached, plus the number of pairs of writes on
   * which a detector failed.
   */
  missed: number = 0

  constructor(config: PendingGroupsConfig) {
    this.#config = config
  }

  useRules(all: readonly ConflictRule[]): void {
    const rules = all.filter(({ kind }) => kind === meaning)
    const { detectors, facts } = this.#config
    const isDeclared = (rule: ConflictRule): boolean => meaningSettings(rule).detector !== undefined
    this.rules = rules.filter(
      (rule) => detectors?.has(this.detectorOf(rule)) === true && (isDeclared(rule) || facts !== undefined),
    )
    this.notEvaluated = rules.filter((rule) => isDeclared(rule) && !this.rules.includes(rule)).map(({ name }) => name)
  }

  /** Returns the name of a rule's detector. The default rule uses the first one that this node has. */
  detectorOf(rule: ConflictRule): string {
    const [first = ''] = this.#config.detectors ?? []
    return meaningSettings(rule).detector ?? first
  }

  /** Returns the rule of this name that applies to all the keys. A declared rule may have the name of the default one. */
  ruleFor(name: unknown, keys: readonly string[]): ConflictRule | undefined {
    return this.rules.find((rule) => rule.name === name && keys.every((key) => this.#applies(rule, key)))
  }

  isFact(key: string): boolean {
    const { facts } = this.#config
    return facts !== undefined && key.startsWith(facts.prefix)
  }

  #applies(rule: ConflictRule, key: string): boolean {
    return (rule.settings['detector'] !== undefined || this.isFact(key)) && watches(rule, key)
  }

  get size(): number {
    return this.#groups.size
  }

  /** Returns the groups in the order in which they became pending or were postponed. */
  all(): Iterable<PendingGroup> {
    return this.#groups.values()
  }

  applied({ writes, time }: Delta): void {
    if (this.rules.length === 0) return
    for (const write of writes) if (write.value !== undefined) this.#changed(write, time)
  }

  /** A snapshot has changed these cells, or all of a small entry. `seen` is this node's version vector before it. */
  merged(entry: StoredEntry, names: readonly string[] | undefined, seen: ReadonlyVector): void {
    if (this.rules.length === 0) return
    for (const sibling of names?.flatMap((name) => entry.at(name)) ?? entry.siblings()) {
      const { name, time } = sibling
      if (!covers(seen, sibling)) this.#changed({ key: entry.key, type: name.charCodeAt(0), path: name.slice(1) }, time)
    }
  }

  #changed(cell: Pick<CellWrite, 'key' | 'type' | 'path'>, time: number): void {
    const { key } = cell
    const { facts } = this.#config
    if (facts !== undefined && this.isFact(key) ? !isFactCell(facts, cell) : !comparedTypes.includes(cell.type)) return
    for (const rule of this.rules) {
      if (!this.#applies(rule, key)) continue
      const id = digestOf([rule.name, key])
      const group = this.#groups.get(id)
      if (group === undefined && this.#groups.size >= maxPendingGroups) this.missed++
      else if (group === undefined) this.#persist(this.#add({ id, rule: rule.name, key, since: time, version: 0 }))
      else {
        group.version++
        if (time < group.since) this.#persist(Object.assign(group, { since: time }))
      }
    }
  }

  #add(group: PendingGroup): PendingGroup {
    this.#groups.set(group.id, group)
    if (this.#groups.size === 1) this.#config.notify()
    return group
  }

  /** Moves a group to the end of the queue, so that a frequently written group cannot starve the other groups. */
  postpone(group: PendingGroup): void {
    if (this.#groups.delete(group.id)) this.#groups.set(group.id, group)
  }

  remove({ id }: PendingGroup): void {
    this.#groups.delete(id)
    this.#config.replica.putLocal(this.#rowKey(id), undefined)
  }

  clear(): void {
    for (const group of this.all()) this.remove(group)
  }

  /** Loads one row when the node starts. */
  load(reader: Reader): void {
    this.#add({ id: reader.string(), rule: reader.string(), key: reader.string(), since: reader.uint(), version: 0 })
  }

  #persist({ id, rule, key, since }: PendingGroup): void {
    const row = new Writer(256)
    for (const field of [id, rule, key]) row.string(field)
    row.number(since)
    this.#config.replica.putLocal(this.#rowKey(id), row.finish())
  }

  #rowKey(id: string): Uint8Array {
    return localKey(`${rowsName}${this.#config.space.number}/${id}`)
  }
}
