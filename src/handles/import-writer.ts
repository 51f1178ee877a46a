/**
 * Writes the steps of an import in an order that the rules of the space accept. An export is sorted by key, so a child may
 * come before its parent, and a debit before the credit that covers it. A transaction that a rule rejects therefore waits
 * in memory until the input has ended. It is then tried again: as it was, then in halves, and then entry by entry.
 */
import { asFields, asString, type Value } from '../base/encoding/value.ts'
import { limits } from '../base/limits.ts'

/** One operation of an import. */
export interface ImportStep {
  readonly space: string
  readonly key: string
  readonly type: string
  readonly operation: Readonly<Record<string, unknown>> & { readonly op: string }
  readonly line: number
  /** The position among the steps of its entry. Step 0 is the deletion of what the entry replaces. */
  readonly index: number
}

/** An entry that a rule or a limit has kept from being imported. */
export interface RejectedEntry extends Pick<ImportStep, 'space' | 'key' | 'line'> {
  readonly code: string
  readonly message: string
  /** The entry is large, and its first part was written. */
  readonly isIncomplete: boolean
}

/** Writes one transaction, and resolves once it is durable. */
export type StepWriter = (space: string, steps: readonly ImportStep[]) => Promise<void>

interface Rejection extends Pick<RejectedEntry, 'code' | 'message'> {
  /** The key of the entry that the rule misses, or with which it sees a violation. */
  readonly other: string | undefined
}

interface WaitingEntry extends Pick<ImportStep, 'space' | 'key'> {
  /** The steps that remain, for one transaction each. */
  readonly parts: (readonly ImportStep[])[]
}

const rejectionCodes: readonly unknown[] = ['constraint_violation', 'schema_violation', 'entry_held', 'too_large']

export class ImportWriter {
  readonly #write: StepWriter
  readonly #waiting = new Map<string, WaitingEntry>()
  /** The waiting entries by the transaction in which they began to wait. */
  readonly #groups: (readonly WaitingEntry[])[] = []

  constructor(write: StepWriter) {
    this.#write = write
  }

  get waitingCount(): number {
    return this.#waiting.size
  }

  /** The first line that waits, or Infinity. */
  get firstWaitingLine(): number {
    return this.#waiting.values().next().value?.parts[0]?.[0]?.line ?? Infinity
  }

  isWaiting(space: string, key: string): boolean {
    return this.#waiting.has(entryName(space, key))
  }

  async add(steps: readonly ImportStep[]): Promise<void> {
    for (const [space, all] of Map.groupBy(steps, (step) => step.space)) await this.#add(space, all)
  }

