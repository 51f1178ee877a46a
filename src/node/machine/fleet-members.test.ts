import { expect, test } from 'vitest'
import { idOf } from '../../../test/support/coordination/racing-fleet.test-kit.ts'
import { TestCluster } from '../../../test/support/machine/machine.test-kit.ts'
import type { Machine } from './machine.ts'

function startFleet(): TestCluster {
  const fleet = new TestCluster()
  for (let at = 0; at < 4; at++) fleet.add()
  fleet.add({ address: '', isDiskless: true, join: ['node-0'] })
  return fleet
}

/** Lets time pass, and returns every link that some node has called broken meanwhile. */
function brokenDuring(fleet: TestCluster, seconds: number): string[] {
  const broken = new Set<string>()
  for (let second = 0; second < seconds; second++) {
    fleet.advanceMs(1_000)
    for (const [from, machine] of fleet.machines.entries())
      for (const to of fleet.machines.keys()) if (machine.isLinkBroken(idOf(to))) broken.add(`${from} to ${to}`)
  }
  return [...broken].sort()
}

test('both ends call a link broken after half a minute, until it is repaired', () => {
  const fleet = startFleet()
  fleet.advanceMs(5_000)
  fleet.breakLink(1, 2)
  fleet.closeLink(1, 2)
  expect(brokenDuring(fleet, 29)).toEqual([])
  expect(brokenDuring(fleet, 10)).toEqual(['1 to 2', '2 to 1'])
  fleet.repairLinks()
  fleet.advanceMs(8_000)
  expect(brokenDuring(fleet, 1)).toEqual([])
})

test('no link is broken while hosts start, are cut off, and return', () => {
  const fleet = startFleet()
  expect(brokenDuring(fleet, 40)).toEqual([])
  for (const seconds of [3, 90]) {
    fleet.partition(1)
    expect(brokenDuring(fleet, seconds)).toEqual([])
    fleet.heal(1)
    expect(brokenDuring(fleet, 20)).toEqual([])
  }
})

test('a host that only a job reaches is dead or has a broken link, from its first death on', () => {
  const fleet = startFleet()
  const [cutOff, witness] = [idOf(0), fleet.machines[1] as Machine]
  fleet.advanceMs(5_000)
  for (const host of [1, 2, 3]) fleet.breakLink(0, host)
  const reports = Array.from({ length: 240 }, () => {
    fleet.advanceMs(1_000)
    if (witness.membership.member(cutOff)?.state === 'dead') return 'dead'
    return witness.isLinkBroken(cutOff) ? 'broken' : 'healthy'
  })
  expect(new Set(reports.slice(reports.indexOf('dead')))).toEqual(new Set(['dead', 'broken']))
})
