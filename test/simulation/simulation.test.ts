import { describe, expect, test } from 'vitest'
import { utf8 } from '../../src/base/encoding/bytes.ts'
import { prng } from '../../src/base/prng.ts'
import type { Input } from '../../src/node/machine/input-output.ts'
import { Totals, missingMarks, runSeed } from './campaign.test-kit.ts'
import { SimBatch, SimDisk } from '../../packages/testing/sim/disk.ts'
import { EventQueue } from '../../src/base/collections/scheduled-event-heap.ts'
import { SimNetwork, type NetworkContext, type NetworkHost } from '../../packages/testing/sim/network.ts'
import { randomOptions, faultClasses, generateScenario } from '../../packages/testing/sim/random-options.ts'
import { shrink } from '../../packages/testing/sim/shrink.ts'
import { describe as describeAction, type Action, type ActionOf } from '../../packages/testing/sim/scenario.ts'
import { convergenceMs, runScenario } from '../../packages/testing/sim/simulation.ts'
import { seeds } from '../support/random-runs.ts'

describe('the event queue', () => {
  test('runs events in order of time, and events at the same time in order of planning', () => {
    const agenda = new EventQueue()
    const chance = prng(1)
    const planned: { at: number; order: number }[] = []
    const seen: { at: number; order: number }[] = []
    for (let order = 0; order < 500; order++) {
      const at = chance.below(50)
      planned.push({ at, order })
      agenda.plan(at, () => seen.push({ at, order }))
    }
    while (agenda.size > 0) agenda.next()?.run()
    expect(seen).toEqual(planned.toSorted((a, b) => a.at - b.at || a.order - b.order))
    expect(agenda.nextAt).toBe(Infinity)
  })
})

describe('the disk', () => {
  const key = (name: string): Uint8Array => utf8(name)
  const written = (disk: SimDisk, name: string, value: string): void => {
    const batch = new SimBatch()
    batch.put(key(name), utf8(value))
    disk.apply(batch)
  }
  const read = (disk: SimDisk, name: string): string | undefined => {
    const value = disk.get(key(name))
    return value === undefined ? undefined : new TextDecoder().decode(value)
  }

  test('keeps batches and synced records over a power failure, and a prefix of the other records', () => {
    const kept = new Set<string>()
    for (let seed = 0; seed < 20; seed++) {
      const disk = new SimDisk()
      const append = (record: number): void => disk.append(Uint8Array.of(record), disk.state)
      append(0)
      const batch = new SimBatch()
      batch.put(key('a'), utf8('1'))
      batch.covers = 1
      append(1)
      disk.sync()
      append(2)
      disk.apply(batch)
      append(3)
      const lost = disk.powerCut(prng(seed))
      expect([read(disk, 'a'), disk.records.length]).toEqual(['1', 3 - lost])
      kept.add(disk.records.map(({ bytes }) => bytes[0]).join())
    }
    expect(kept).toEqual(new Set(['1', '1,2', '1,2,3']))
  })

  test('has snapshots, backups and copies', () => {
    const disk = new SimDisk()
    written(disk, 'a', '1')
    disk.backUp()
    const before = disk.snapshot()
    written(disk, 'a', '2')
    const other = new SimDisk()
    other.copyOf(disk)
    expect([read(before, 'a'), read(disk, 'a'), read(other, 'a')]).toEqual(['1', '2', '2'])
    const { directory } = disk
    expect(disk.restore()).toBe(true)
    expect([read(disk, 'a'), disk.directory]).toEqual(['1', directory + 1])
    disk.wipe()
    expect(disk.size).toBe(0)
  })

  test('reports an unreadable row, but not a missing one', () => {
    const disk = new SimDisk()
    written(disk, 'a', '1')
    disk.damage('unreadable', ['a'.charCodeAt(0)], prng(1))
    expect(() => disk.get(key('a'))).toThrow('checksum')
    expect(disk.values).toEqual([utf8('1')])
    written(disk, 'a', '2')
    expect(read(disk, 'a')).toBe('2')
    disk.damage('vanish', ['a'.charCodeAt(0)], prng(1))
    expect([read(disk, 'a'), disk.corrupt]).toEqual([undefined, true])
  })
})

/** Two parties that only record their inputs. */
class Wire implements NetworkContext {
  now = 0
  readonly counts: string[] = []
  readonly heard: [to: number, input: Input][] = []
  readonly parties: NetworkHost[]
  readonly network: SimNetwork
  readonly #agenda = new EventQueue()

