/** Paces the requests of a wait that may concern thousands of spaces. */
import type { Links, Peer } from '../../machine/links.ts'

/** Maximum number of spaces for which requests are sent in one turn of the event loop. They take tens of milliseconds. */
const spacesPerTurn = 250
/** Maximum number of spaces for which one pass repeats the requests. More would only delay the responses. */
const maxRetriedSpaces = 100

interface Pass<Item> {
  /** Returns the spaces that the wait still has open. */
  open(): readonly Item[]
  /** Sends the requests for one space. `isRepeat` is false in a pass that covers all spaces. */
  ask(item: Item, isRepeat: boolean): void
  /** Called after the last request of the pass. */
  end?(): void
}

export class SpaceRequests<Item> implements Disposable {
  readonly #links: Pick<Links, 'peers'>
  /** The linked peers at the start of the previous pass. */
  #asked: readonly Peer[] | undefined
  /** The index among the open spaces at which the next repetition starts. */
  #retryAt = 0
  #nextTurn: NodeJS.Immediate | undefined

  constructor(links: Pick<Links, 'peers'>) {
    this.#links = links
  }

  /**
   * Starts a pass over the open spaces, unless one is under way. The first pass covers all of them, and so does the
   * first after a link has opened. Other passes cover a few of them in turn.
   */
  send(pass: Pass<Item>): void {
    if (this.#nextTurn !== undefined) return
    const open = pass.open()
    const peers = [...this.#links.peers]
    const isRepeat = this.#asked !== undefined && peers.every((peer) => this.#asked?.includes(peer))
    this.#asked = peers
    this.#continue(pass, isRepeat ? this.#selectRetried(open) : open, isRepeat)
  }

  #selectRetried(open: readonly Item[]): readonly Item[] {
    const first = this.#retryAt < open.length ? this.#retryAt : 0
    this.#retryAt = first + maxRetriedSpaces
    return open.slice(first, this.#retryAt)
  }

  #continue(pass: Pass<Item>, items: readonly Item[], isRepeat: boolean): void {
    this.#nextTurn = undefined
    for (const item of items.slice(0, spacesPerTurn)) pass.ask(item, isRepeat)
    if (items.length <= spacesPerTurn) return pass.end?.()
    this.#nextTurn = setImmediate(() => this.#continue(pass, items.slice(spacesPerTurn), isRepeat))
  }

  [Symbol.dispose](): void {
    clearImmediate(this.#nextTurn)
  }
}
