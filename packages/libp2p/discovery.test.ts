import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { Discovery, type ProbeResult } from './discovery.ts'

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

function discoveryWith(answer: (address: string) => ProbeResult | Promise<ProbeResult>) {
  const probed: string[] = []
  const found: string[] = []
  const alive = new Set<string>()
  const discovery = new Discovery(
    { found: (node, address) => found.push(`${node} at ${address}`), isAlive: (node) => alive.has(node) },
    async (address) => {
      probed.push(address)
      return answer(address)
    },
  )
  return { discovery, probed, found, alive }
}

test('[FL42] a peer that is reported once is retried until it is a live member', async () => {
  let isUp = false
  const { discovery, probed, found, alive } = discoveryWith((address) =>
    isUp && address === 'lan' ? { kind: 'member', node: 'n' } : { kind: 'failed' },
  )
  discovery.add('peer', ['loopback', 'lan'])
  await vi.advanceTimersByTimeAsync(600_000)
  expect(found).toEqual([])
  isUp = true
  await vi.advanceTimersByTimeAsync(120_000)
  expect(found.slice(0, 2)).toEqual(['n at lan', 'n at lan'])
  alive.add('n')
  probed.length = 0
  discovery.add('peer', ['loopback', 'lan'])
  await vi.advanceTimersByTimeAsync(600_000)
  expect(probed).toEqual([])
})

test('[FL42] a peer that does not run Skein is tried once', async () => {
  const { discovery, probed } = discoveryWith(() => ({ kind: 'foreign' }))
  discovery.add('peer', ['a', 'b'])
  await vi.advanceTimersByTimeAsync(600_000)
  expect(probed).toEqual(['a'])
})

test('[FL42] a flood of announcements causes a bounded number of dials and timers', async () => {
  const answer = Promise.withResolvers<ProbeResult>()
  const { discovery, probed } = discoveryWith(() => answer.promise)
  for (let i = 0; i < 10_000; i++) discovery.add(`peer-${i}`, [`address-${i}`])
  expect(probed).toHaveLength(4)
  answer.resolve({ kind: 'failed' })
  await vi.advanceTimersByTimeAsync(0)
  expect(vi.getTimerCount()).toBe(256)
  discovery.close()
  expect(vi.getTimerCount()).toBe(0)
})
