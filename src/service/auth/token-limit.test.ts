import { expect, onTestFinished, test } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { limits } from '../../base/limits.ts'
import { TokenStore } from './tokens.ts'

test('a token beyond the limit is refused, and expired ones make room', async () => {
  const { agentTokens } = limits
  Object.assign(limits, { agentTokens: 2 })
  onTestFinished(() => void Object.assign(limits, { agentTokens }))
  await using folder = await temporaryDir()
  let nowMs = 1_000
  const tokens = new TokenStore(folder.path('tokens'), () => nowMs)
  tokens.create({ agent: 'lasting' })
  tokens.create({ agent: 'brief', expiresMs: 2_000 })
  expect(() => tokens.create({ agent: 'next' })).toThrow('the limit of 2 tokens')
  nowMs = 2_000
  tokens.create({ agent: 'next' })
  expect(tokens.list().map(({ agent }) => agent)).toEqual(['lasting', 'next'])
})
