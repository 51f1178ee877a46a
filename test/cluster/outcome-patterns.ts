/**
 * Ordinary code whose first write to a number is no addition. Each outage has an entry for each pattern, so every side
 * makes that first write. It must count once.
 */
import type { Value } from '../../src/index.ts'

type Fields = Readonly<Record<string, Value>>

export interface Pattern {
  readonly name: string
  readonly prefix: string
  /** The entry before the outage, if it exists. */
  readonly before?: Fields
  isFirst(old: Fields | undefined): boolean
  /** What the first use writes. Each later one adds `step` to `n`. */
  readonly first: Fields & { readonly n: number }
  readonly step: number
  /** Whether `first` includes a step. */
  readonly isFirstAUse?: true
  /** What an open conflict must give as its reason. Without it, the policy must make the number right. */
  readonly reason?: RegExp
}

export const declaredOpening = { prefix: 'wallet/', opening: 100 } as const

export const patterns: readonly Pattern[] = [
  {
    name: 'daily resets',
    prefix: 'quota/',
    before: { day: 'mon', n: 10 },
    isFirst: (old) => old?.['day'] === 'mon',
    first: { day: 'tue', n: 1 },
    step: 1,
    isFirstAUse: true,
    reason: /took it to 0 or 1/,
  },
  {
    name: 'resets to 0',
    prefix: 'meter/',
    before: { n: 1_000_000 },
    isFirst: (old) => old?.['n'] === 1_000_000,
    first: { n: 0 },
    step: 1,
    reason: /took it to 0/,
  },
  {
    name: 'charges behind a flag',
    prefix: 'order/',
    before: { n: 100 },
    isFirst: (old) => old?.['isPaid'] !== true,
    first: { isPaid: true, n: 70 },
    step: 1,
    reason: /together with isPaid/,
  },
  {
    name: 'creations without an opening',
    prefix: 'gift/',
    isFirst: (old) => old === undefined,
    first: { currency: 'EUR', n: 97 },
    step: -3,
    isFirstAUse: true,
    reason: /opening .* prefix: "gift\/"/,
  },
  {
    name: 'creations with an opening',
    prefix: declaredOpening.prefix,
    isFirst: (old) => old === undefined,
    first: { currency: 'EUR', n: declaredOpening.opening - 3 },
    step: -3,
    isFirstAUse: true,
  },
]

export function patternOf(key: string): Pattern | undefined {
  return patterns.find(({ prefix }) => key.startsWith(prefix))
}
