import { expect, test } from 'vitest'
import { limits } from '../base/limits.ts'
import { begin, set } from '../../test/support/conflicts/conflicts.test-kit.ts'

test('[M6] a conflict reports that similar conflicts on other subjects keep recurring', () => {
  const [history, left, right] = begin({ rule: { rule: 'effect', prefix: 'refund-', receipt: 'receipt' } })
  const pay = (key: string): void => {
    set(key, { receipt: 'a' })(left)
    set(key, { receipt: 'b' })(right)
  }
  // A burst of conflicts counts as one occurrence, however they are closed.
  for (let at = 0; at < 20; at++) pay(`refund-${at}`)
  for (let times = 1; times <= limits.similarConflicts + 1; times++) {
    history.heal()
    for (const { id, similar, isRepeated, advice } of left.open()) {
      expect({ similar, isRepeated }).toEqual({ similar: times - 1, isRepeated: times > limits.similarConflicts })
      expect(advice.includes('keeps recurring')).toBe(isRepeated)
      left.resolve(id, { kind: 'keep-both' })
    }
    history.heal()
    pay(`refund-${20 + times}`)
  }
  const opened = right.events.filter(({ change }) => change === 'opened')
  expect(opened.at(-1)).toMatchObject({ repeats: 0, similar: limits.similarConflicts })
  history.nowMs += 86_400_000
  pay('refund-tomorrow')
  history.heal()
  expect(left.open().find(({ keys }) => keys.includes('refund-tomorrow'))).toMatchObject({ similar: 0 })
})
