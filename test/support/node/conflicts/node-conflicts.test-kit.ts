/** Real nodes that write during a partition and then synchronize, for tests of conflicts. */
import { randomBytes } from 'node:crypto'
import { onTestFinished } from 'vitest'
import type { Conflict } from '../../../../src/conflicts/resolve/evidence.ts'
import type { ConflictEvent } from '../../../../src/conflicts/record/conflict-events.ts'
import type { Store } from '../../../../src/store/store-interface.ts'
import type { Transport } from '../../../../src/transport/transport-interface.ts'
import { defineSpace, type SpaceDefinition } from '../../../../src/open/define-space.ts'
import type { SkeinNode } from '../../../../src/node/node.ts'
import { openComposed } from '../../../../src/open/features.ts'
import type { Endpoints } from '../../../../src/conflicts/driver/endpoints.ts'

export const tasks: SpaceDefinition = defineSpace({
  rules: [
    { rule: 'field', prefix: 't-' },
    { rule: 'effect', prefix: 'refund-', receipt: 'receipt' },
  ],
})

export async function until<T>(poll: () => T | undefined, withinMs = 60_000): Promise<T> {
  const endMs = Date.now() + withinMs
  for (;;) {
    const value = poll()
    if (value !== undefined) return value
    if (Date.now() > endMs) throw new Error(`condition not met within ${withinMs} ms: ${poll.toString()}`)
    await new Promise((resolve) => setTimeout(resolve, 5))
  }
}

/** The store and transport of the nodes, chosen by the test. */
export interface Adapters {
  readonly store: () => Store
  readonly transport: () => Transport
}

export interface ConflictFleet {
  readonly open: (agent: string, join: readonly string[], conflictEndpoints?: Endpoints) => Promise<SkeinNode>
  /** Returns two nodes that wrote concurrently and then synchronized through a third. */
  readonly clash: (
    conflictEndpoints?: Endpoints,
    definition?: SpaceDefinition,
  ) => Promise<[SkeinNode, SkeinNode, Conflict, SkeinNode]>
}

export function conflictFleet({ store, transport }: Adapters): ConflictFleet {
  async function open(agent: string, join: readonly string[], conflictEndpoints?: Endpoints): Promise<SkeinNode> {
    const node = await openComposed({
      store: store(),
      agent,
      durability: 'memory',
      retention: { retentionMs: 1e12, retentionBytes: 1e12 },
      cacheBytes: 1e6,
      randomId: () => randomBytes(8).toString('hex'),
      now: Date.now,
      ...(conflictEndpoints && { conflictEndpoints }),
      network: {
        transports: [transport()],
        join,
        zone: '',
        fleet: 'f1ee7f1ee7f1ee70',
        holds: () => true,
      },
    })
    onTestFinished(() => node.close())
    await node.firstCatchUp.whenJoined(60_000)
    return node
  }

  async function clash(
    conflictEndpoints?: Endpoints,
    definition: SpaceDefinition = tasks,
  ): Promise<[SkeinNode, SkeinNode, Conflict, SkeinNode]> {
    const left = await open('agent-a', [], conflictEndpoints)
    const events = left.conflicts.watch()
    left.space('s', definition).record('t-1').set({ status: 'todo' })
    const right = await open('agent-b', [], conflictEndpoints)
    right.space('s').record('t-1').set({ status: 'done' })
    const third = await open('agent-c', [...left.status().addresses, ...right.status().addresses], conflictEndpoints)
    const first = (await events.next()).value as ConflictEvent
    return [left, right, await until(() => left.conflicts.get(first.id)), third]
  }

  return { open, clash }
}
