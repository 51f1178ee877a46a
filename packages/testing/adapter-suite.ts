/**
 * Contract suite for resource adapters (`ResourceAdapter` in `skein/worker`), usable with any test runner:
 *
 *     for (const { name, run } of adapterSuite(openMine)) test(name, run)
 */
import type { Fields } from '@skein/core/base'
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import type { RepairAttempt, ResourceAdapter } from '@skein/worker'
import type { ObservedResource } from '@skein/worker/drift'

export interface AdapterUnderTest extends Partial<AsyncDisposable> {
  readonly adapter: ResourceAdapter
  /**
   * The fields with which the suite calls the adapter's `create`, in the form in which `list` reports them. If the
   * adapter has no `create`, the provider must already have at least one resource that is tagged with a `desiredId`.
   */
  readonly fields?: Fields
  /**
   * The `desiredId` values with which the suite calls `create`: at least six that the adapter accepts. Random ids are
   * used by default.
   */
  readonly ids?: readonly string[]
  /** For `update`: new values for some of the fields. */
  readonly changes?: Fields
  /** Fields that change with every update, such as a process id. */
  readonly varying?: readonly string[]
  /** Makes the provider fail from now on, ideally in the middle of a listing. */
  readonly fail?: () => unknown
}

export interface AdapterCase {
  readonly name: string
  /** Throws if the adapter violates the contract. */
  readonly run: () => Promise<void>
}

const defaultVisibilityDelayMs = 60_000
const pollMs = 20
/**
 * How many resources the suite creates for a listing test. This is enough to need a second page, if the provider's
 * pages are short.
 */
const resourceCount = 5
/** A call that is expected to fail must do so within this time. The value is generous enough for a busy machine. */
const failureTimeoutMs = 30_000

/** Returns the test cases. Each one opens its own adapter. */
export function adapterSuite(open: () => AdapterUnderTest | Promise<AdapterUnderTest>): readonly AdapterCase[] {
  return Object.entries(cases).map(([name, run]) => ({
    name,
    run: async () => {
      const fixture = await open()
      try {
        await run(new Subject(fixture))
      } finally {
        await fixture[Symbol.asyncDispose]?.()
      }
    },
  }))
}

const cases: Readonly<Record<string, (subject: Subject) => Promise<void>>> = {
  'lists all resources with their tags and fields': async (subject) => {
    const { adapter, fields = {} } = subject.fixture
    if (adapter.create === undefined) {
      await subject.resource()
      return
    }
    const ids = await subject.createSeveral()
    const resources = await subject.waitFor('all created resources', (all) =>
      ids.every((desiredId) => all.some(isTaggedWith(desiredId))),
    )
    for (const desiredId of ids) {
      const resource = resources.find(isTaggedWith(desiredId))
      assert.deepEqual(
        { ...resource?.fields, ...fields },
        resource?.fields,
        `${desiredId} must have the fields that it was created with`,
      )
    }
    assert.equal(
      new Set(resources.map(({ id }) => id)).size,
      resources.length,
      'each resource must be listed once, under a unique id',
    )
  },

  'creates one resource per idempotency key': async (subject) => {
    if (subject.fixture.adapter.create === undefined) return
    const attempt = newAttempt()
    const desiredId = subject.newId()
    const created = await subject.create(desiredId, attempt)
    const again = await subject.create(desiredId, attempt)
    assert.equal(again.id, created.id, 'a repeated call must return the same resource')
    const resources = await subject.waitFor('the created resource', (all) => all.some(isTaggedWith(desiredId)))
    assert.deepEqual(
      resources.filter(isTaggedWith(desiredId)).map(({ id }) => id),
      [created.id],
    )
  },

  'lists the same resources with `only` as without': async (subject) => {
    const { id, desiredId } = await subject.resource()
    const all = (await subject.list()).filter(isTaggedWith(desiredId))
    for (const only of [{ desiredId }, { desiredId, id }]) {
      assert.deepEqual(
        withoutActivity((await subject.list({ only })).filter(isTaggedWith(desiredId))),
        withoutActivity(all),
      )
    }
    if (subject.fixture.adapter.create === undefined) return
    const unusedId = subject.newId()
    assert.deepEqual((await subject.list({ only: { desiredId: unusedId } })).filter(isTaggedWith(unusedId)), [])
  },

  'updates only the specified fields': async (subject) => {
    const { adapter, changes, varying = [] } = subject.fixture
    if (adapter.update === undefined) return
    assert.ok(changes !== undefined, 'an adapter with `update` must be tested with `changes`')
    const before = await subject.resource()
    await adapter.update(before, changes, newAttempt())
    const stableFields = (fields: Fields): Fields =>
      Object.fromEntries(Object.entries(fields).filter(([field]) => !varying.includes(field)))
    const expected = stableFields({ ...before.fields, ...changes })
    await subject.waitFor(`${JSON.stringify(expected)}`, (all) =>
      all.some(
        (resource) =>
          resource.desiredId === before.desiredId && isDeepStrictEqual(stableFields(resource.fields), expected),
      ),
    )
  },

  'removes a resource idempotently': async (subject) => {
    const { adapter } = subject.fixture
    if (adapter.remove === undefined) return
    const resource = await subject.resource()
    await adapter.remove(resource, newAttempt())
    await subject.waitFor('the removal', (all) => !all.some(({ id }) => id === resource.id))
    await adapter.remove(resource, newAttempt())
  },

  'preserves the tag across a restart': async (subject) => {
    const { adapter } = subject.fixture
    if (adapter.restart === undefined) return
    const resource = await subject.resource()
    await adapter.restart(resource, newAttempt())
    await subject.waitFor(
      'the restarted resource exactly once',
      (all) => all.filter(isTaggedWith(resource.desiredId)).length === 1,
    )
  },

  'lists a quarantined resource as quarantined': async (subject) => {
    const { adapter } = subject.fixture
    if (adapter.quarantine === undefined) return
    const resource = await subject.resource()
    await adapter.quarantine(resource, newAttempt())
    await subject.waitFor('the quarantine', (all) =>
      all.some((listed) => listed.desiredId === resource.desiredId && listed.isQuarantined === true),
    )
    await adapter.quarantine(resource, newAttempt())
  },

  'rejects calls whose signal is aborted': async (subject) => {
    const { adapter, fields = {}, changes = {} } = subject.fixture
    const [resource, abortedId] = [await subject.resource(), subject.newId()]
    const attempt = { ...newAttempt(), signal: AbortSignal.abort(new Error('aborted by the suite')) }
    await rejects('list', subject.list({ signal: attempt.signal }))
    await rejects('create', adapter.create?.(abortedId, fields, attempt))
    await rejects('update', adapter.update?.(resource, changes, attempt))
    await rejects('restart', adapter.restart?.(resource, attempt))
    await rejects('remove', adapter.remove?.(resource, attempt))
    const remaining = await subject.list()
    assert.deepEqual(
      remaining.find(({ id }) => id === resource.id)?.fields,
      resource.fields,
      'an aborted call must change nothing',
    )
    assert.equal(remaining.some(isTaggedWith(abortedId)), false, 'an aborted call must create nothing')
  },

  'throws instead of returning a partial listing': async (subject) => {
    const { fail, adapter } = subject.fixture
    if (fail === undefined) return
    if (adapter.create !== undefined) await subject.createSeveral()
    await fail()
    await rejects('list', subject.list())
  },
}

