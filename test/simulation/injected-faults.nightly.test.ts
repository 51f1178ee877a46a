/**
 * Every checker must find the faults that it exists for. Each test injects one bug in correct code and names the
 * rule that must be reported.
 */
import { ReplicaSets } from '../../src/node/machine/replica-sets.ts'
import { afterEach, expect, test, vi } from 'vitest'
import { SkeinError } from '../../src/base/errors.ts'
import { ChangeSet } from '../../src/crdt/change-set.ts'
import { budget } from '../../src/crdt/types/budget/budget.ts'
import { claim } from '../../src/crdt/types/claim.ts'
import { ConflictRows, type ConflictRow } from '../../src/conflicts/detect/conflict-rows.ts'
import { ConflictRecord } from '../../src/conflicts/record/conflict-record.ts'
import { ConflictJobs } from '../../src/conflicts/resolve/conflict-jobs.ts'
import { Decisions } from '../../src/conflicts/resolve/decisions.ts'
import { EvidenceRecorder } from '../../src/conflicts/resolve/evidence-recorder.ts'
import { canPick } from '../../src/conflicts/resolve/pick.ts'
import { SpaceConflicts } from '../../src/conflicts/space-conflicts.ts'
import { Machine } from '../../src/node/machine/machine.ts'
import type { Input, MachineConfig, Output } from '../../src/node/machine/input-output.ts'
import { History } from '../../src/replica/log/space-causal-state.ts'
import { OriginLog } from '../../src/replica/log/origin-delta-log.ts'
import { Replica, WriteAges } from '../../src/replica/replica.ts'
import { Space } from '../../src/replica/space.ts'
import { decodePacket, encodePacket } from '../../src/wire/codec.ts'
import type { Frame } from '../../src/wire/frame-types.ts'
import { allCheckers } from './checkers/all-checkers.ts'
import { runSeed, settingsFor } from './campaign.test-kit.ts'
import { SpaceChronicle } from './chronicle.ts'
import { hotScenario, hotSettings } from './disputes.ts'
import { SimDisk } from '../../packages/testing/sim/disk.ts'
import type { DrivenMachine } from '../../packages/testing/sim/node-driver.ts'
import { generateScenario, type SimOptions } from '../../packages/testing/sim/random-options.ts'
import type { Rule } from './rules.ts'
import type { Action, Scenario } from '../../packages/testing/sim/scenario.ts'
import { Simulation, type RunSettings } from '../../packages/testing/sim/simulation.ts'

afterEach(() => vi.restoreAllMocks())

/** The scenario of a seed, with some options changed. */
function scenario(
  seed: number,
  change: Partial<SimOptions> = {},
  keep: (action: Action) => boolean = () => true,
): Scenario {
  const { options, actions } = generateScenario(seed)
  return { options: { ...options, ...change }, actions: actions.filter(keep) }
}

const writesOnly = (action: Action): boolean => action.kind === 'write'

/** The rules that were broken in the first seeds with a fault. Stops at the first seed that breaks the wanted rule. */
function broken(
  wanted: Rule,
  seeds: number,
  make: (seed: number) => Scenario,
  settings: RunSettings = {},
): Set<string> {
  const rules = new Set<string>()
  for (let seed = 1; seed <= seeds && !rules.has(wanted); seed++) {
    const simulation = new Simulation(make(seed), { checkers: allCheckers, ...settings })
    for (const { rule } of simulation.run().violations) rules.add(rule)
  }
  return rules
}

/** A machine whose inputs and outputs can be manipulated. */
function between(
  config: MachineConfig,
  handle: (machine: Machine, input: Input, nowMs: number) => readonly Output[],
  written: (outputs: readonly Output[]) => readonly Output[] = (outputs) => outputs,
): DrivenMachine {
  const machine = new Machine(config)
  return {
    replica: machine.replica,
    get wakeAt() {
      return machine.wakeAt
    },
    get awaitsDisk() {
      return machine.awaitsDisk
    },
    attach: (create) => machine.attach(create),
    handle: (input, nowMs) =>
      input.kind === 'written' ? written(machine.handle(input, nowMs)) : handle(machine, input, nowMs),
  }
}

