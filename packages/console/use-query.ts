/**
 * Hooks that load data from the node and keep it fresh while it is displayed. Components that make the same query share
 * one result.
 */
import { signal, type Signal } from '@preact/signals'
import { useEffect, useMemo } from 'preact/hooks'
import { queryNode, connection, watch, type Problem } from './connection.ts'
import type { CallName, CallParameters, ResponseOf } from '@skein/core/plugin'

export interface Loaded<Result> {
  /** The latest result. It is kept while a refresh is pending, or if one has failed. */
  readonly value?: Result
  readonly problem?: Problem
  readonly atMs?: number
}

type Arguments = Readonly<Record<string, unknown>>

export interface Freshness {
  /** Watches whose events trigger a refresh, such as `{ do: 'watchConflicts' }`. */
  readonly after?: readonly Arguments[]
  /** Also refresh at this interval while the page is visible. */
  readonly everyMs?: number
}

/**
 * Minimum time between two refreshes of a query. Events within this time cause only one refresh. The delay is
 * imperceptible to the user, and keeps the load on the node low.
 */
const minCooldownMs = 250
/**
 * After a slow response, a query waits this multiple of the response's latency before it refreshes again, up to
 * `maxCooldownMs`.
 */
const cooldownFactor = 10
const maxCooldownMs = 3_000

/**
 * The active queries and the most recently used inactive ones, so that a reopened screen shows its previous data
 * immediately.
 */
const queryCache = new Map<string, LiveQuery>()
/** Maximum number of cached queries that no component currently displays. This is enough for about ten screens. */
const maxInactiveQueries = 50

/**
 * Runs an operation on the node, and reruns it whenever its result may have changed. An undefined operation sends
 * nothing.
 *
 *     const { value, problem } = useQuery('conflicts', { sort: 'due' }, { after: [{ do: 'watchConflicts' }] })
 */
export function useQuery<Name extends CallName>(
  operation: Name | undefined,
  ...[args, freshness = {}]: CallParameters<Name, Freshness>
): Loaded<ResponseOf<Name>> & { readonly refresh: () => void } {
  const cacheKey = JSON.stringify([operation, args ?? {}, freshness])
  const read = operation === undefined ? undefined : () => queryNode(operation, ...([args] as CallParameters<Name>))
  return useLoaded(cacheKey, read, freshness)
}

/** Loads the health report, which the shell and several screens share. */
export const useHealth = (isEnabled = true): ReturnType<typeof useQuery<'health'>> =>
  useQuery(isEnabled ? 'health' : undefined, {}, { after: [{ do: 'watchConflicts' }], everyMs: 5_000 })

/**
 * Returns the operation that lists agents, or undefined until that is known. A node that serves managed agents, and has
 * some, also lists their phases.
 */
export function useAgentListing(): 'agents' | 'activity' | undefined {
  const { value, problem } = useHealth()
  if (value === undefined) return problem === undefined ? undefined : 'activity'
  return value.screens.includes('agents') ? 'agents' : 'activity'
}

/** Like `useQuery`, for a result that takes several requests. */
export function useLoaded<Result>(
  cacheKey: string,
  read: (() => Promise<Result>) | undefined,
  freshness: Freshness = {},
): Loaded<Result> & { readonly refresh: () => void } {
  const query = useMemo(() => {
    return queryCache.getOrInsertComputed(cacheKey, () => new LiveQuery(read, freshness))
  }, [cacheKey])
  useEffect(() => {
    query.show()
    return () => {
      if (!query.hide()) return
      queryCache.delete(cacheKey)
      queryCache.set(cacheKey, query)
      const hidden = [...queryCache].filter(([, cached]) => cached.isHidden)
      for (const [oldest] of hidden.slice(0, -maxInactiveQueries)) queryCache.delete(oldest)
    }
  }, [query])
  return { ...(query.loaded.value as Loaded<Result>), refresh: () => void query.load(true) }
}

class LiveQuery {
  readonly loaded: Signal<Loaded<unknown>> = signal({})
  readonly #read: (() => Promise<unknown>) | undefined
  readonly #freshness: Freshness
  #subscribers = 0
  #isLoading = false
  #isDue = false
  #cooldown: ReturnType<typeof setTimeout> | undefined
  #timer: ReturnType<typeof setInterval> | undefined
  #unsubscribes: readonly (() => void)[] = []

  constructor(read: (() => Promise<unknown>) | undefined, freshness: Freshness) {
    this.#read = read
    this.#freshness = freshness
  }

  get isHidden(): boolean {
    return this.#subscribers === 0
  }

  show(): void {
    if (this.#subscribers++ > 0 || this.#read === undefined) return
    const { after = [], everyMs } = this.#freshness
    this.#unsubscribes = after.map((request) => watch(request, () => void this.load()))
    if (everyMs !== undefined) {
      this.#timer = setInterval(() => {
        if (!document.hidden && connection.value.kind === 'live') void this.load()
      }, everyMs)
    }
    void this.load()
  }

  /** Removes a subscriber. Returns true if it was the last. */
  hide(): boolean {
    if (--this.#subscribers > 0) return false
    clearTimeout(this.#cooldown)
    this.#cooldown = undefined
    clearInterval(this.#timer)
    for (const unsubscribe of this.#unsubscribes) unsubscribe()
    return true
  }

  async load(isUrgent = false): Promise<void> {
    if (this.#read === undefined || this.#subscribers === 0) return
    this.#isDue = this.#isLoading || (this.#cooldown !== undefined && !isUrgent)
    if (this.#isDue) return
    this.#isLoading = true
    clearTimeout(this.#cooldown)
    const startMs = performance.now()
    try {
      this.loaded.value = { value: await this.#read(), atMs: Date.now() }
    } catch (error) {
      this.loaded.value = { ...this.loaded.value, problem: error as Problem }
    }
    this.#isLoading = false
    const waitMs = Math.min(maxCooldownMs, Math.max(minCooldownMs, cooldownFactor * (performance.now() - startMs)))
    this.#cooldown = setTimeout(() => {
      this.#cooldown = undefined
      if (this.#isDue) void this.load()
    }, waitMs)
  }
}