  constructor(latencyMs: readonly [number, number] = [2, 2]) {
    this.parties = [0, 1].map((index) => ({
      index,
      address: `sim://node-${index}`,
      nodeRun: 1,
      silent: false,
      receive: (input) => this.heard.push([index, input]),
    }))
    this.network = new SimNetwork(this, this.parties, 1, latencyMs)
  }

  plan(at: number, run: () => void): void {
    this.#agenda.plan(Math.max(at, this.now), run)
  }

  count(what: string): void {
    this.counts.push(what)
  }

  log(): void {}

  violate(rule: string, what: string): void {
    throw new Error(`${rule}: ${what}`)
  }

  until(time: number): void {
    while (this.#agenda.nextAt <= time) {
      const next = this.#agenda.next()
      this.now = next?.at ?? time
      next?.run()
    }
    this.now = time
  }

  /** Node 0 dials node 1; the link's number at node 1. */
  link(): number {
    this.network.dial(this.parties[0] as NetworkHost, 2, 'sim://node-1')
    this.until(this.now + 100)
    const [, opened] = this.heard.find(([to, input]) => to === 1 && input.kind === 'opened') ?? []
    if (opened?.kind !== 'opened') throw new Error('no link')
    this.heard.length = 0
    return opened.link
  }

  send(bytes: Uint8Array): void {
    this.network.send(this.parties[0] as NetworkHost, 2, bytes)
  }

  /** The first bytes of the messages that node 1 received. */
  messages(): number[] {
    return this.heard.flatMap(([to, input]) => (to === 1 && input.kind === 'message' ? [input.bytes[0] ?? -1] : []))
  }

  kinds(node: number): string[] {
    return this.heard.filter(([to]) => to === node).map(([, input]) => input.kind)
  }
}

const partition: ActionOf<'partition'> = {
  kind: 'partition',
  at: 10,
  chance: 0,
  forMs: 5_000,
  sides: [0, 1],
  how: 'blackhole',
  oneWay: false,
  flapMs: 0,
}

const netem: ActionOf<'netem'> = {
  kind: 'netem',
  at: 0,
  chance: 0,
  forMs: 60_000,
  from: undefined,
  to: undefined,
  loss: 0,
  duplicate: 0,
  reorder: 0,
  garble: 0,
  delayMs: 0,
}

describe('the network', () => {
  test('delivers messages in order, and reports when they have left', () => {
    const wire = new Wire([1, 40])
    wire.link()
    for (let i = 0; i < 20; i++) wire.send(Uint8Array.of(i))
    wire.until(1_000)
    expect(wire.messages()).toEqual(Array.from({ length: 20 }, (_, i) => i))
    expect(wire.kinds(0)).toEqual(['drained'])
  })

  test('a closed link delivers messages that were sent before, and both ends are notified', () => {
    const wire = new Wire()
    wire.link()
    wire.send(Uint8Array.of(7))
    wire.network.close(wire.parties[0] as NetworkHost, 2)
    wire.send(Uint8Array.of(8))
    wire.until(1_000)
    expect(wire.kinds(1)).toEqual(['message', 'closed'])
    expect(wire.kinds(0)).toEqual(['closed'])
  })

  test('a reset loses messages in flight', () => {
    const wire = new Wire()
    wire.link()
    wire.send(Uint8Array.of(7))
    wire.network.resetLinks(0, 1)
    wire.until(1_000)
    expect([wire.kinds(0), wire.kinds(1)]).toEqual([['closed'], ['closed']])
  })

  test('a silent partition loses messages, and the link is only closed after a while', () => {
    const wire = new Wire()
    wire.link()
    wire.network.partition({ ...partition, forMs: 60_000 })
    wire.send(Uint8Array.of(1))
    wire.until(10_000)
    expect([wire.messages(), wire.kinds(0)]).toEqual([[], ['drained']])
    wire.until(40_000)
    expect(wire.kinds(0)).toEqual(['drained', 'closed'])
  })

  test('partitions can be one-way, come and go, and heal', () => {
    const wire = new Wire()
    const back = wire.link()
    wire.network.partition({ ...partition, oneWay: true, flapMs: 1_000 })
    wire.send(Uint8Array.of(1))
    wire.network.send(wire.parties[1] as NetworkHost, back, Uint8Array.of(9))
    wire.until(200)
    expect([wire.messages(), wire.kinds(0).filter((kind) => kind === 'message')]).toEqual([[], ['message']])
    wire.until(1_200)
    wire.send(Uint8Array.of(2))
    wire.until(2_100)
    wire.send(Uint8Array.of(3))
    wire.until(2_200)
    wire.network.heal()
    wire.send(Uint8Array.of(4))
    wire.until(2_300)
    expect(wire.messages()).toEqual([2, 4])
  })

  test('loses, duplicates, reorders and corrupts messages at the given rates', () => {
    const tried = (change: Partial<ActionOf<'netem'>>): number[] => {
      const wire = new Wire()
      wire.link()
      wire.network.netem({ ...netem, ...change })
      for (let i = 0; i < 100; i++) wire.send(Uint8Array.of(i, i))
      wire.until(10_000)
      return wire.messages()
    }
    const sorted = Array.from({ length: 100 }, (_, i) => i)
    expect(tried({})).toEqual(sorted)
    expect(tried({ loss: 300 }).length).toBeLessThan(90)
    expect(tried({ duplicate: 300 }).length).toBeGreaterThan(110)
    const mixed = tried({ reorder: 300 })
    expect(mixed).not.toEqual(sorted)
    expect(mixed.toSorted((a, b) => a - b)).toEqual(sorted)
    expect(tried({ garble: 500 })).not.toEqual(sorted)
  })

  test('a slow link takes its time and reports it', () => {
    const wire = new Wire()
    wire.link()
    wire.network.slow({ kind: 'slow-link', at: 0, chance: 0, forMs: 60_000, from: 0, to: 1, bytesPerSecond: 1_000 })
    wire.send(new Uint8Array(2_000))
    wire.until(1_900)
    expect(wire.heard).toEqual([])
    wire.until(2_200)
    expect([wire.kinds(0), wire.messages()]).toEqual([['drained'], [0]])
  })
})

