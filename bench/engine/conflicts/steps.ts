/** The writes of which the scenarios consist. Each step is one change to one key. */
import type { Value } from '../../../src/base/encoding/value.ts'
import type { SpaceHandle } from '../../../src/index.ts'

/** What a step needs to know about the run of its scenario. */
export interface StepContext {
  /** Precedes every key, so that scenarios can share a space. */
  readonly prefix: string
  /** The versions of the entries, by full key, when both agents read them before either wrote. */
  readonly versions: Readonly<Record<string, string>>
}

export interface Step {
  readonly key: string
  readonly write: (space: SpaceHandle, fullKey: string, context: StepContext) => unknown
  /** The write does not depend on what the entry holds, or checks that itself, so an agent names no version for it. */
  readonly needsNoVersion?: true
  /** The write edits a text or a document. */
  readonly isEdit?: true
}

type Fields = { readonly [field: string]: Value }

const hourMs = 3_600_000

const needsNoVersion = true
const isEdit = true

const step = (key: string, write: Step['write'], traits: Omit<Step, 'key' | 'write'> = {}): Step => ({
  key,
  write,
  ...traits,
})

export const set = (name: string, fields: Fields): Step => step(name, (space, key) => space.record(key).set(fields))

export const unset = (name: string, field: string): Step => step(name, (space, key) => space.record(key).unset(field))

export const assign = (name: string, value: Value): Step => step(name, (space, key) => space.register(key).set(value))

export const remove = (name: string): Step => step(name, (space, key) => space.delete(key))

export const incr = (name: string, by: number): Step =>
  step(name, (space, key) => space.counter(key).incr(by), { needsNoVersion })

export const addTo = (name: string, value: Value): Step =>
  step(name, (space, key) => space.set(key).add(value), { needsNoVersion })

export const acquire = (name: string, ttlMs: number = hourMs): Step =>
  step(name, (space, key) => space.claim(key).acquire(ttlMs), { needsNoVersion })

export const release = (name: string, fence: number): Step =>
  step(name, (space, key) => space.claim(key).release(fence), { needsNoVersion })

export const append = (name: string, text: string): Step =>
  step(name, (space, key) => space.text(key).replace('', text), { needsNoVersion, isEdit })

/** Replaces `count` characters at a position, in one change. */
export const splice = (name: string, at: number, count: number, text: string): Step =>
  step(
    name,
    (space, key) =>
      space.transact((tx) => {
        tx.text(key).delete(at, count)
        tx.text(key).insert(at, text)
      }),
    { isEdit },
  )

export const setPath = (name: string, path: readonly string[], value: Value): Step =>
  step(name, (space, key) => space.doc(key).set(path, value), { isEdit })

export const unsetPath = (name: string, path: readonly string[]): Step =>
  step(name, (space, key) => space.doc(key).unset(path), { isEdit })

/** Writes a record that is based on the version of `source` that the agent read. */
export const derive = (name: string, source: string): Step =>
  step(
    name,
    (space, key, { prefix, versions }) =>
      space
        .as({ basedOn: { [prefix + source]: versions[prefix + source]! } })
        .record(key)
        .set({ text: 'done' }),
    { needsNoVersion },
  )

/** Makes a step conditional on the version of its entry that the agent read. */
export const ifUnchanged = ({ key: name, write }: Step): Step =>
  step(name, (space, key, context) => write(space.as({ basedOn: { [key]: context.versions[key]! } }), key, context), {
    needsNoVersion,
  })

/** Writes a record as `holder`, on the condition that it still holds `claim` under this fence. */
export const workUnder = (name: string, claim: string, holder: string, fence: number): Step =>
  step(
    name,
    (space, key, { prefix }) =>
      space.as({ agent: holder }).transact((tx) => {
        tx.claim(prefix + claim).check(fence)
        tx.record(key).set({ text: 'done' })
      }),
    { needsNoVersion },
  )
