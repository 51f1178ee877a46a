/** The arbiter that a node keeps on its disk. */
import { expect, test } from 'vitest'
import type { Stored } from '../../tasks/fleet-arbiter.ts'
import { arbiterSuite } from '../../../test/support/node/arbiter/arbiter.suite.ts'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import { nodeHostedArbiter } from './home.ts'

const rows = new Map<string, Stored>()
arbiterSuite('a node', () => memoryArbiter(() => rows))

test('[AR6] nobody reads a value that the disk does not have yet', async () => {
  const { promise, resolve } = Promise.withResolvers<void>()
  const stored = new Map<string, Stored>()
  const arbiter = nodeHostedArbiter({
    get: (key) => stored.get(key),
    put: (key, value) => promise.then(() => void stored.set(key, value)),
  })
  const writing = arbiter.write('claim/1', 'ann')
  let isRead = false
  const reading = arbiter.read('claim/1').finally(() => (isRead = true))
  await Promise.resolve()
  expect(isRead).toBe(false)
  resolve()
  expect(await reading).toEqual({ value: 'ann', version: await writing })
})