/** A machine that emits only the outputs that `reports` selects. */
function reporting(config: MachineConfig, reports: (output: Output) => boolean): DrivenMachine {
  const selected = (outputs: readonly Output[]): readonly Output[] => outputs.filter(reports)
  return between(config, (machine, input, nowMs) => selected(machine.handle(input, nowMs)), selected)
}

test('without an injected bug there are no violations', () => {
  expect(broken('alive', 6, scenario)).toEqual(new Set())
})

test('alive: a machine that throws', () => {
  let left = 200
  const makeMachine = (config: MachineConfig): DrivenMachine =>
    between(config, (machine, input, nowMs) => {
      if (left-- === 0) throw new TypeError('planted')
      return machine.handle(input, nowMs)
    })
  expect(broken('alive', 1, scenario, { makeMachine })).toContain('alive')
})

test('alive: a machine that requests the same timer forever', () => {
  const makeMachine = (config: MachineConfig): DrivenMachine => {
    const driven = between(config, (machine, input, nowMs) => machine.handle(input, nowMs))
    return { ...driven, wakeAt: 0 }
  }
  expect(broken('alive', 1, scenario, { makeMachine })).toContain('alive')
})

test('a node that never sends requested cells does not prevent the others from converging', () => {
  const isKept = ({ kind }: Frame): boolean =>
    kind === 'snapshot-begin' || kind === 'snapshot-chunk' || kind === 'snapshot-ack'
  let kept = 0
  const makeMachine = (config: MachineConfig): DrivenMachine =>
    between(config, (machine, input, nowMs) => {
      const outputs = machine.handle(input, nowMs)
      if (!config.address.endsWith('-0')) return outputs
      return outputs.map((output) => {
        if (output.kind !== 'send') return output
        const { frames } = decodePacket(output.bytes)
        if (!frames.some(isKept)) return output
        kept++
        return { ...output, bytes: encodePacket(frames.filter((frame) => !isKept(frame))) }
      })
    })
  const make = (seed: number): Scenario => {
    const { options, actions } = scenario(seed)
    const retention = { retentionMs: 86_400_000, retentionBytes: 64 << 20 }
    return { options: { ...options, retention, syncLimits: { bootstrapSiblings: 0 }, lost: [] }, actions }
  }
  expect(broken('alive', 25, make, { makeMachine })).toEqual(new Set())
  expect(kept).toBeGreaterThan(10)
})

test('contract: a machine that continues a scan which was never started', () => {
  const makeMachine = (config: MachineConfig): DrivenMachine =>
    between(config, (machine, input, nowMs) => {
      const outputs = machine.handle(input, nowMs)
      return input.kind === 'stored' ? [...outputs, { kind: 'more', scan: 99 }] : outputs
    })
  expect(broken('contract', 1, scenario, { makeMachine })).toContain('contract')
})

test('bounds: a machine that does not wait for a slow link', () => {
  const bytes = new Uint8Array(900_000)
  const makeMachine = (config: MachineConfig): DrivenMachine =>
    between(config, (machine, input, nowMs) => {
      const outputs = machine.handle(input, nowMs)
      const more: Output[] = []
      if (input.kind === 'opened' && config.address.endsWith('-1'))
        for (let i = 0; i < 5; i++) more.push({ kind: 'send', link: input.link, bytes })
      return [...outputs, ...more]
    })
  const slow = { kind: 'slow-link', at: 0, chance: 0, forMs: 60_000, from: 1, bytesPerSecond: 5_000 } as const
  const make = (seed: number): Scenario => {
    const { options, actions } = scenario(seed, {}, writesOnly)
    return { options, actions: [...Array.from({ length: options.nodes }, (_, to) => ({ ...slow, to })), ...actions] }
  }
  expect(broken('bounds', 1, make, { makeMachine })).toContain('bounds')
})

test('acknowledged: a sync that does not sync', () => {
  vi.spyOn(SimDisk.prototype, 'sync').mockImplementation(() => {})
  const make = (seed: number): Scenario => scenario(seed, { durability: Array.from({ length: 9 }, () => 'disk') })
  expect(broken('acknowledged', 30, make)).toContain('acknowledged')
})

test('recovery: a replay that applies nothing', () => {
  vi.spyOn(Replica.prototype, 'replay').mockReturnValue()
  expect(broken('recovery', 30, scenario)).toContain('recovery')
})

