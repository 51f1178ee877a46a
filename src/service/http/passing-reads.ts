/**
 * Decides which reads of a stream may start while an earlier write waits for its turn. A read may pass the requests that
 * cannot change its result, so its client still reads its own writes. No other request passes.
 */
import { isObject } from '../../base/encoding/value.ts'
import { typeNamed } from '../../crdt/types/all-types.ts'
import { isRow } from '../entries/writes.ts'
import type { Operation } from '../operation.ts'

/** These only concern earlier requests. A `watch` is not among them: it must start before the reads that follow it. */
const unorderedControls: ReadonlySet<unknown> = new Set(['confirm', 'credit', 'unwatch', 'cancel'])

type Message = Readonly<Record<string, unknown>>

/** What the waiting requests of a stream may change. Their messages have not been validated. */
export class WaitingWrites {
  readonly #operations: ReadonlyMap<unknown, Operation>
  /** The keys by space. `all` under the space `undefined` stands for every space. */
  readonly #keys = new Map<unknown, Set<string> | 'all'>()

  constructor(operations: ReadonlyMap<unknown, Operation>) {
    this.#operations = operations
  }

  add(message: Message): void {
    const operation = this.#operations.get(message['do'])
    if (operation?.repeat === 'read' || unorderedControls.has(message['do'])) return
    const added = operation?.scope === 'writes' ? writtenKeys(message) : undefined
    const keys = this.#keys.get(message['space']) ?? new Set()
    if (keys !== 'all') for (const key of added ?? []) keys.add(key)
    this.#keys.set(message['space'], added === undefined ? 'all' : keys)
  }

  letPass({ do: name, space, key, prefix = '', latest }: Message): boolean {
    if (this.#operations.get(name)?.scope !== 'reads' || latest === true || this.#keys.has(undefined)) return false
    const keys = this.#keys.get(space)
    if (keys === undefined || keys === 'all') return keys === undefined
    if (typeof key === 'string') return !keys.has(key)
    return typeof prefix === 'string' && ![...keys].some((written) => written.startsWith(prefix))
  }
}

/** Returns undefined if the request may change other entries than it names. */
function writtenKeys({ key, operation, operations, rows }: Message): string[] | undefined {
  const ofRows = Array.isArray(rows) && rows.map((row) => isRow(row) && { key: row[0], type: row[1] })
  const writes: unknown = operations ?? (ofRows || [{ key, type: isObject(operation) ? operation['type'] : undefined }])
  return Array.isArray(writes) && writes.every(isConfined) ? writes.map((write) => write.key) : undefined
}

/** A budget also spends from those above it, and the type of a plugin writes whatever it needs. */
function isConfined(write: unknown): write is { readonly key: string } {
  if (!isObject(write) || typeof write['key'] !== 'string') return false
  const { type } = write
  return type === undefined || (typeof type === 'string' && type !== 'budget' && typeNamed(type) !== undefined)
}
