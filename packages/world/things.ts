/**
 * Reads and writes the resources of one kind: their desired state, their recorded state, and their current state at the
 * providers.
 */
import { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { valueText } from '../../src/base/readable.ts'
import { utf8Length } from '../../src/base/bytes.ts'
import { encodeValue } from '../../src/base/msgpack.ts'
import type { Fields } from '../../src/base/value.ts'
import { emptyRecordedState, desiredSource, type Found, type RecordedState } from '../../src/tasks/drift/difference.ts'
import { knownIn, seenPrefix, wantIn, wantPrefix } from '../../src/tasks/drift/known.ts'
import { errorText, listingFailures } from './effect.ts'
import type { System } from './system.ts'
import type { TaskWriter } from './task.ts'

/** The entries of a space, as a worker reads and writes them. */
export interface WorldEntries<Tx> {
  entries(prefix: string): AsyncIterable<{ readonly key: string; readonly value: unknown }>
  record(key: string): { get(): unknown }
  transact(
    work: (tx: Tx) => void,
    settings?: { readonly agent?: string; readonly reason?: string },
  ): { readonly durable: Promise<void>; readonly version: string | Promise<string> }
  watch(options: { readonly prefix: string; readonly signal: AbortSignal }): AsyncIterable<EntryEvent>
}

type EntryEvent =
  | { readonly kind: 'change'; readonly key: string; readonly dot: { readonly origin: string; readonly seq: number } }
  | { readonly kind: 'gap' }

export interface ResourceState {
  readonly want: Fields | undefined
  readonly known: RecordedState
  readonly found: Map<string, Found[]>
}

export type RecordWrite = readonly [key: string, operation: 'set' | 'delete', fields?: Fields]

/** Maximum records per transaction. */
const writeBatchSize = 200
/** Maximum length of an id, which leaves room for the rest of the keys of its records and tasks. */
const maxIdBytes = 256
/** Maximum encoded size of one resource. Untuned: fields describe a resource's state, not its content. */
const maxResourceBytes = 16_384
const maxReasonLength = 300

export class ResourceStore<Tx extends TaskWriter> {
  readonly #kind: string
  readonly #space: WorldEntries<Tx>
  readonly #adapters: Readonly<Record<string, System>>
  #mayNameAgent = true

  constructor(kind: string, space: WorldEntries<Tx>, adapters: Readonly<Record<string, System>>) {
    this.#kind = kind
    this.#space = space
    this.#adapters = adapters
  }

  async look(
    only: string | undefined,
    signal: AbortSignal,
  ): Promise<{ readonly things: ReadonlyMap<string, ResourceState>; readonly failed: Record<string, string> }> {
    const things = await this.records(only)
    /** Resource ids, keyed by provider and the provider's id for the resource. */
    const idsByExternalId = new Map<string, string>()
    for (const [id, { known }] of things) {
      for (const [system, name] of Object.entries(known.links)) idsByExternalId.set(`${system} ${name}`, id)
    }
    /** Resource ids, keyed by provider and the desired value of its `match` field. */
    const idsByMatch = new Map<string, string>()
    for (const [system, { match = '' }] of Object.entries(this.#adapters))
      for (const [id, { want }] of things) if (want?.[match]) idsByMatch.set(`${system} ${valueText(want[match])}`, id)
    const failed: Record<string, string> = {}
    const assign = (system: string, listed: Found): void => {
      const { of, ...untagged } = listed
      // A tag that is not a valid id cannot refer to any desired resource, so ignore it.
      const resource: Found = of === undefined || isId(of) ? listed : untagged
      const linked = idsByExternalId.get(`${system} ${resource.id}`)
      // A changed tag does not detach a resource from its desired state. It is escalated instead.
      const isBound = linked !== undefined && things.get(linked)?.want !== undefined
      const field = resource.of === undefined ? this.#adapters[system]?.match : undefined
      const matchedId =
        field === undefined || isBound ? linked : idsByMatch.get(`${system} ${valueText(resource.fields[field])}`)
      if (field !== undefined && matchedId === undefined) return
      const id = (isBound ? linked : resource.of) ?? matchedId ?? `${system}:${resource.id}`
      if (only !== undefined && id !== only) return
      const { activity: _, ...stored } = resource
      if (!isId(id) || encodeValue(stored).length > maxResourceBytes) {
        throw new SkeinError('too_large', `there is a thing whose name or fields are too long: ${id.slice(0, 100)}`)
      }
      const state = things.get(id) ?? { want: undefined, known: emptyRecordedState, found: new Map<string, Found[]>() }
      things.set(id, state)
      // A page may repeat the end of the previous page.
      const resources = [...(state.found.get(system) ?? []).filter((other) => other.id !== resource.id), resource]
      // A resource that merely matches is ignored if the right one is present.
      const owned = resources.filter(
        (candidate) => candidate.of !== undefined || idsByExternalId.get(`${system} ${candidate.id}`) === id,
      )
      state.found.set(system, owned.length > 0 && this.#adapters[system]?.match !== undefined ? owned : resources)
    }
    const externalIds = only === undefined ? undefined : things.get(only)?.known.links
    await Promise.all(
      Object.entries(this.#adapters).map(async ([name, adapter]) => {
        const id = externalIds?.[name]
        const options = only === undefined ? {} : { only: { of: only, ...(id !== undefined && { id }) } }
        try {
          for await (const resource of adapter.list({ signal, ...options })) {
            try {
              assign(name, resource)
            } catch (error) {
              failed[name] = reasonOf(error)
            }
          }
        } catch (error) {
          for (const [scope, cause] of listingFailures(name, error)) failed[scope] = reasonOf(cause)
        }
      }),
    )
    return { things, failed }
  }

  async records(only: string | undefined): Promise<Map<string, ResourceState>> {
    const things = new Map<string, ResourceState>()
    const fill = (id: string, part: Partial<ResourceState>): void => {
      const before = things.get(id) ?? { want: undefined, known: emptyRecordedState, found: new Map<string, Found[]>() }
      things.set(id, { ...before, ...part })
    }
    for (const [prefix, read] of [
      [this.wantKey(''), (value: unknown) => ({ want: wantIn(value) })],
      [this.seenKey(''), (value: unknown) => ({ known: knownIn(value) })],
    ] as const) {
      if (only !== undefined) {
        const { exists, value } = (await this.#space.record(prefix + only).get()) as { exists: boolean; value: unknown }
        if (exists) fill(only, read(value))
        continue
      }
      for await (const { key, value } of this.#space.entries(prefix)) fill(key.slice(prefix.length), read(value))
    }
    return things
  }

  /**
   * Writes records in batches. A record that cannot be stored, for example because it is too large, does not block the
   * others. Throws only if the record of the kind itself cannot be stored.
   */
  async writeAll(writes: readonly RecordWrite[], failed: Record<string, string>): Promise<void> {
    for (let from = 0; from < writes.length; from += writeBatchSize) {
      const batch = writes.slice(from, from + writeBatchSize)
      try {
        await this.write(batch)
      } catch {
        for (const write of batch) {
          await this.write([write]).catch((error: unknown) => {
            if (write[0] === seenPrefix + this.#kind) throw error
            failed[desiredSource] = reasonOf(error)
          })
        }
      }
    }
  }

  /** Writes records in one transaction, attributed in their history to the reconciler, with the reason. */
  async write(writes: readonly RecordWrite[], explanation?: string): Promise<void> {
    const reason = explanation === undefined ? {} : { reason: reasonOf(explanation) }
    const transact = (settings: object): Promise<void> =>
      this.#space.transact((tx) => writes.forEach((write) => runWrite(tx, write)), settings).durable
    const agent = `reconciler:${this.#kind}`
    if (!this.#mayNameAgent || utf8Length(agent) > limits.agentBytes) return transact(reason)
    try {
      await transact({ agent, ...reason })
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === 'forbidden')) throw error
      // This worker's token may write under only one agent name.
      this.#mayNameAgent = false
      await transact(reason)
    }
  }

  wantKey(id: string): string {
    return `${wantPrefix}${this.#kind}/${id}`
  }

  seenKey(id: string): string {
    return `${seenPrefix}${this.#kind}/${id}`
  }
}

export function runWrite(tx: TaskWriter, [key, operation, fields]: RecordWrite): void {
  if (fields === undefined) tx.delete(key)
  else tx.run(key, 'record', operation, { fields })
}

/** Reports whether an id is usable in the keys of records and tasks. */
function isId(id: string): boolean {
  return id !== '' && id.isWellFormed() && utf8Length(id) <= maxIdBytes
}

export function reasonOf(error: unknown): string {
  return errorText(error).slice(0, maxReasonLength).toWellFormed()
}
