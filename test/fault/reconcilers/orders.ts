/** What the tester and its processes tell each other. */
import type { Fields, Found } from '../../../packages/world/index.ts'

/** `mute` acts and answers nothing, `broken` answers 500 and does not act, `empty` and `partial` show too little. */
export const faults = ['mute', 'broken', 'empty', 'partial'] as const
export type Fault = (typeof faults)[number]

export interface Entry {
  readonly op: 'create' | 'update' | 'remove' | 'by hand'
  readonly id: string
  readonly key?: string
}

/** What the tester sends. */
export type ProviderOrder =
  | { readonly kind: 'fault'; readonly fault: Fault | undefined }
  /** A person changes a thing, or makes one without a tag. */
  | { readonly kind: 'hand'; readonly thing: Found }

export interface Settings {
  readonly dir: string
  readonly agent: string
  readonly provider: string
  readonly port: number
  readonly join: number
}

export type ReconcilerOrder =
  | { readonly kind: 'want'; readonly id: string; readonly fields: Fields | undefined }
  | { readonly kind: 'answer'; readonly id: string; readonly answer: string }
  | { readonly kind: 'questions' }
