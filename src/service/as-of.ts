/** Point-in-time reads: an operation runs against the node as it was at an earlier time. See `SkeinNode.asOf`. */
import { SkeinError } from '../base/errors.ts'
import { hasPermission, isSpaceVisible, type Caller } from './auth/authorize.ts'
import type { Operation } from './operation.ts'
import { count, listOf, string, integer, type Schema } from '../base/schema.ts'
import type { Service } from './service.ts'

/** The largest time that a `Date` can represent. */
const maxDateMs = 8.64e15
/**
 * Maximum number of cached point-in-time views. Each view holds in memory the entries that have changed since its time,
 * and keeps the store from discarding old rows.
 */
const maxViews = 2
/**
 * How long an unused point-in-time view stays open. It is kept because a user interface typically requests the same
 * point in time again, for example after the user has read the first results. Untuned.
 */
const idleTimeoutMs = 30_000

interface View {
  readonly service: Promise<Service>
  users: number
  timer: NodeJS.Timeout | undefined
}

export class PointInTimeViews {
  readonly #present: Service
  /** Open views by time, in LRU order with the most recently used last. */
  readonly #views = new Map<number, View>()

  constructor(present: Service) {
    this.#present = present
  }

  async use<T>(atMs: number, caller: Caller, work: (service: Service) => T): Promise<Awaited<T>> {
    const view = this.#views.get(atMs) ?? { service: this.#open(atMs, caller), users: 0, timer: undefined }
    this.#views.delete(atMs)
    this.#views.set(atMs, view)
    clearTimeout(view.timer)
    view.users++
    try {
      return await work(await view.service)
    } finally {
      view.users--
      if (view.users === 0) view.timer = setTimeout(() => this.#closeView(atMs), idleTimeoutMs).unref()
      for (const [oldest, { users }] of this.#views) {
        if (this.#views.size > maxViews && users === 0) this.#closeView(oldest)
      }
    }
  }

  async #open(atMs: number, caller: Caller): Promise<Service> {
    try {
      return this.#present.forView(await this.#present.node.asOf(atMs, caller.id))
    } catch (error) {
      this.#views.delete(atMs)
      throw error
    }
  }

  #closeView(atMs: number): void {
    const view = this.#views.get(atMs)
    this.#views.delete(atMs)
    clearTimeout(view?.timer)
    void view?.service.then(({ node }) => node.close()).catch(() => undefined)
  }

  close(): void {
    for (const atMs of this.#views.keys()) this.#closeView(atMs)
  }
}

const omittedEntriesSchema: Schema = {
  ...integer,
  description: 'With `at`: the number of entries omitted because their past values have been pruned from the log.',
}
const omittedSpacesSchema: Schema = {
  ...listOf(string),
  description: 'With `at`: the spaces omitted because their logs begin after that time.',
}

/** The additional arguments and response fields of an operation that supports point-in-time reads. */
export interface PointInTimeFields {
  readonly arguments: { readonly at?: number }
  readonly response: { readonly omittedEntries?: number; readonly omittedSpaces?: readonly string[] }
}

type Run = (service: Service, caller: Caller, args: Arguments, signal?: AbortSignal) => unknown
type Arguments = Readonly<Record<string, unknown>>

/** Adds the `at` argument to an operation. `prefix` is the key prefix of the entries that the operation reads. */
export function withPointInTime(operation: Operation, prefix: string): Operation {
  const run = operation.run.bind(operation) as Run
  return {
    ...operation,
    parameters: withField(
      operation.parameters,
      'at',
      count('Read as of this time, in milliseconds since the Unix epoch.', maxDateMs),
    ) as Schema<never>,
    response: withField(
      withField(operation.response, 'omittedEntries', omittedEntriesSchema),
      'omittedSpaces',
      omittedSpacesSchema,
    ),
    codes: [...operation.codes, 'history_pruned'],
    run(service: Service, caller: Caller, { at, ...args }: Arguments, signal?: AbortSignal) {
      if (typeof at !== 'number' || at >= service.node.now()) return run(service, caller, args, signal)
      // The view has no peers, so it would report the entries that have not arrived as absent.
      if (typeof args['space'] === 'string' && args['local'] !== true) service.node.firstCatchUp.check(args['space'])
      return service.pointInTimeViews.use(at, caller, async (past) => {
        const { omittedEntries: unknown, omittedSpaces: pruned } = past.node
        const [keyPrefix, spaceName] = [args['prefix'], args['space']].map((arg) =>
          typeof arg === 'string' ? arg : undefined,
        )
        const rejection = spaceName === undefined ? undefined : pruned.get(spaceName)
        if (rejection !== undefined) throw rejection
        const requestedKey = args['key']
        if (unknown.some(([space, key]) => space === spaceName && key === requestedKey)) {
          const message = `the value of ${String(requestedKey)} at ${new Date(at).toISOString()} has been pruned from this node's log`
          throw new SkeinError('history_pruned', message, { key: requestedKey })
        }
        await operation.ready?.(past, caller, args as never)
        const response = (await run(past, caller, args, signal)) as object
        const omittedSpaces =
          spaceName === undefined ? [...pruned.keys()].filter((space) => isSpaceVisible(caller, space)) : []
        const lost = unknown.filter(
          ([space, key]) =>
            key.startsWith(prefix) &&
            key.startsWith(keyPrefix ?? '') &&
            (spaceName ?? space) === space &&
            key === (requestedKey ?? key) &&
            hasPermission(caller, 'read', space, key),
        )
        return {
          ...response,
          ...(lost.length > 0 && { omittedEntries: lost.length }),
          ...(omittedSpaces.length > 0 && { omittedSpaces }),
        }
      })
    },
  } as Operation
}

function withField(schema: Schema, name: string, field: Schema): Schema {
  return { ...schema, properties: { ...(schema['properties'] as object), [name]: field } }
}
