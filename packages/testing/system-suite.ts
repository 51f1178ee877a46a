/**
 * Contract suite for resource adapters (`System` in `skein/world`), usable with any test runner:
 *
 *     for (const { name, run } of systemSuite(openMine)) test(name, run)
 */
import type { Fields } from '../../src/base/value.ts'
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import type { Found } from '../../src/tasks/drift/difference.ts'
import type { RepairAttempt, System } from '../world/system.ts'

export interface SystemUnderTest extends Partial<AsyncDisposable> {
  readonly system: System
  /**
   * For `create`: the fields of a new resource, as `list` reports them. Without `create`, at least one tagged resource
   * must already exist.
   */
  readonly fields?: Fields
  /** For `create`: at least six desired-state ids that the adapter accepts. Arbitrary ids are used by default. */
  readonly ids?: readonly string[]
  /** For `update`: new values for some of the fields. */
  readonly changes?: Fields
  /** Fields that change with every update, such as a process id. */
  readonly varying?: readonly string[]
  /** Makes the provider fail from now on, ideally in the middle of a listing. */
  readonly fail?: () => unknown
}

export interface SystemCase {
  readonly name: string
  /** Throws if the adapter violates the contract. */
  readonly run: () => Promise<void>
}

const defaultFindAfterMs = 60_000
const pollMs = 20
/** Enough resources to need a second page, if the fake's pages are short. */
const resourceCount = 5
/** A call that is expected to fail must do so within this time. Untuned: generous enough for a busy machine. */
const failureTimeoutMs = 30_000

/** Returns the test cases. Each one opens its own adapter. */
export function systemSuite(open: () => SystemUnderTest | Promise<SystemUnderTest>): readonly SystemCase[] {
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
  'lists everything, with tags and fields': async (subject) => {
    const { system, fields = {} } = subject.given
    if (system.create === undefined) return void (await subject.thing())
    const ids = await subject.createSeveral()
    const resources = await subject.shows('all that was made', (all) => ids.every((of) => all.some(isTaggedWith(of))))
    for (const of of ids) {
      const resource = resources.find(isTaggedWith(of))
      assert.deepEqual(
        { ...resource?.fields, ...fields },
        resource?.fields,
        `${of} has the fields that it was made with`,
      )
    }
    assert.equal(
      new Set(resources.map(({ id }) => id)).size,
      resources.length,
      'each thing is listed once, under its own id',
    )
  },

  'makes one thing under one idempotency key': async (subject) => {
    if (subject.given.system.create === undefined) return
    const attempt = newAttempt()
    const of = subject.newId()
    const created = await subject.create(of, attempt)
    const again = await subject.create(of, attempt)
    assert.equal(again.id, created.id, 'a repeated call returns the same thing')
    const resources = await subject.shows('the thing', (all) => all.some(isTaggedWith(of)))
    assert.deepEqual(
      resources.filter(isTaggedWith(of)).map(({ id }) => id),
      [created.id],
    )
  },

  'gives the same things with `only` as without': async (subject) => {
    const { id, of } = await subject.thing()
    const all = (await subject.list()).filter(isTaggedWith(of))
    for (const only of [{ of }, { of, id }]) {
      assert.deepEqual(withoutActivity((await subject.list({ only })).filter(isTaggedWith(of))), withoutActivity(all))
    }
    if (subject.given.system.create === undefined) return
    const unusedId = subject.newId()
    assert.deepEqual((await subject.list({ only: { of: unusedId } })).filter(isTaggedWith(unusedId)), [])
  },

  'changes only the fields that an update names': async (subject) => {
    const { system, changes, varying = [] } = subject.given
    if (system.update === undefined) return
    assert.ok(changes !== undefined, 'a system with `update` is tested with `changes`')
    const before = await subject.thing()
    await system.update(before, changes, newAttempt())
    const stableFields = (fields: Fields): Fields =>
      Object.fromEntries(Object.entries(fields).filter(([field]) => !varying.includes(field)))
    const expected = stableFields({ ...before.fields, ...changes })
    await subject.shows(`${JSON.stringify(expected)}`, (all) =>
      all.some((resource) => resource.of === before.of && isDeepStrictEqual(stableFields(resource.fields), expected)),
    )
  },

  'removes a thing, also when it is gone already': async (subject) => {
    const { system } = subject.given
    if (system.remove === undefined) return
    const resource = await subject.thing()
    await system.remove(resource, newAttempt())
    await subject.shows('that it is gone', (all) => !all.some(({ id }) => id === resource.id))
    await system.remove(resource, newAttempt())
  },

  'restarts a thing, which keeps its tag': async (subject) => {
    const { system } = subject.given
    if (system.restart === undefined) return
    const resource = await subject.thing()
    await system.restart(resource, newAttempt())
    await subject.shows('it once', (all) => all.filter(isTaggedWith(resource.of)).length === 1)
  },

  'keeps a thing in quarantine, and says so': async (subject) => {
    const { system } = subject.given
    if (system.quarantine === undefined) return
    const resource = await subject.thing()
    await system.quarantine(resource, newAttempt())
    await subject.shows('it in quarantine', (all) =>
      all.some((listed) => listed.of === resource.of && listed.isQuarantined === true),
    )
    await system.quarantine(resource, newAttempt())
  },

  'ends its calls when the signal is aborted': async (subject) => {
    const { system, fields = {}, changes = {} } = subject.given
    const [resource, abortedId] = [await subject.thing(), subject.newId()]
    const attempt = { ...newAttempt(), signal: AbortSignal.abort(new Error('aborted by the suite')) }
    await rejects('list', subject.list({ signal: attempt.signal }))
    await rejects('create', system.create?.(abortedId, fields, attempt))
    await rejects('update', system.update?.(resource, changes, attempt))
    await rejects('restart', system.restart?.(resource, attempt))
    await rejects('remove', system.remove?.(resource, attempt))
    const remaining = await subject.list()
    assert.deepEqual(
      remaining.find(({ id }) => id === resource.id)?.fields,
      resource.fields,
      'an aborted call changes nothing',
    )
    assert.equal(remaining.some(isTaggedWith(abortedId)), false, 'an aborted call makes nothing')
  },

  'fails instead of listing a part': async (subject) => {
    const { fail, system } = subject.given
    if (fail === undefined) return
    if (system.create !== undefined) await subject.createSeveral()
    await fail()
    await rejects('list', subject.list())
  },
}

