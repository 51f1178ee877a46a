import type { Fields } from '../../src/base/encoding/value.ts'
import { describe, expect, test } from 'vitest'
import type { ListOptions, RepairAttempt, ResourceAdapter } from '../worker/reconciler/adapter-interface.ts'
import { adapterSuite, type AdapterUnderTest } from './adapter-suite.ts'
import type { ObservedResource } from '../worker/reconciler/resource-types.ts'

/** Satisfies the contract. Each fault below violates one part of it. */
class Memory implements ResourceAdapter {
  readonly visibilityDelayMs: number = 0
  readonly resources = new Map<string, ObservedResource>()
  readonly created = new Map<string, ObservedResource>()
  isBroken = false

  async *list({ signal, only }: ListOptions): AsyncGenerator<ObservedResource> {
    for (const resource of this.resources.values()) {
      signal.throwIfAborted()
      if (this.isBroken) throw new Error('it is down')
      if (only === undefined || resource.desiredId === only.desiredId) yield resource
    }
    signal.throwIfAborted()
  }

  async create(
    desiredId: string,
    fields: Fields,
    { signal, idempotencyKey }: RepairAttempt,
  ): Promise<ObservedResource> {
    signal.throwIfAborted()
    const created = this.created.get(idempotencyKey) ?? { id: `m-${this.created.size}`, desiredId, fields }
    this.created.set(idempotencyKey, created)
    this.resources.set(created.id, created)
    return created
  }

  async update({ id }: ObservedResource, fields: Fields, { signal }: RepairAttempt): Promise<void> {
    signal.throwIfAborted()
    const resource = this.resources.get(id) as ObservedResource
    this.resources.set(id, { ...resource, fields: { ...resource.fields, ...fields } })
  }

  async remove({ id }: ObservedResource, { signal }: RepairAttempt): Promise<void> {
    signal.throwIfAborted()
    this.resources.delete(id)
  }

  async restart({ id }: ObservedResource, { signal }: RepairAttempt): Promise<void> {
    signal.throwIfAborted()
    if (!this.resources.has(id)) throw new Error('no such resource')
  }

  async quarantine({ id }: ObservedResource): Promise<void> {
    this.resources.set(id, { ...(this.resources.get(id) as ObservedResource), isQuarantined: true })
  }
}

function openAdapter(adapter: Memory): AdapterUnderTest {
  return {
    adapter,
    fields: { plan: 'team', seats: 3 },
    changes: { plan: 'free' },
    fail: () => (adapter.isBroken = true),
  }
}

describe('an in-memory adapter', () => {
  for (const { name, run } of adapterSuite(() => openAdapter(new Memory()))) test(name, run)
})

const faults: Readonly<Record<string, readonly [message: string, adapter: () => Memory]>> = {
  'lists all resources with their tags and fields': [
    'does not show all created resources',
    () =>
      new (class extends Memory {
        override async *list(options: ListOptions): AsyncGenerator<ObservedResource> {
          let left = 3
          for await (const resource of super.list(options)) if (left-- > 0) yield resource
        }
      })(),
  ],
  'creates one resource per idempotency key': [
    'must return the same resource',
    () =>
      new (class extends Memory {
        override create(desiredId: string, fields: Fields, attempt: RepairAttempt): Promise<ObservedResource> {
          return super.create(desiredId, fields, { ...attempt, idempotencyKey: `${this.created.size}` })
        }
      })(),
  ],
  'lists the same resources with `only` as without': [
    'deep-equal',
    () =>
      new (class extends Memory {
        override async *list(options: ListOptions): AsyncGenerator<ObservedResource> {
          if (options.only?.id === undefined) yield* super.list(options)
        }
      })(),
  ],
  'updates only the specified fields': [
    'does not show',
    () =>
      new (class extends Memory {
        override async update(found: ObservedResource, fields: Fields): Promise<void> {
          this.resources.set(found.id, { ...found, fields })
        }
      })(),
  ],
  'removes a resource idempotently': [
    'gone already',
    () =>
      new (class extends Memory {
        override async remove({ id }: ObservedResource): Promise<void> {
          if (!this.resources.delete(id)) throw new Error('gone already')
        }
      })(),
  ],
  'preserves the tag across a restart': [
    'does not show the restarted resource exactly once',
    () =>
      new (class extends Memory {
        override async restart({ id, fields }: ObservedResource): Promise<void> {
          this.resources.set(id, { id, fields })
        }
      })(),
  ],
  'lists a quarantined resource as quarantined': [
    'does not show the quarantine',
    () =>
      new (class extends Memory {
        override async quarantine({ id }: ObservedResource): Promise<void> {
          this.resources.delete(id)
        }
      })(),
  ],
  'rejects calls whose signal is aborted': [
    'update resolves',
    () =>
      new (class extends Memory {
        override update(found: ObservedResource, fields: Fields, attempt: RepairAttempt): Promise<void> {
          return super.update(found, fields, { ...attempt, signal: new AbortController().signal })
        }
      })(),
  ],
  'throws instead of returning a partial listing': [
    'list resolves',
    () =>
      new (class extends Memory {
        override async *list(options: ListOptions): AsyncGenerator<ObservedResource> {
          if (!this.isBroken) yield* super.list(options)
        }
      })(),
  ],
}

test('each case of the suite detects its fault', async () => {
  for (const [name, [message, adapter]] of Object.entries(faults)) {
    const one = adapterSuite(() => openAdapter(adapter())).find((each) => each.name === name)
    await expect(one?.run(), name).rejects.toThrow(message)
  }
  expect(Object.keys(faults)).toEqual(adapterSuite(() => openAdapter(new Memory())).map(({ name }) => name))
})
