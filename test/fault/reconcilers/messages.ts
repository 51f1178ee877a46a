/** The messages between the test runner and its child processes. */
import type { Fields, ObservedResource } from '../../../packages/worker/index.ts'

/**
 * `mute` executes without responding, `broken` responds with 500 without executing, and `empty` and `partial` list too
 * little.
 */
export const faults = ['mute', 'broken', 'empty', 'partial'] as const
export type Fault = (typeof faults)[number]

export interface Entry {
  readonly op: 'create' | 'update' | 'remove' | 'by hand'
  readonly id: string
  readonly key?: string
}

/** The commands that the test runner sends to the provider. */
export type ProviderCommand =
  | { readonly kind: 'fault'; readonly fault: Fault | undefined }
  /** Changes a resource out of band, or creates an untagged one. */
  | { readonly kind: 'hand'; readonly resource: ObservedResource }

export interface Settings {
  readonly dir: string
  readonly agent: string
  readonly provider: string
  readonly port: number
  readonly join: number
}

export type ReconcilerCommand =
  | { readonly kind: 'want'; readonly id: string; readonly fields: Fields | undefined }
  | { readonly kind: 'answer'; readonly id: string; readonly answer: string }
  | { readonly kind: 'escalations' }

/** The intervals with which the PostgreSQL story sees several sweeps in each of its phases. */
export const quickTiming = { everyMs: 1_500, graceMs: 1_000 } as const
