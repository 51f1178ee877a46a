/** Readers of live queries for tests. */
import { isDeepStrictEqual } from 'node:util'
import type { LiveEvent, QueryRow } from '../../../src/index.ts'

/** Returns the next `count` events, without ending the query. */
export async function take<Event>(events: AsyncIterator<Event, void, void>, count: number): Promise<Event[]> {
  const taken: Event[] = []
  while (taken.length < count) {
    const { done, value } = await events.next()
    if (done === true) throw new Error(`the query ended after ${taken.length} of ${count} events`)
    taken.push(value)
  }
  return taken
}

/** Returns the next `count` events as texts such as `enter a`. */
export async function takeTexts(events: AsyncIterator<LiveEvent, void, void>, count: number): Promise<string[]> {
  return (await take(events, count)).map((event) => ('key' in event ? `${event.kind} ${event.key}` : event.kind))
}

/** Folds events into rows, as an application would, and notes every event that does not fit the rows so far. */
export class Mirror {
  readonly violations: string[] = []
  readonly kinds: Set<string> = new Set()
  token: string | undefined = undefined
  isReady = false
  readonly #rows = new Map<string, QueryRow['value']>()

  get rows(): Readonly<Record<string, QueryRow['value']>> {
    return Object.fromEntries(this.#rows)
  }

  apply(event: LiveEvent): void {
    this.token = event.token
    this.kinds.add(event.kind)
    if (event.kind === 'reset') this.#rows.clear()
    if (event.kind === 'reset' || event.kind === 'ready') {
      this.isReady = event.kind === 'ready'
      return
    }
    const before = this.#rows.get(event.key)
    const expectsRow = event.kind === 'update' || event.kind === 'leave'
    const isRedundant = event.kind === 'update' && isDeepStrictEqual(before, event.value)
    if (expectsRow !== (before !== undefined) || isRedundant || (event.kind === 'row' && this.isReady))
      this.violations.push(JSON.stringify({ event, before }))
    if (event.kind === 'leave') this.#rows.delete(event.key)
    else this.#rows.set(event.key, event.value)
  }

  /** Applies events until the query ends. An error counts as a violation, unless the node was closed. */
  async follow(events: AsyncIterable<LiveEvent>): Promise<void> {
    try {
      for await (const event of events) this.apply(event)
    } catch (error) {
      if ((error as { readonly code?: string }).code !== 'closed') this.violations.push(String(error))
    }
  }
}
