// Simulate a fleet with crashes, partitions and wrong clocks, and run your own program and checker in it.
import { defineSpace } from 'skein'
import { program, runScenario, spaceOf, generateScenario, type Checker, type CheckerContext } from 'skein/testing'

// What agents write. Two that do not see each other may refund the same order, which a rule forbids.
const refunds = program({
  space: defineSpace({ rules: [{ rule: 'effect', receipt: 'receipt' }] }),
  write: (space, { below }) => {
    const refund = space.record(`refund-${below(5)}`)
    if (!refund.get().exists) refund.set({ receipt: `re_${below(1_000_000)}` })
  },
})

// The checker runs on each node at the end, once all replicas have converged.
let seen = 0
const haveReceipts = (context: CheckerContext): Checker => ({
  quiescent: () => {
    for (const host of context.holders('space-0')) {
      const { value } = spaceOf(host, 'space-0')?.record('refund-1').get() ?? {}
      if (value !== undefined) seen++
      if (value !== undefined && value['receipt'] === undefined)
        context.violate('own: receipts', `none at ${host.index}`)
    }
  },
})

const scenario = generateScenario(5)
const first = runScenario(scenario, { program: refunds, checkers: [haveReceipts] })
console.log('violations:', first.violations)
console.log('the checker saw refunds:', seen > 0)
console.log('refunded twice:', first.counts.has('conflict: opened'))

// The same seed always produces the same run, so failures are reproducible.
console.log('the same again:', runScenario(scenario, { program: refunds }).trace === first.trace)

// prints:
// violations: []
// the checker saw refunds: true
// refunded twice: true
// the same again: true