test('equal vectors: a root that depends on the node', () => {
  const makeMachine = (config: MachineConfig): DrivenMachine =>
    reporting(config, (change) => {
      if (change.kind !== 'applied') return true
      const { root } = change.space.tree
      root[0] = (root[0] as number) + (change.own ? 1 : 2)
      return true
    })
  expect(broken('equal vectors', 1, scenario, { makeMachine })).toContain('equal vectors')
})

test('rebuild: a root that is equal on all nodes but not the sum of the cells', () => {
  const { apply } = Object.getOwnPropertyDescriptors(Space.prototype)
  vi.spyOn(Space.prototype, 'apply').mockImplementation(function (this: Space, delta, ...rest) {
    const { root } = this.tree
    root[0] = (root[0] as number) + delta.seq
    return apply.value?.call(this, delta, ...rest)
  })
  expect(broken('rebuild', 3, scenario)).toContain('rebuild')
})

test('one dot: a node that continues as the same origin after losing its last writes', () => {
  const makeMachine = (config: MachineConfig): DrivenMachine => new Machine({ ...config, epoch: '0000000000000001' })
  expect(broken('one dot', 40, scenario, { makeMachine })).toContain('one dot')
})

test('causal: a delta that is applied before what its writer had seen', () => {
  vi.spyOn(History.prototype, 'ready').mockImplementation(function (this: History, delta) {
    return delta.seq === (this.vector.get(delta.origin) ?? 0) + 1
  })
  expect(broken('causal', 20, scenario)).toContain('causal')
})

test('watchers: a delta that is not reported to watchers', () => {
  const makeMachine = (config: MachineConfig): DrivenMachine =>
    reporting(config, (change) => change.kind !== 'applied' || change.own || change.delta.seq % 5 !== 0)
  const found = broken('watchers', 5, scenario, { makeMachine })
  expect([...found].some((rule) => rule === 'watchers' || rule === 'causal')).toBe(true)
})

test('watchers: a vector that changes by itself', () => {
  const makeMachine = (config: MachineConfig): DrivenMachine =>
    between(config, (machine, input, nowMs) => {
      const outputs = machine.handle(input, nowMs)
      const space = machine.replica.find('space-0')
      const [first] = space?.vector.keys() ?? []
      if (first !== undefined && input.kind === 'timer') space?.vector.set(first, 1_000)
      return outputs
    })
  expect(broken('watchers', 1, scenario, { makeMachine })).toContain('watchers')
})

test('no resurrection and oracle: removed values that stay', () => {
  const { apply } = Object.getOwnPropertyDescriptors(Space.prototype)
  vi.spyOn(Space.prototype, 'apply').mockImplementation(function (this: Space, delta, ...rest) {
    const writes = delta.writes.filter(({ value }) => value !== undefined)
    return apply.value?.call(this, { ...delta, writes, clears: [] }, ...rest)
  })
  const make = (seed: number): Scenario => scenario(seed, {}, writesOnly)
  const found = broken('no resurrection', 20, make)
  expect(found).toContain('no resurrection')
  expect(found).toContain('oracle')
})

test('oracle: a delta that differs from the one that was applied', () => {
  const { write } = Object.getOwnPropertyDescriptors(SpaceChronicle.prototype)
  vi.spyOn(SpaceChronicle.prototype, 'write').mockImplementation(function (this: SpaceChronicle, delta, body, fault) {
    const other = delta.seq === 2 ? { ...delta, writes: delta.writes.slice(1), clears: [] } : delta
    return write.value?.call(this, other, body, fault)
  })
  expect(broken('oracle', 5, (seed) => scenario(seed, {}, writesOnly))).toContain('oracle')
})

test('budget: a reading that is overspent', () => {
  const { read } = Object.getOwnPropertyDescriptors(budget)
  vi.spyOn(budget, 'read').mockImplementation((cells) => {
    const { value, concurrent } = (read.value as typeof budget.read)(cells)
    return { value: { ...value, overspent: 1 }, concurrent }
  })
  const make = (seed: number): Scenario => scenario(seed, { types: ['budget'] }, writesOnly)
  expect(broken('budget', 2, make)).toContain('budget')
})

