import { expect, test } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { isMetricsToken, joinTokenName, metricsToken, newJoinToken, parseJoinToken } from './join-token.ts'

const publicKeyOf = (text: string): string => parseJoinToken(text).publicKey

test('a new join token is random, and has a public key', () => {
  const [one, two] = [newJoinToken(), newJoinToken()]
  expect(one).toMatch(/^skj1_[\w-]{48}$/)
  expect(publicKeyOf(one)).toMatch(/^[\da-f]{64}$/)
  expect(parseJoinToken(` ${one}\n`)).toMatchObject({ text: one, publicKey: publicKeyOf(one) })
  expect(publicKeyOf(one)).not.toBe(publicKeyOf(two))
  expect(joinTokenName(publicKeyOf(one))).toMatch(/^[\da-f]{8}$/)
})

test('a metrics token is valid only for the join token from which it was derived', () => {
  const [one, two] = [newJoinToken(), newJoinToken()]
  const token = metricsToken(parseJoinToken(one))
  expect(token).toMatch(/^skm1_[\w-]{86}$/)
  expect(isMetricsToken(token, [publicKeyOf(two), publicKeyOf(one)])).toBe(true)
  expect(isMetricsToken(token, [publicKeyOf(two)])).toBe(false)
  for (const bad of ['', 'skm1_', token.slice(0, -4), token.replace('skm1_', 'skt1_'), one])
    expect(isMetricsToken(bad, [publicKeyOf(one)])).toBe(false)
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
