/** A binary min-heap of scheduled events. Events with the same time run in the order in which they were scheduled. */

interface ScheduledEvent {
  readonly at: number
  readonly order: number
  readonly run: () => void
}

export class EventQueue {
  readonly #heap: ScheduledEvent[] = []
  #order = 0

  get size(): number {
    return this.#heap.length
  }

  /** The time of the next event, or Infinity. */
  get nextAt(): number {
    return this.#heap[0]?.at ?? Infinity
  }

  plan(at: number, run: () => void): void {
    const heap = this.#heap
    const event = { at, order: this.#order++, run }
    let index = heap.length
    heap.push(event)
    while (index > 0) {
      const parentIndex = (index - 1) >> 1
      const parent = heap[parentIndex] as ScheduledEvent
      if (isBefore(parent, event)) break
      heap[index] = parent
      index = parentIndex
    }
    heap[index] = event
  }

  next(): ScheduledEvent | undefined {
    const heap = this.#heap
    const first = heap[0]
    const last = heap.pop()
    if (first === undefined || last === undefined || heap.length === 0) return first
    let index = 0
    for (;;) {
      let childIndex = 2 * index + 1
      if (childIndex >= heap.length) break
      if (
        childIndex + 1 < heap.length &&
        isBefore(heap[childIndex + 1] as ScheduledEvent, heap[childIndex] as ScheduledEvent)
      )
        childIndex++
      const child = heap[childIndex] as ScheduledEvent
      if (isBefore(last, child)) break
      heap[index] = child
      index = childIndex
    }
    heap[index] = last
    return first
  }
}

function isBefore(a: ScheduledEvent, b: ScheduledEvent): boolean {
  return a.at < b.at || (a.at === b.at && a.order < b.order)
}
