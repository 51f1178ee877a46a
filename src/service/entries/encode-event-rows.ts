/**
 * Compact encoding of change events for a client. Consecutive changes mostly differ only in key, value, time and
 * position, so they are sent as rows under a shared header, from which the client rebuilds the events.
 */
import type { EntryChanged, WatchEvent } from '../../node/watch/watch.ts'
import { jsonOf } from '../../base/encoding/json.ts'

/** The fields that all rows of a message share. */
export interface EventHead extends Pick<EntryChanged, 'space' | 'type' | 'agent' | 'reason' | 'local'> {
  readonly origin: string
  /** The prefix that the watch tokens of all rows have in common. */
  readonly token: string
}

/**
 * One change event: the entry's key, the time of the write, the sequence number of its dot, the position part of its
 * watch token in base 36 and, if the watch asked for it, the entry's value.
 */
export type EventRow = readonly [key: string, at: number, seq: number, place: string, value?: unknown]

export class EventRows {
  readonly #watch: number
  readonly #push: (message: string) => void
  #head: EventHead | undefined
  #rows = ''

  constructor(watch: number, push: (message: string) => void) {
    this.#watch = watch
    this.#push = push
  }

  get length(): number {
    return this.#rows.length
  }

  add(event: WatchEvent): void {
    if (event.kind !== 'change' || event.deleted || event.conflict) {
      this.end()
      return this.#push(`{"watch":${this.#watch},"event":${JSON.stringify(jsonOf(event))}}`)
    }
    const { key, at, dot, token } = event
    const end = token.lastIndexOf('.')
    const begin = token.lastIndexOf('.', end - 1) + 1
    if (!this.#matchesHead(event, begin)) {
      this.end()
      const { space, type, agent, reason, local } = event
      this.#head = { space, type, agent, reason, local, origin: dot.origin, token: token.slice(0, begin) }
    }
    const value = event.value !== undefined ? `,${JSON.stringify(jsonOf(event.value))}` : ''
    // A `+` in a watch token marks a change in the middle of a transaction: resuming from that token repeats the
    // transaction. Preserve the `+` in the row.
    const position = token.slice(begin, end) + (token[end + 1] === '+' ? '.+' : '')
    const row = `[${JSON.stringify(key)},${at},${dot.seq},"${position}"${value}]`
    this.#rows += this.#rows === '' ? row : `,${row}`
  }

  #matchesHead({ space, type, agent, reason, local, dot, token }: EntryChanged, begin: number): boolean {
    const head = this.#head
    if (head === undefined || head.token.length !== begin || !token.startsWith(head.token)) return false
    const isSameWriter = head.origin === dot.origin && head.agent === agent && head.reason === reason
    return isSameWriter && head.type === type && head.space === space && head.local === local
  }

  end(): void {
    if (this.#rows === '') return
    this.#push(`{"watch":${this.#watch},"like":${JSON.stringify(this.#head)},"rows":[${this.#rows}]}`)
    this.#rows = ''
    this.#head = undefined
  }
}
