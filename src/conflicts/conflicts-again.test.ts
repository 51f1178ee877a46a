import { expect, test } from 'vitest'
import { limits } from '../base/limits.ts'
import { begin, set } from '../../test/support/conflicts/conflicts.test-kit.ts'

test('[M6] a conflict says that similar ones on other subjects keep coming back', () => {
  const [history, left, right] = begin({ rule: { rule: 'effect', prefix: 'refund-', receipt: 'receipt' } })
  const pay = (key: string): void => {
    set(key, { receipt: 'a' })(left)
    set(key, { receipt: 'b' })(right)
  }
  // Many at once are one time, however they are settled.
  for (let at = 0; at < 20; at++) pay(`refund-${at}`)
  for (let times = 1; times <= limits.alikeConflicts + 1; times++) {
    history.heal()
    for (const { id, alike, isRepeated, advice } of left.open()) {
      expect({ alike, isRepeated }).toEqual({ alike: times - 1, isRepeated: times > limits.alikeConflicts })
      expect(advice.includes('again and again')).toBe(isRepeated)
      left.settle(id, { kind: 'keep-both' })
    }
    history.heal()
    pay(`refund-${20 + times}`)
  }
  const opened = right.events.filter(({ change }) => change === 'opened')
  expect(opened.at(-1)).toMatchObject({ repeats: 0, alike: limits.alikeConflicts })
  history.nowMs += 86_400_000
  pay('refund-tomorrow')
  history.heal()
  expect(left.open().find(({ keys }) => keys.includes('refund-tomorrow'))).toMatchObject({ alike: 0 })
})
