/** A space of cards on which agents keep working, and the collisions between their writes. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Prng } from '../../../src/base/prng.ts'
import type { SkeinNode } from '../../../src/index.ts'

export const writeKinds = ['set', 'update'] as const
export type WriteKind = (typeof writeKinds)[number]

export interface BoardSettings {
  readonly space: string
  readonly writes: WriteKind
  readonly cards: number
}

/** A value that a concurrent write has hidden. Each value is written once. */
export interface Collision {
  readonly key: string
  readonly value: unknown
}

const agents = 12
const minThinkMs = 1_000
const maxThinkMs = 4_000
const fields = ['owner', 'status', 'note']
export const heartbeatField = 'updatedAt'

export class Board {
  readonly space: string
  readonly #settings: BoardSettings
  readonly #nodes: readonly SkeinNode[]
  readonly #keys: readonly string[]
  /** The values that a read has reported as hidden, with their cards. */
  readonly #hidden = new Map<unknown, string>()
  /** The values that were visible to the write that replaced them. */
  readonly #replaced = new Set<unknown>()
  #values = 0

  constructor(nodes: readonly SkeinNode[], settings: BoardSettings) {
    this.space = settings.space
    this.#settings = settings
    this.#nodes = nodes
    this.#keys = Array.from({ length: settings.cards }, (_, at) => `card-${at}`)
  }

  async create(node: SkeinNode): Promise<void> {
    for (const key of this.#keys) node.space(this.space).record(key).set({ title: key })
    await node.flush()
  }

  /** Runs the agents until the signal is aborted. */
  async work(random: Prng, signal: AbortSignal): Promise<void> {
    const runAgent = async (number: number): Promise<void> => {
      const own = random.fork(number)
      const node = this.#nodes[number % this.#nodes.length] as SkeinNode
      const space = node.space(this.space).as({ agent: `agent-${number}` })
      while (!signal.aborted) {
        const [key, field] = [own.pick(this.#keys), own.pick(fields)]
        const card = space.record(key).get()
        await sleep(minThinkMs + own.below(maxThinkMs - minThinkMs))
        const written = { [field]: `value-${++this.#values}`, [heartbeatField]: Date.now() }
        const decide = (): typeof written => {
          this.#replaced.add(space.record(key).get().value?.[field])
          return written
        }
        await (this.#settings.writes === 'set' ? space.record(key).set(decide()) : card.update(decide))
      }
    }
    await Promise.all(Array.from({ length: agents }, (_, number) => runAgent(number)))
  }

  /** Notes the values that are hidden on any node. */
  observe(): void {
    for (const node of this.#nodes) {
      for (const key of this.#keys) {
        for (const { value: lost } of node.space(this.space).record(key).get().concurrent) {
          const { path, value } = lost as { readonly path: readonly string[]; readonly value: unknown }
          if (path[0] !== heartbeatField) this.#hidden.set(value, key)
        }
      }
    }
  }

  /** Returns the values that were observed as hidden, and that no later writer has read. */
  collisions(): Collision[] {
    return Array.from(this.#hidden, ([value, key]) => ({ key, value })).filter(
      ({ value }) => !this.#replaced.has(value),
    )
  }
}
