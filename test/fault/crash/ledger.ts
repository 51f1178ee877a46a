/**
 * The driver's record of one run of a node: each operation as issued, its immediate result, and its acknowledgement.
 * After the crash, the record is compared with the stored rows. A node applies operations in one order and stores
 * batches in that order, so the surviving operations must be a prefix of the list that includes all acknowledged ones,
 * and the state must match the model of that prefix exactly.
 */
import type { OriginId } from '../../../src/crdt/version-vector.ts'
import { decodeDelta } from '../../../src/crdt/delta.ts'
import { Findings, type Finding } from './findings.ts'
import type { LogRow, StoredState, StoredSpace } from './rebuild.ts'
import { Model, type Operation, type Outcome } from './workload.ts'

export interface Item {
  /** Unique over all runs. It is in the log as the reason. */
  readonly name: string
  readonly operation: Operation
  /** Absent if the process died before it could report it. */
  outcome?: Outcome
  acknowledged: boolean
}

export interface Settlement {
  readonly findings: readonly Finding[]
  /** The expected state after the surviving operations. */
  readonly model: Model
  readonly survivors: number
  /** Whether each write that changed something survives, by name. It lacks the writes to deleted spaces. */
  readonly survives: ReadonlyMap<string, boolean>
  /** The number of acknowledged operations that were checked. */
  readonly acknowledged: number
}

export class Ledger {
  /** The state that earlier runs left. */
  #base = new Model()
  #items: Item[] = []
  readonly #byName = new Map<string, Item>()

  get items(): readonly Item[] {
    return this.#items
  }

  issue(name: string, operation: Operation): void {
    const item: Item = { name, operation, acknowledged: false }
    this.#items.push(item)
    this.#byName.set(name, item)
  }

  made(name: string, outcome: Outcome): void {
    this.#item(name).outcome = outcome
  }

  acknowledge(name: string): void {
    this.#item(name).acknowledged = true
  }

  #item(name: string): Item {
    const item = this.#byName.get(name)
    if (item === undefined) throw new Error(`nothing called ${name} was issued`)
    return item
  }

  /** Compares the list with the data. `count` and `isAcknowledged` select an earlier moment, for power cuts. */
  settle(
    stored: StoredState,
    isAcknowledged: (item: Item) => boolean = (item) => item.acknowledged,
    count: number = this.#items.length,
  ): Settlement {
    const findings = new Findings()
    const there = new Presence(stored)
    const model = this.#base.clone()
    const items = this.#items.slice(0, count)
    let lost: Item | undefined
    let survivors = 0
    let acknowledged = 0
    const idle: Item[] = []
    const survives = new Map<string, boolean>()
    for (const item of items) {
      if (isAcknowledged(item)) acknowledged++
      const fate = there.fateOf(item)
      if (fate === 'survived' || fate === 'lost') survives.set(item.name, fate === 'survived')
      if (fate === 'survived') {
        if (lost !== undefined)
          findings.add('prefix', `${describe(item)} is there and ${describe(lost)}, issued before it, is not`)
        model.apply(item.operation, item.outcome)
        survivors++
      } else if (fate === 'lost') {
        lost ??= item
        if (isAcknowledged(item)) findings.add('acknowledged', `${describe(item)} was acknowledged and is gone`)
      } else if (fate === 'changed nothing' && isAcknowledged(item) && lost !== undefined) idle.push(item)
    }
    // A no-op write that was acknowledged relies on the existing value, which must therefore be durable too.
    for (const item of idle) {
      if (!model.wouldChange(item.operation, item.outcome)) continue
      findings.add(
        'acknowledged',
        `${describe(item)} changed nothing and was acknowledged; what it relied on was not durable and is gone`,
      )
    }
    findings.addAll(there.unexpectedWrites(this.#items))
    return { findings: findings.list, model, survivors, survives, acknowledged }
  }

  /** Starts the next run, with the surviving operations as its known initial state. */
  fold({ model }: Settlement): void {
    this.#base = model
    this.#items = []
    this.#byName.clear()
  }
}

function describe({ name, operation, outcome }: Item): string {
  const dot = outcome?.dot === undefined ? '' : ` (${outcome.dot.slice(16)})`
  if (operation.kind !== 'write') return `${name} ${operation.kind}${dot}`
  const parts = operation.parts.map(({ kind, key }) => `${kind} ${key}`).join(', ')
  return `${name} [${operation.space}: ${parts}; ${operation.durability}]${dot}`
}

type Fate = 'survived' | 'lost' | 'changed nothing' | 'rejected' | 'went with its space' | 'unknown'

/** The operations in a recorded state. */
class Presence {
  readonly #spaces: ReadonlyMap<string, StoredSpace>
  /** By reason, of everything that the logs still hold. */
  readonly #reasons = new Map<string, { readonly dot: string; readonly row: LogRow }>()

  constructor({ spaces }: StoredState) {
    this.#spaces = new Map(spaces.map((space) => [`${space.name}#${space.generation}`, space]))
    for (const { logs } of spaces) {
      for (const [origin, log] of logs) {
        for (const [seq, row] of log) this.#remember(origin, seq, row)
      }
    }
  }

  #remember(origin: OriginId, seq: number, row: LogRow): void {
    try {
      const { reason } = decodeDelta(origin, seq, row.body)
      if (reason !== undefined) this.#reasons.set(reason, { dot: `${origin}-${seq.toString(36)}`, row })
    } catch {
      // `rebuild` reports undecodable deltas.
    }
  }

  fateOf({ name, operation, outcome }: Item): Fate {
    if (operation.kind === 'prune') return 'unknown'
    if (outcome?.error !== undefined) return 'rejected'
    if (operation.kind === 'delete-space')
      return this.#spaces.get(`${operation.space}#${operation.generation}`)?.deleted === true ? 'survived' : 'lost'
    if (outcome === undefined) return this.#reasons.has(name) ? 'survived' : 'lost'
    const { dot, generation } = outcome
    const space = this.#spaces.get(`${operation.space}#${generation}`)
    if (dot === undefined) return 'changed nothing'
    if (space === undefined) return 'lost'
    if (space.deleted) return 'went with its space'
    const [origin = '', seq = ''] = dot.split('-')
    return (space.writers.get(origin as OriginId)?.seq ?? 0) >= Number.parseInt(seq, 36) ? 'survived' : 'lost'
  }

  /** Finds operations that are logged under an unexpected dot, and rejected writes that are in the log. */
  unexpectedWrites(items: readonly Item[]): readonly Finding[] {
    const findings = new Findings()
    for (const { name, outcome } of items) {
      const found = this.#reasons.get(name)
      if (outcome === undefined || found === undefined) continue
      if (outcome.error !== undefined)
        findings.add('phantom', `${name} was rejected with ${outcome.error} but is in the log`)
      else if (outcome.dot !== found.dot)
        findings.add('dot', `${name} was assigned ${outcome.dot ?? 'no dot'} but is logged as ${found.dot}`)
    }
    return findings.list
  }
}