test('fence: a claim that issues ever lower fences', () => {
  let fence = 1_000_000
  const acquire = claim.operations['acquire']
  if (acquire === undefined) throw new Error('a claim is acquired')
  vi.spyOn(acquire, 'run').mockImplementation((cells, change) => {
    fence--
    change.put('\xc0', { fence, owner: change.agent, until: 0 }, cells.get('\xc0'))
    return { fence, until: 0 }
  })
  const make = (seed: number): Scenario => scenario(seed, { types: ['claim'], keysPerType: 1 }, writesOnly)
  expect(broken('fence', 3, make)).toContain('fence')
})

test('disks: applied writes are reported as stored', () => {
  vi.spyOn(OriginLog.prototype, 'storedSeq', 'get').mockImplementation(function (this: OriginLog) {
    return this.seq
  })
  expect(broken('disks', 40, scenario)).toContain('disks')
})

test('alarms: a node that reports corruption without any', () => {
  const makeMachine = (config: MachineConfig): DrivenMachine =>
    between(config, (machine, input, nowMs) => {
      const outputs = machine.handle(input, nowMs)
      const [space] = machine.replica.spaces
      if (space === undefined || input.kind !== 'local') return outputs
      const event = { kind: 'integrity', space, peer: undefined, message: 'planted', keys: [] } as const
      return [...outputs, { kind: 'event', event: { kind: 'sync', event } }]
    })
  expect(broken('alarms', 1, scenario, { makeMachine })).toContain('alarms')
})

test('alarms: a protocol error over a network without faults', () => {
  const makeMachine = (config: MachineConfig): DrivenMachine =>
    between(config, (machine, input, nowMs) =>
      machine.handle(input.kind === 'message' ? { ...input, bytes: input.bytes.subarray(1) } : input, nowMs),
    )
  expect(broken('alarms', 1, (seed) => scenario(seed, {}, writesOnly), { makeMachine })).toContain('alarms')
})

test('fence: a new holder with the previous fence', () => {
  const { acquire } = claim.operations
  if (acquire === undefined) throw new Error('a claim is acquired')
  vi.spyOn(acquire, 'run').mockImplementation((cells, change) => {
    change.put('\xc0', { fence: 1, owner: change.agent, until: 0 }, cells.get('\xc0'))
    return { fence: 1, until: 0 }
  })
  const make = (seed: number): Scenario => scenario(seed, { types: ['claim'], keysPerType: 1 }, writesOnly)
  expect(broken('fence', 3, make)).toContain('fence')
})

test('expiry: an expiry that removes the newer value', () => {
  const { expire } = Object.getOwnPropertyDescriptors(ChangeSet.prototype)
  vi.spyOn(ChangeSet.prototype, 'expire').mockImplementation(function (this: ChangeSet, entry, name, dot) {
    const other = entry
      .cells(name.charCodeAt(0))
      .get(name.slice(1))
      .find(({ expires }) => expires === 0)
    expire.value?.call(this, entry, name, other ?? dot)
  })
  // Nothing is left to expire of a value that was overwritten, so make the replica request it anyway.
  vi.spyOn(Replica.prototype, 'expire').mockImplementation(function (this: Replica, space, due, nowMs) {
    return this.transact(space, { nowMs, agent: 'ann', reason: 'expired' }, (change) => {
      for (const { key, name, dot } of due) change.expire(space.entry(key), name, dot)
    }).batch
  })
  const make = (seed: number): Scenario => scenario(seed, { types: ['register', 'record'], keysPerType: 1 }, writesOnly)
  expect(broken('expiry', 30, make)).toContain('expiry')
})

/** Rules in every space, conflicting values, and no lost disks. */
const clashing = (seed: number): Scenario =>
  scenario(
    seed,
    { rules: true, extendedRules: false, types: ['register', 'record'], keysPerType: 1, durability: [] },
    writesOnly,
  )

test('conflicts: some contested entries get no row', () => {
  const { mark } = Object.getOwnPropertyDescriptors(ConflictRows.prototype)
  vi.spyOn(ConflictRows.prototype, 'mark').mockImplementation(function (this: ConflictRows, subject) {
    return mark.value?.call(this, subject[1].startsWith('record/') ? ['entry', 'another'] : subject) as ConflictRow
  })
  expect(broken('conflicts', 6, clashing)).toContain('conflicts')
})

