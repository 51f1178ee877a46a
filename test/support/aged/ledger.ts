/**
 * What the callers of an aged fleet were told, and hence what every host must have. Each write adds a unique element to
 * a set and increments a counter, so a write that is lost, doubled or half applied shows.
 */
import type { NodeHandle } from '../../../packages/testing/cluster/member-interface.ts'
import type { SkeinNode } from '../../../src/node/node.ts'

interface Write {
  readonly writer: string
  readonly space: string
  /**
   * A host may or may not have an `optional` write. It must have an `acknowledged` one unless the writer's node is lost,
   * and a `replicated` one even then. It must not have a `deleted` one.
   */
  state: 'optional' | 'acknowledged' | 'replicated' | 'deleted'
}

export interface Acknowledgement {
  readonly reached: (options: { readonly peers?: number; readonly timeoutMs: number }) => Promise<void>
}

export interface Discrepancy {
  readonly rule: 'acknowledged' | 'deleted spaces'
  readonly message: string
  readonly elements: readonly string[]
}

export class Ledger {
  /** By their elements. */
  readonly #writes = new Map<string, Write>()

  get size(): number {
    return this.#writes.size
  }

  async write(handle: NodeHandle, writer: string, space: string): Promise<Acknowledgement> {
    const element = `${writer}/${this.#writes.size}`
    const write: Write = { writer, space, state: 'optional' }
    this.#writes.set(element, write)
    // A client has the same method, but TypeScript cannot call the union of two generic ones.
    const receipt = (handle as SkeinNode).space(space).transact((tx) => {
      tx.set('elements').add(element)
      tx.counter('count').incr()
    })
    await receipt
    write.state = 'acknowledged'
    return {
      async reached(options) {
        await receipt.reached(options)
        if (write.state !== 'deleted') write.state = 'replicated'
      },
    }
  }

  /** Excuses the writes that only the writer's node is known to have had. */
  nodeLost(writer: string): void {
    for (const write of this.#writes.values())
      if (write.writer === writer && write.state === 'acknowledged') write.state = 'optional'
  }

  hasContent(space: string): boolean {
    return [...this.#writes.values()].some((write) => write.space === space && write.state === 'replicated')
  }

  /** The deleting node must have seen all writes to the space. */
  spaceDeleted(space: string): void {
    for (const write of this.#writes.values()) if (write.space === space) write.state = 'deleted'
  }

  /** Keeps later audits from waiting for a discrepancy that has already failed the run. */
  reported({ elements }: Discrepancy): void {
    for (const element of elements) (this.#writes.get(element) as Write).state = 'optional'
  }

  /** Returns a comparison of the hosts with what has been acknowledged so far. Callers may go on writing meanwhile. */
  audit(): (hosts: readonly NodeHandle[]) => Promise<Discrepancy[]> {
    const spaces = new Set(Array.from(this.#writes.values(), ({ space }) => space))
    const due = [...this.#writes].filter(([, { state }]) => state === 'acknowledged' || state === 'replicated')
    return async (hosts) => {
      const found: Discrepancy[] = []
      for (const [host, handle] of hosts.entries()) {
        for (const space of spaces) {
          const { elements, count } = await read(handle, space)
          const report = (rule: Discrepancy['rule'], what: string, about: readonly string[] = []): void =>
            void found.push({ rule, message: `${space} on host ${host} ${what}`, elements: about })
          const missing = due
            .filter(([element, write]) => write.space === space && !elements.has(element))
            .map(([element]) => element)
          const kept = [...elements].filter((element) => this.#writes.get(element)?.state === 'deleted')
          if (kept.length > 0) report('deleted spaces', `has ${kept.length} writes from before its deletion`, kept)
          if (missing.length > 0)
            report('acknowledged', `lacks ${missing.length} writes, such as ${missing[0]}`, missing)
          if (count !== elements.size) report('acknowledged', `counts ${count} writes, and has ${elements.size}`)
        }
      }
      if (found.length === 0) for (const [, write] of due) write.state = 'replicated'
      return found
    }
  }
}

/** Reads the set and the counter from one listing, which shows no part of a transaction. */
async function read(handle: NodeHandle, space: string): Promise<{ elements: Set<string>; count: number }> {
  const spaces = 'spaces' in handle ? await handle.spaces() : handle.status().spaces
  const values = new Map<string, unknown>()
  // Opening a deleted space would create its next generation.
  if (spaces.some(({ name }) => name === space))
    for await (const { key, value } of handle.space(space).entries()) values.set(key, value)
  return { elements: new Set(values.get('elements') as string[] | undefined), count: Number(values.get('count') ?? 0) }
}
