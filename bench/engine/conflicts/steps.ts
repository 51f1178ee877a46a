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
}

type Fields = { readonly [field: string]: Value }

const hourMs = 3_600_000

const step = (key: string, write: Step['write']): Step => ({ key, write })

export const set = (name: string, fields: Fields): Step => step(name, (space, key) => space.record(key).set(fields))

export const unset = (name: string, field: string): Step => step(name, (space, key) => space.record(key).unset(field))

export const assign = (name: string, value: Value): Step => step(name, (space, key) => space.register(key).set(value))

export const remove = (name: string): Step => step(name, (space, key) => space.delete(key))

export const incr = (name: string, by: number): Step => step(name, (space, key) => space.counter(key).incr(by))

export const addTo = (name: string, value: Value): Step => step(name, (space, key) => space.set(key).add(value))

export const acquire = (name: string, ttlMs: number = hourMs): Step =>
  step(name, (space, key) => space.claim(key).acquire(ttlMs))

export const release = (name: string, fence: number): Step =>
  step(name, (space, key) => space.claim(key).release(fence))

export const append = (name: string, text: string): Step =>
  step(name, (space, key) => space.text(key).replace('', text))

/** Replaces `count` characters at a position, in one change. */
export const splice = (name: string, at: number, count: number, text: string): Step =>
  step(name, (space, key) =>
    space.transact((tx) => {
      tx.text(key).delete(at, count)
      tx.text(key).insert(at, text)
    }),
  )

export const setPath = (name: string, path: readonly string[], value: Value): Step =>
  step(name, (space, key) => space.doc(key).set(path, value))

export const unsetPath = (name: string, path: readonly string[]): Step =>
  step(name, (space, key) => space.doc(key).unset(path))

/** Writes a record whose field `inputs` names the version of `source` that the agent read, for the rule `stale`. */
export const derive = (name: string, source: string): Step =>
  step(name, (space, key, { prefix, versions }) =>
    space.record(key).set({ inputs: { [prefix + source]: versions[prefix + source]! } }),
  )

/** Writes a record whose field `fences` names the fence of `claim` under which the work was done. */
export const workUnder = (name: string, claim: string, fence: number): Step =>
  step(name, (space, key, { prefix }) => space.record(key).set({ fences: { [prefix + claim]: fence }, text: 'done' }))
