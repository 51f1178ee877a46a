/**
 * The invariants that the crash tests check. Every finding names the rule that it violates. `checker.test.ts` and
 * `--inject` inject faults to prove that the checks work.
 */
export const rules = {
  acknowledged: 'Every acknowledged write survives, or the write that superseded it does.',
  prefix: 'The surviving writes are a prefix of all writes: no holes.',
  whole: 'A transaction is atomic.',
  value: 'Every read shows the result of the surviving writes.',
  listed: 'A listing contains exactly the existing entries.',
  phantom: 'There is no data that was never written.',
  rows: 'Every row can be read, belongs to something, and is in canonical form.',
  tree: 'Leaves, root and counts are the sums over the cells.',
  covered: 'No live sibling has a dot beyond the version vector.',
  log: 'The log has no gap between its floor and its head, and its counts and key prints are correct.',
  chain: 'The chain hash of each origin advances over the bodies of its deltas.',
  replay: 'A replay of the whole log gives the same cells and the same replaced values.',
  dot: 'A dot always has the same bytes.',
  retry: 'A write that a client sends again after a crash is applied once.',
  purge: 'A purged value is in no file.',
  counter: 'A counter is between the sum of the acknowledged additions and that of all additions.',
  budget: 'A budget is never overspent.',
  fence: 'A fence never decreases.',
  incarnation: 'Every start uses a new origin.',
  rejected: 'After a crash or a power cut the directory opens.',
  died: 'The process exits only if it is stopped or killed.',
  silent: 'Corruption is never silent: a read returns the right value or an error.',
  scrub: 'A scrub detects corruption in the files.',
  sector: 'A corrupt table is reported by name, aborts no process once it is known, and a quarantine removes it.',
  heal: "After rows of one node were damaged, all replicas come to equal the writers' ledgers.",
  spread: 'Damage halts no node, and no other node reports any.',
  effect: 'An effect happens once, or its task is escalated.',
  exclusive:
    'An exclusive refund is made once, unless a process stalls for longer than its session, in which case Skein reports it. The budget is charged for all refunds that exist.',
  full: 'A full disk rejects writes with store_full, serves reads, accepts deletions within its reserve, and recovers automatically.',
} as const

export type Rule = keyof typeof rules

export interface Finding {
  readonly rule: Rule
  readonly message: string
}

/**
 * Only the first findings of each rule are printed, and the rest are counted. Otherwise one corrupt Merkle tree would
 * hide all other findings.
 */
const maxPerRule = 3

export class Findings {
  readonly #byRule = new Map<Rule, { readonly printed: Finding[]; more: number }>()

  add(rule: Rule, message: string): void {
    let group = this.#byRule.get(rule)
    if (group === undefined) this.#byRule.set(rule, (group = { printed: [], more: 0 }))
    if (group.printed.length < maxPerRule) group.printed.push({ rule, message })
    else group.more++
  }

  addAll(findings: readonly Finding[]): void {
    for (const { rule, message } of findings) this.add(rule, message)
  }

  get list(): readonly Finding[] {
    return [...this.#byRule.values()].flatMap(({ printed, more }) => {
      const [first] = printed as [Finding]
      return more === 0 ? printed : [...printed, { rule: first.rule, message: `and ${more} more of this rule` }]
    })
  }
}
