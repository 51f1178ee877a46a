import { expect, test } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { joinTokenName, newJoinToken, parseJoinToken } from './join-token.ts'

test('a new join token is random, and parses to 32 bytes', () => {
  const [one, two] = [newJoinToken(), newJoinToken()]
  expect(one).toMatch(/^skj1_[\w-]{48}$/)
  expect(parseJoinToken(one).length).toBe(32)
  expect(parseJoinToken(` ${one}\n`)).toEqual(parseJoinToken(one))
  expect(parseJoinToken(one)).not.toEqual(parseJoinToken(two))
  expect(joinTokenName(parseJoinToken(one))).toMatch(/^[\da-f]{8}$/)
})

test('a corrupt join token is rejected, and the error does not contain it', () => {
  const key = newJoinToken()
  const changed = Array.from({ length: key.length }, (_, at) => {
    const other = key[at] === 'A' ? 'B' : 'A'
    return key.slice(0, at) + other + key.slice(at + 1)
  })
  for (const bad of [
    '',
    'skj1_',
    key.slice(0, -1),
    `${key}A`,
    key.slice(5),
    key.toLowerCase(),
    `ski1_${key.slice(5)}`,
    ...changed,
  ]) {
    let error: unknown
    try {
      parseJoinToken(bad)
    } catch (thrown) {
      error = thrown
    }
    expect(error).toBeInstanceOf(SkeinError)
    expect((error as SkeinError).code).toBe('invalid_argument')
    expect((error as SkeinError).message).not.toContain(key.slice(10, 20))
  }
})