test('conflicts: an accepted conflict stays open', () => {
  vi.spyOn(ConflictRecord.prototype, 'accepts').mockReturnValue(false)
  expect(broken('conflicts', 12, clashing)).toContain('conflicts')
})

test('equal conflicts: a restart forgets the rows of conflicts', () => {
  vi.spyOn(ConflictRows.prototype, 'load').mockReturnValue(undefined)
  expect(broken('equal conflicts', 12, scenario, settingsFor.conflicts)).toContain('equal conflicts')
})

test('later writes: a decision ignores its revision', () => {
  vi.spyOn(Decisions.prototype, 'checkRevision').mockImplementation((conflict, _, choice) => {
    // A choice that no longer fits its conflict would be rejected as invalid, which the agents do not expect.
    if (
      choice?.side !== undefined &&
      !conflict.sides.some((side) => side.name === choice?.side && canPick(conflict, side))
    )
      throw new SkeinError('version_mismatch', 'planted')
  })
  expect(broken('later writes', 20, scenario, settingsFor.conflicts)).toContain('later writes')
})

test('lasting conflicts: a write replaces the hidden values too', () => {
  vi.spyOn(ChangeSet.prototype, 'spare').mockReturnValue()
  expect(broken('lasting conflicts', 12, scenario, settingsFor.conflicts)).toContain('lasting conflicts')
})

test('lasting conflicts: a write that ends a conflict is not recorded', () => {
  vi.spyOn(EvidenceRecorder.prototype, 'ended').mockReturnValue()
  expect(broken('lasting conflicts', 12, scenario, settingsFor.conflicts)).toContain('lasting conflicts')
})

/** The rules that are broken while all nodes write one field. The seed selects the policies. */
const brokenWhileHot = (wanted: Rule, seed: number): Set<string> =>
  broken(wanted, 1, () => hotScenario(seed), hotSettings(seed))

test.each([1, 2, 3])('timely conflicts: each change restarts the wait before a conflict is acted on (%i)', (seed) => {
  const { changed } = Object.getOwnPropertyDescriptors(ConflictJobs.prototype)
  vi.spyOn(ConflictJobs.prototype, 'changed').mockImplementation(function (this: ConflictJobs, space, id) {
    this.spaceDeleted(space)
    changed.value?.call(this, space, id, 'changed')
  })
  expect(brokenWhileHot('timely conflicts', seed)).toContain('timely conflicts')
})

test('decidable conflicts: any write to the entry makes a decision stale', () => {
  vi.spyOn(Decisions.prototype, 'checkRevision').mockImplementation(function (this: Decisions, conflict, seen) {
    if (seen !== this.revision(conflict)) throw new SkeinError('version_mismatch', 'planted')
  })
  expect(broken('decidable conflicts', 20, scenario, settingsFor.conflicts)).toContain('decidable conflicts')
})

test('bounded conflicts: a write keeps all hidden values', () => {
  const { spare } = Object.getOwnPropertyDescriptors(ChangeSet.prototype)
  vi.spyOn(ChangeSet.prototype, 'spare').mockImplementation(function (this: ChangeSet, entry, type, path, _, visible) {
    spare.value?.call(this, entry, type, path, entry.cells(type).get(path).slice(0, -1), visible)
  })
  expect(brokenWhileHot('bounded conflicts', 1)).toContain('bounded conflicts')
})

test('repeated values: a repeated value leaves no note', () => {
  vi.spyOn(ChangeSet.prototype, 'repeated').mockReturnValue([])
  expect(broken('repeated values', 12, scenario, settingsFor.conflicts)).toContain('repeated values')
})

test('discarded writes: a policy keeps the first side, whatever was written since', () => {
  vi.spyOn(Decisions.prototype, 'step').mockImplementation(({ state, sides: [first] }, { raisedAt }) =>
    state === 'open' && first !== undefined
      ? { kind: 'resolve', policy: 'first', choice: { kind: 'pick', side: first.name }, atMs: raisedAt }
      : { kind: 'nothing' },
  )
  expect(brokenWhileHot('discarded writes', 4)).toContain('discarded writes')
})

