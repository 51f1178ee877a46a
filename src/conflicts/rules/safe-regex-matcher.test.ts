import { expect, test } from 'vitest'
import { prng, type Prng } from '../../base/prng.ts'
import { matchesPattern, parsePattern } from './safe-regex-matcher.ts'
import { sized } from '../../../test/support/random-runs.ts'

function randomPattern(random: Prng): string {
  const atoms = ['a', 'b', '.', '[ab]', '[^a]', '[a-c]', '\\d', '\\w', '\\W', '\\.', '\\s', '1', ' ', '[\\d-]', '-']
  const times = ['', '', '', '*', '+', '?', '{2}', '{1,}', '{0,2}']
  const branch = (): string => {
    let text = random.chance(0.4) ? '^' : ''
    for (let left = random.below(5); left > 0; left--) text += random.pick(atoms) + random.pick(times)
    return text + (random.chance(0.4) ? '$' : '')
  }
  return Array.from({ length: 1 + random.below(2) }, branch).join('|')
}

test('[M13] a pattern matches exactly what the same regular expression matches', () => {
  const random = prng(1)
  let matchCount = 0
  for (let round = 0; round < sized(3_000, 20_000); round++) {
    const source = randomPattern(random)
    const text = Array.from({ length: random.below(6) }, () =>
      random.pick(['a', 'b', 'c', '1', ' ', '.', '-', '\n']),
    ).join('')
    const pattern = parsePattern(source)
    if (pattern === undefined) throw new Error(`${source} is not a valid pattern`)
    const isMatch = new RegExp(source).test(text)
    expect(matchesPattern(pattern, text), `${source} over ${JSON.stringify(text)}`).toBe(isMatch)
    if (isMatch) matchCount++
  }
  expect(matchCount).toBeGreaterThan(sized(300, 2_000))
  expect(matchCount).toBeLessThan(18_000)
})

test('[M13] a pattern that could take exponential time is rejected or matched in linear time', () => {
  for (const text of ['(a+)+$', '(a|b)', '\\1', '\\bx', 'a{2,1}', 'a**', '[b-a]', '[', 'a{300}', '(?=a)', '\\']) {
    expect(parsePattern(text), text).toBeUndefined()
  }
  const evil = parsePattern(`^${'a*'.repeat(100)}b$`)
  expect(evil && matchesPattern(evil, 'a'.repeat(4000))).toBe(false)
})