describe('a simulation', () => {
  test('the same seed gives the same run, and another seed another one', () => {
    const [one, again, other] = [5, 5, 6].map((seed) => runScenario(generateScenario(seed)))
    expect(again?.trace).toBe(one?.trace)
    expect(again?.events).toBe(one?.events)
    expect(again?.counts).toEqual(one?.counts)
    expect(other?.trace).not.toBe(one?.trace)
  })

  test('recording a transcript does not change the run', () => {
    const { trace, transcript } = runScenario(generateScenario(7), { verbose: true })
    expect(runScenario(generateScenario(7)).trace).toBe(trace)
    expect(transcript.length).toBeGreaterThan(100)
  })

  const totals = new Totals()
  const sample = seeds(8, 20)

  test.each(sample)('seed %i has no violation', (seed) => {
    const report = runSeed(seed)
    totals.add(report)
    expect(report.violation).toBeUndefined()
  })

  test('these seeds had writes and faults, and converged in time', () => {
    expect(totals.seeds).toBe(sample.length)
    expect(totals.writes).toBeGreaterThan(25 * sample.length)
    expect(totals.faults).toBeGreaterThan(5 * sample.length)
    expect(totals.slowestMs).toBeLessThan(convergenceMs(9))
    expect(missingMarks(totals.counts)).not.toContain('write: made')
  })
})

describe('scenarios', () => {
  test('every class of faults is drawn by some seeds and left out by others', () => {
    const drawn = new Map(faultClasses.map((name) => [name, 0]))
    const left = new Map(faultClasses.map((name) => [name, 0]))
    for (let seed = 0; seed < 300; seed++) {
      for (const [name, count] of Object.entries(randomOptions(seed, 0.12).faults)) {
        const into = count > 0 ? drawn : left
        into.set(name as never, (into.get(name as never) ?? 0) + 1)
      }
    }
    for (const name of faultClasses) {
      expect(left.get(name)).toBeGreaterThan(20)
      expect(drawn.get(name)).toBeGreaterThan(10)
    }
  })

  test('every kind of action has a description', () => {
    const kinds = new Set<string>()
    for (let seed = 0; seed < 300; seed++) {
      for (const action of generateScenario(seed, 0.12).actions) {
        kinds.add(action.kind)
        expect(describeAction(action)).not.toContain('undefined')
      }
    }
    expect(kinds.size).toBeGreaterThan(12)
  })

  test('a failure is shrunk to the few actions that cause it', () => {
    // An injected bug: the fourth delta of any origin is reported as a violation.
    const settings = {
      checkers: [
        (context: { violate(rule: 'alive', what: string): void }) => ({
          applied: (_host: unknown, _life: unknown, { delta }: { delta: { seq: number } }) => {
            if (delta.seq === 4) context.violate('alive', 'planted')
          },
        }),
      ],
    }
    const scenario = generateScenario(11)
    const { scenario: short, runs } = shrink(scenario, 'alive', settings)
    expect(short.actions.length).toBeLessThanOrEqual(4)
    expect(short.actions.every((action: Action) => action.kind === 'write')).toBe(true)
    expect(short.options.nodes).toBe(2)
    expect(runs).toBeLessThan(300)
  })
})