test('held: writes to held entries are not rejected', () => {
  vi.spyOn(SpaceConflicts.prototype, 'admit').mockReturnValue()
  const holding = (seed: number): Scenario => {
    const { options, actions } = clashing(seed)
    return { options: { ...options, extendedRules: true }, actions }
  }
  expect(broken('held', 6, holding)).toContain('held')
})

/** A run without faults, in which conflicts are resolved late. With many keys, some are not overwritten and stay open. */
const notifying = (seed: number): Scenario => {
  const { options, actions } = scenario(
    seed,
    { rules: true, extendedRules: false, types: ['register', 'record'], keysPerType: 8, durability: [] },
    writesOnly,
  )
  const calm = { notifies: true, lost: [], restartAll: false, opensLazily: false, skewMs: options.skewMs.map(() => 0) }
  return { options: { ...options, ...calm, snapshotCrashes: 0 }, actions }
}

test('notified: a node claims to have sent a notification but has not', () => {
  const { notified } = Object.getOwnPropertyDescriptors(Simulation.prototype)
  vi.spyOn(Simulation.prototype, 'notified').mockImplementation(function (this: Simulation, host, job) {
    if (job.id > 'e') notified.value?.call(this, host, job)
  })
  expect(broken('notified', 12, notifying)).toContain('notified')
})

test('notified: each node believes that it is the only one', () => {
  vi.spyOn(ReplicaSets.prototype, 'of').mockReturnValue([])
  expect(broken('notified', 12, notifying)).toContain('notified')
})

test('clocks: claims that only end by the wall clock', () => {
  vi.spyOn(WriteAges.prototype, 'unchangedMs').mockReturnValue(-Infinity)
  const make = (seed: number): Scenario => {
    const { options, actions } = scenario(seed, { types: ['claim'], keysPerType: 2 }, writesOnly)
    return { options: { ...options, skewMs: options.skewMs.map((_, at) => (at === 0 ? 3_600_000 : 0)) }, actions }
  }
  expect(broken('clocks', 100, make)).toContain('clocks')
})

test('claims: a node that reports writes as durable while they are only in memory', () => {
  vi.spyOn(OriginLog.prototype, 'storedSeq', 'get').mockImplementation(function (this: OriginLog) {
    return this.seq
  })
  expect(broken('claims', 60, (seed) => scenario(4 * seed))).toContain('claims')
})

test('rest: a node that never stops sending', () => {
  // A frame of an unknown kind, which is skipped.
  const unknownFrame = new Uint8Array(505)
  unknownFrame.set([0x92, 0x3e, 0xc5, 0x01, 0xf4])
  const makeMachine = (config: MachineConfig): DrivenMachine => {
    const links = new Set<number>()
    return between(config, (machine, input, nowMs) => {
      if (input.kind === 'opened') links.add(input.link)
      if (input.kind === 'closed') links.delete(input.link)
      const more = [...links].map((link) => ({ kind: 'send', link, bytes: unknownFrame }) as const)
      return [...machine.handle(input, nowMs), ...(input.kind === 'timer' ? [...more, ...more, ...more, ...more] : [])]
    })
  }
  expect(broken('rest', 3, (seed) => scenario(seed, {}, writesOnly), { makeMachine })).toContain('rest')
})

test('converges: a node that ignores all messages', () => {
  const makeMachine = (config: MachineConfig): DrivenMachine =>
    between(config, (machine, input, nowMs) =>
      config.address.endsWith('-1') && input.kind === 'message' ? [] : machine.handle(input, nowMs),
    )
  expect(broken('converges', 1, scenario, { makeMachine })).toContain('converges')
})

test('determinism: a machine with its own random source', () => {
  let calls = 0
  const incarnationOf = (): string => (calls++ + Date.now()).toString(16).padStart(16, '0')
  const makeMachine = (config: MachineConfig): DrivenMachine => new Machine({ ...config, epoch: incarnationOf() })
  const once = new Simulation(scenario(3), { makeMachine }).run()
  const twice = new Simulation(scenario(3), { makeMachine }).run()
  expect(once.trace).not.toBe(twice.trace)
  expect(runSeed(3, 0, 'mixed', true).violation).toBeUndefined()
})
