import { expect, test } from 'vitest'
import type { Value } from '../base/value.ts'
import { rejectSecrets } from './secrets.ts'

test('[TA2] an input that is a secret of a known kind is refused, without repeating it; a text about one is not', () => {
  const a = (length: number): string => 'a'.repeat(length)
  // Put together here, so that no scanner takes them for real ones.
  const secrets = [
    `-----BEGIN RSA ${'PRIVATE'} KEY-----\n${a(64)}`,
    `AKIA${'Q'.repeat(16)}`,
    `sk_live_${a(24)}`,
    `ghp_${a(36)}`,
    `xoxb-${a(20)}`,
    `AIza${a(35)}`,
    `sk-ant-${a(40)}`,
    `skt1_${a(48)}`,
  ]
  for (const secret of secrets) {
    const refused = catching(() => rejectSecrets({ payment: { key: secret } }))
    expect(refused).toMatch(/^input\.payment\.key looks like an? /)
    expect(refused).not.toContain(secret.slice(-16))
    expect(catching(() => rejectSecrets({ diff: `+ key = ${secret}` }))).toBe('')
  }
  const harmless = [
    'sk_test_1',
    'pi_3MtwBwLkdIwHu7ix28a3tqPa',
    'sk-SK',
    '0f8fad5b-d9cb-469f-a165-70867728950e',
    '',
    5,
    null,
  ]
  expect(catching(() => rejectSecrets(harmless))).toBe('')
  const endless: Value[] = []
  endless.push(endless)
  expect(catching(() => rejectSecrets(endless))).toBe('')
})

function catching(work: () => void): string {
  try {
    work()
    return ''
  } catch (error) {
    return (error as Error).message
  }
}