class Subject {
  readonly given: SystemUnderTest
  #ids = 0

  constructor(given: SystemUnderTest) {
    this.given = given
  }

  /** Returns an unused id. Resources from earlier cases may still exist. */
  newId(): string {
    return this.given.ids?.[this.#ids++] ?? `suite-${crypto.randomUUID()}`
  }

  async createSeveral(): Promise<readonly string[]> {
    const ids = Array.from({ length: resourceCount }, () => this.newId())
    for (const of of ids) await this.create(of)
    return ids
  }

  create(of: string, attempt: RepairAttempt = newAttempt()): Promise<Found> {
    const { system, fields = {} } = this.given
    assert.ok(system.create !== undefined)
    return system.create(of, { ...fields, anotherSystem: 'has this field' }, attempt)
  }

  /** Returns a tagged resource, creating one if the adapter can. */
  async thing(): Promise<Found & { readonly of: string }> {
    const created = this.given.system.create && (await this.create(this.newId()))
    const isTarget = ({ id, of }: Found): boolean => (created === undefined ? of !== undefined : id === created.id)
    const resources = await this.shows('a thing with a tag', (all) =>
      all.some((resource) => isTarget(resource) && resource.of !== undefined),
    )
    return resources.find(isTarget) as Found & { readonly of: string }
  }

  async list(options: Partial<Parameters<System['list']>[0]> = {}): Promise<readonly Found[]> {
    const resources: Found[] = []
    const { signal } = new AbortController()
    for await (const resource of this.given.system.list({ signal, ...options })) resources.push(resource)
    return resources
  }

  /** Polls `list` until the predicate holds, for at most `findAfterMs`. */
  async shows(description: string, predicate: (things: readonly Found[]) => boolean): Promise<readonly Found[]> {
    const { findAfterMs = defaultFindAfterMs } = this.given.system
    const endMs = Date.now() + findAfterMs
    for (;;) {
      const isLast = Date.now() >= endMs
      const resources = await this.list()
      if (predicate(resources)) return resources
      if (isLast)
        assert.fail(`after ${findAfterMs} ms the list does not show ${description}: ${JSON.stringify(resources)}`)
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

function isTaggedWith(of: string): (found: Found) => boolean {
  return (resource) => resource.of === of
}

/** Strips `activity`, which changes constantly, and sorts by id. */
function withoutActivity(resources: readonly Found[]): readonly Found[] {
  return resources.map(({ activity: _changing, ...rest }) => rest).sort((a, b) => (a.id < b.id ? -1 : 1))
}
