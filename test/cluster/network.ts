/** The interface of a network between test nodes. */
import type { Figures, Rule } from './proxy.ts'

export interface Network {
  readonly figures: Figures
  /** Where a node listens, where peers dial it, and the prefix of its command. */
  place(node: number): { readonly listen: string; readonly advertise: string; readonly prefix: readonly string[] }
  /** Reports whether that node is running. */
  up(node: number, isUp: boolean): void
  rule(from: number, to: number): Rule
  set(from: number, to: number, rule: Rule): void
  heal(): void
  close(): Promise<void>
}