  async #add(space: string, steps: readonly ImportStep[]): Promise<void> {
    const ready = steps.filter(({ key }) => !this.isWaiting(space, key))
    const rejection = ready.length === 0 ? undefined : await this.#try(space, ready)
    // Only the node knows what a transaction costs.
    const middle = rejection?.code === 'too_large' ? middleOf(steps) : undefined
    if (middle !== undefined) {
      await this.#add(space, steps.slice(0, middle))
      return this.#add(space, steps.slice(middle))
    }
    const group: WaitingEntry[] = []
    for (const [key, part] of Map.groupBy(steps, (step) => step.key)) {
      const earlier = this.#waiting.get(entryName(space, key))
      // A later line may replace the entry.
      if (part[0]?.index === 0) earlier?.parts.splice(0)
      if (earlier !== undefined) earlier.parts.push(part)
      else if (rejection !== undefined) group.push({ space, key, parts: [part] })
    }
    for (const entry of group) this.#waiting.set(entryName(space, entry.key), entry)
    if (rejection !== undefined) this.#groups.push(group)
  }

  /** Writes the entries that wait, and yields after each attempt. Returns those that a rule still rejects. */
  async *finish(): AsyncGenerator<void, readonly RejectedEntry[], void> {
    let groups = this.#groups.toReversed()
    for (let before = Infinity; groups.length < before;) {
      before = groups.length
      const rejected = []
      for (const group of groups) {
        if ((await this.#tryTogether(group)) !== undefined) rejected.push(group)
        yield
      }
      groups = rejected
    }
    for (const group of groups) yield* this.#writeHalves(group)
    const rejections = new Map<WaitingEntry, Rejection>()
    for (let before = Infinity; this.#waiting.size < before;) {
      before = this.#waiting.size
      rejections.clear()
      for (const entry of this.#waiting.values()) if (!rejections.has(entry)) yield* this.#writeAlone(entry, rejections)
    }
    return Array.from(rejections, ([{ space, key, parts }, { code, message }]) => {
      const { line = 0, index = 0 } = parts[0]?.[0] ?? {}
      return { space, key, line, code, message, isIncomplete: index > 1 }
    }).sort((a, b) => a.line - b.line)
  }

  async *#writeHalves(entries: readonly WaitingEntry[]): AsyncGenerator<void, void, void> {
    const middle = entries.length >> 1
    for (const half of middle === 0 ? [] : [entries.slice(0, middle), entries.slice(middle)]) {
      if ((await this.#tryTogether(half)) !== undefined) yield* this.#writeHalves(half)
      yield
    }
  }

  /** Writes an entry after the waiting ones that its rejections name. Entries that name each other go in one transaction. */
  async *#writeAlone(entry: WaitingEntry, rejections: Map<WaitingEntry, Rejection>): AsyncGenerator<void, void, void> {
    const stack = [[entry]]
    const visited = new Set([entry])
    for (let entries; (entries = stack.pop()) !== undefined; yield) {
      const rejection = await this.#tryTogether(entries)
      if (rejection === undefined) {
        const unfinished = entries.filter(({ parts }) => parts.length > 0)
        if (unfinished.length > 0) stack.push(unfinished)
        continue
      }
      const other = this.#waiting.get(entryName(entry.space, rejection.other ?? ''))
      if (other === undefined || rejections.has(other) || entries.includes(other)) {
        for (const each of entries) rejections.set(each, rejection)
      } else if (visited.has(other)) {
        const cycle = stack.splice(stack.findLastIndex((earlier) => earlier.includes(other)))
        stack.push([...cycle.flat(), ...entries])
      } else {
        visited.add(other)
        stack.push(entries, [other])
      }
    }
  }

  /** Writes the next part of each of these entries, which belong to one space. */
  async #tryTogether(entries: readonly WaitingEntry[]): Promise<Rejection | undefined> {
    const steps = entries.flatMap(({ parts }) => parts[0] ?? [])
    if (steps.length > limits.transactOperations)
      return { code: 'too_large', message: 'too many entries refer to each other in a cycle', other: undefined }
    const rejection = await this.#try(entries[0]?.space ?? '', steps)
    for (const { space, key, parts } of rejection === undefined ? entries : []) {
      parts.shift()
      if (parts.length === 0) this.#waiting.delete(entryName(space, key))
    }
    return rejection
  }

  async #try(space: string, steps: readonly ImportStep[]): Promise<Rejection | undefined> {
    try {
      await this.#write(space, steps)
      return undefined
    } catch (error) {
      const { code, message, details } = error as Rejection & { readonly details?: Value }
      if (!rejectionCodes.includes(code)) throw error
      return { code, message, other: asString(asFields(details)['other']) }
    }
  }
}

/** Returns where to split a transaction: between two entries if it has several, and never after a deletion. */
function middleOf(steps: readonly ImportStep[]): number | undefined {
  const positions = [...steps.keys()].slice(1)
  const betweenEntries = positions.filter((at) => steps[at]?.key !== steps[at - 1]?.key)
  const possible = betweenEntries.length > 0 ? betweenEntries : positions.filter((at) => steps[at - 1]?.index !== 0)
  return possible[possible.length >> 1]
}

export function entryName(space: string, key: string): string {
  return JSON.stringify([space, key])
}
