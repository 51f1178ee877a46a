/** Checks that a budget is not overspent, and counts everything once. */
import { isOk, mayBeDone, of, type Anomaly, type Of, type Operation } from './operations.ts'

export function budgets(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  const sum = (all: readonly Of<'grant' | 'spend'>[]): number => all.reduce((total, { work }) => total + work.amount, 0)
  for (const key of new Set(of(operations, 'grant', 'spend', 'read-budget').map(({ work }) => work.key))) {
    const own = operations.filter(({ work }) => work.key === key)
    const grants = of(own, 'grant').filter(mayBeDone)
    const spends = of(own, 'spend')
    // At every moment, acknowledged spending has happened, and grants that were not yet requested have not.
    for (const spend of spends.filter(isOk)) {
      const spent = sum(spends.filter((op) => isOk(op) && op.endMs <= spend.endMs))
      const granted = sum(grants.filter(({ ms }) => ms <= spend.endMs))
      if (spent <= granted) continue
      const message = `the spending of ${spent} in ${key} is acknowledged, and ${granted} were granted`
      found.push({ check: 'budget', message, evidence: [...grants.slice(-3), spend] })
      break
    }
    for (const read of of(own, 'read-budget').filter(isOk)) {
      const { granted = 0, spent = 0, overspent = 0 } = read.result
      if (spent > granted || overspent > 0) {
        const message = `node ${read.node} shows ${spent} spent of ${granted} in ${key}, ${overspent} overspent`
        found.push({ check: 'budget', message, evidence: [read] })
      }
      if (read.final !== true) continue
      for (const [name, value, all] of [
        ['granted', granted, grants],
        ['spent', spent, spends.filter(mayBeDone)],
      ] as const) {
        const min = sum(all.filter(isOk))
        const max = sum(all)
        if (value >= min && value <= max) continue
        const message = `node ${read.node} ends with ${value} ${name} in ${key}; expected ${min} to ${max}`
        found.push({ check: 'final budget', message, evidence: [read] })
      }
    }
  }
  return found
}