class Subject {
  readonly fixture: AdapterUnderTest
  #ids = 0

  constructor(fixture: AdapterUnderTest) {
    this.fixture = fixture
  }

  /** Returns an unused id. Resources from earlier cases may still exist. */
  newId(): string {
    return this.fixture.ids?.[this.#ids++] ?? `suite-${crypto.randomUUID()}`
  }

  async createSeveral(): Promise<readonly string[]> {
    const ids = Array.from({ length: resourceCount }, () => this.newId())
    for (const desiredId of ids) await this.create(desiredId)
    return ids
  }

  create(desiredId: string, attempt: RepairAttempt = newAttempt()): Promise<ObservedResource> {
    const { adapter, fields = {} } = this.fixture
    assert.ok(adapter.create !== undefined)
    return adapter.create(desiredId, { ...fields, anotherAdapter: 'has this field' }, attempt)
  }

  /**
   * Returns a resource that is tagged with a `desiredId`. Creates a new resource if the adapter has `create`, and
   * otherwise uses an existing one.
   */
  async resource(): Promise<ObservedResource & { readonly desiredId: string }> {
    const created = this.fixture.adapter.create && (await this.create(this.newId()))
    const isTarget = ({ id, desiredId }: ObservedResource): boolean =>
      created === undefined ? desiredId !== undefined : id === created.id
    const resources = await this.waitFor('a tagged resource', (all) =>
      all.some((resource) => isTarget(resource) && resource.desiredId !== undefined),
    )
    return resources.find(isTarget) as ObservedResource & { readonly desiredId: string }
  }

  async list(options: Partial<Parameters<ResourceAdapter['list']>[0]> = {}): Promise<readonly ObservedResource[]> {
    const resources: ObservedResource[] = []
    const { signal } = new AbortController()
    for await (const resource of this.fixture.adapter.list({ signal, ...options })) resources.push(resource)
    return resources
  }

  /** Polls `list` until the predicate holds, for at most `visibilityDelayMs`. */
  async waitFor(
    description: string,
    predicate: (resources: readonly ObservedResource[]) => boolean,
  ): Promise<readonly ObservedResource[]> {
    const { visibilityDelayMs = defaultVisibilityDelayMs } = this.fixture.adapter
    const endMs = Date.now() + visibilityDelayMs
    for (;;) {
      const isLast = Date.now() >= endMs
      const resources = await this.list()
      if (predicate(resources)) return resources
      if (isLast)
        assert.fail(`after ${visibilityDelayMs} ms the list does not show ${description}: ${JSON.stringify(resources)}`)
      await sleep(pollMs)
    }
  }
}

function newAttempt(): RepairAttempt {
  return { idempotencyKey: crypto.randomUUID(), signal: new AbortController().signal, fence: 1 }
}

async function rejects(name: string, call: Promise<unknown> | undefined): Promise<void> {
  if (call === undefined) return
  const outcome = await Promise.race([
    call.then(
      () => 'resolves',
      () => 'rejects',
    ),
    sleep(failureTimeoutMs, 'hangs', { ref: false }),
  ])
  assert.equal(outcome, 'rejects', `${name} ${outcome}`)
}

function isTaggedWith(desiredId: string): (found: ObservedResource) => boolean {
  return (resource) => resource.desiredId === desiredId
}

/** Strips `activity`, which changes constantly, and sorts by id. */
function withoutActivity(resources: readonly ObservedResource[]): readonly ObservedResource[] {
  return resources.map(({ activity: _changing, ...rest }) => rest).sort((a, b) => (a.id < b.id ? -1 : 1))
}
