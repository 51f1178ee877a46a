/**
 * The rules that the store must keep in the crash tests. Every finding names the rule that it breaks.
 * ../crash-checker.test.ts and `--plant` plant faults, to prove that the checks work.
 */
export const rules = {
  acknowledged: 'Every acknowledged write is there, or the write that superseded it.',
  prefix: 'The surviving writes are a prefix of all writes: no holes.',
  whole: 'A transaction is there whole or not at all.',
  value: 'Every read shows the result of the surviving writes.',
  listed: 'A listing names exactly the existing entries.',
  phantom: 'There is no data that was never written.',
  rows: 'Every row can be read, belongs to something, and is in canonical form.',
  tree: 'Leaves, root and counts are the sums over the cells.',
  covered: 'No live sibling has a dot beyond the vector.',
  log: 'The log has no gap between its floor and its head, and its counts are correct.',
  chain: 'The chain hash of each origin advances over the bodies of its deltas.',
  replay: 'A replay of the whole log gives the same cells.',
  dot: 'A dot always has the same bytes.',
  counter: 'A counter is between the sum of the acknowledged additions and that of all additions.',
  budget: 'A budget is never overspent.',
  fence: 'A fence never decreases.',
  incarnation: 'Every start takes a new incarnation.',
  refused: 'After a crash or a power cut the directory opens.',
  died: 'The process ends only if it is stopped or killed.',
  silent: 'Damage is never silent: the right value, or an error that says so.',
  scrub: 'A scrub finds damage in the files.',
  effect: 'An effect happens once, or its task asks.',
  exclusive:
    'An exclusive refund is made once, unless a program stands still for longer than its session, and Skein then says so. The budget has paid for those that exist.',
  bucket: 'Writes that were reported to be in the bucket are there, counts are exact, and all copies are equal.',
  full: 'A full disk refuses writes with store_full, serves reads, and recovers by itself.',
} as const

export type Rule = keyof typeof rules

export interface Finding {
  readonly rule: Rule
  readonly what: string
}

/**
 * Only the first findings of a kind are printed, and the rest are counted. Otherwise one broken tree would hide all
 * others.
 */
const mostOfOne = 3

export class Findings {
  readonly #byRule = new Map<Rule, { readonly told: Finding[]; more: number }>()

  add(rule: Rule, what: string): void {
    let known = this.#byRule.get(rule)
    if (known === undefined) this.#byRule.set(rule, (known = { told: [], more: 0 }))
    if (known.told.length < mostOfOne) known.told.push({ rule, what })
    else known.more++
  }

  addAll(findings: readonly Finding[]): void {
    for (const { rule, what } of findings) this.add(rule, what)
  }

  get list(): readonly Finding[] {
    return [...this.#byRule.values()].flatMap(({ told, more }) => {
      const [first] = told as [Finding]
      return more === 0 ? told : [...told, { rule: first.rule, what: `and ${more} more of this rule` }]
    })
  }
}
