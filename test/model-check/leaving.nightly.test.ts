import { expect, test } from 'vitest'
import { explore, flaws, startOf } from './leaving.ts'

test.each([
  ['two hosts, with a job and a fault', startOf([1, 0], 1, true)],
  ['three hosts that each rely on the next', startOf([1, 2, 0], 0, false)],
  ['three hosts, of which two rely on the same', startOf([1, 0, 0], 0, false)],
])(
  '[FL22] in every order of steps, one host stays and no stored write is lost: %s',
  { timeout: 900_000 },
  (_, start) => {
    expect(explore(start, 'none')).toEqual({ broken: undefined, maxGone: start.hosts.length - 1 })
  },
)

test.each(flaws)('[FL22] the model finds the flaw: %s', (flaw) => {
  const start = flaw === 'a sealed host accepts writes' ? startOf([1, 0], 0, true) : startOf([1, 0], 1, false)
  expect(explore(start, flaw).broken).toBeDefined()
})
