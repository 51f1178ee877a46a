/** A claim that nobody holds does not block its key. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { openNode } from '../../open/open.ts'

test('a record replaces a released claim, and a later claim continues from its fence', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  const [claim, record] = [space.claim('k'), space.record('k')]
  for (const expected of [1, 2, 3]) {
    const { fence } = await claim.acquire(60_000)
    expect(fence).toBe(expected)
    expect(() => record.set({ n: 1 })).toThrow(expect.objectContaining({ code: 'type_mismatch' }))
    await claim.release(fence)
    expect(record.get()).toMatchObject({ exists: false, version: '' })
    await space.as({ basedOn: '' }).record('k').set({ n: 1 })
    expect(space.read('k')).toMatchObject({ type: 'record', value: { n: 1 } })
    expect(space.read('k')).not.toHaveProperty('conflicts')
    await (expected === 1 ? space.delete('k') : space.purge('k'))
  }
  await claim.acquire(60_000)
  await space.delete('k')
  await claim.forget()
  expect((await claim.acquire(60_000)).fence).toBe(1)
})

test('a transaction replaces an expired claim on every node, and its holder cannot renew it', async () => {
  await using a = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
  await using b = await openNode({ memory: true, join: a.status().addresses })
  const space = a.space('s')
  const { fence } = await space.claim('k').acquire(1)
  await sleep(5)
  await space.transact((tx) => {
    if (!tx.record('k').get().exists) tx.record('k').set({ n: 1 })
  })
  await expect(async () => space.claim('k').renew(fence, 1_000)).rejects.toMatchObject({ code: 'type_mismatch' })
  await expect.poll(() => b.space('s').read('k')?.type).toBe('record')
  expect(b.space('s').read('k')).not.toHaveProperty('conflicts')
  await b.space('s').delete('k')
  expect((await b.space('s').claim('k').acquire(1_000)).fence).toBe(fence + 1)
})
