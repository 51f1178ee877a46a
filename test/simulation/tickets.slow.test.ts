// @module-tag nightly
import { afterEach, expect, test, vi } from 'vitest'
import { IssuedTickets } from '../../src/node/fleet/membership/origin-resumption.ts'
import { runSeed } from './campaign.test-kit.ts'
import { coversRareEvents, seeds, sized } from '../support/random-runs.ts'

afterEach(() => vi.restoreAllMocks())

test('[R22] nodes continue while directories are copied and restored, and no sequence is written by two runs', () => {
  let continued = 0
  for (const seed of seeds(5, 15)) {
    const { violation, counts } = runSeed(seed, 0, 'tickets')
    expect([seed, violation]).toEqual([seed, undefined])
    continued += counts['ticket: yes'] ?? 0
  }
  if (coversRareEvents) expect(continued).toBeGreaterThan(sized(3, 10))
})

test('[R22] one dot: a peer that accepts a ticket twice is found', () => {
  const tickets = new Map<string, string>()
  vi.spyOn(IssuedTickets.prototype, 'respond').mockImplementation((from, shown) => {
    if (shown !== '') return tickets.get(from) === shown ? 'yes' : ''
    tickets.set(from, `ticket-${tickets.size}`)
    return tickets.get(from) ?? ''
  })
  const rules: unknown[] = []
  for (let seed = 25; seed <= 85 && !rules.includes('one dot'); seed++) {
    tickets.clear()
    rules.push(runSeed(seed, 0, 'tickets', false).violation?.rule)
  }
  expect(rules).toContain('one dot')
}, 240_000)
