/** The smallest scope of the model of leaving. The others, and all its flaws, are in leaving.nightly.test.ts. */
import { expect, test } from 'vitest'
import { explore, startOf } from './leaving.ts'

const twoHosts = startOf([1, 0], 1, false)

test(
  '[FL22] in every order of steps, one of two hosts stays, despite a kill, a timeout or a reset link',
  { tags: 'nightly' },
  () => {
    expect(explore(twoHosts, 'none')).toEqual({ broken: undefined, maxGone: 1 })
  },
)

test('[FL22] the model finds that both hosts leave if an answer can overtake the announcement', () => {
  expect(explore(twoHosts, 'an answer overtakes the announcement').broken).toBeDefined()
})
