/**
 * A whole machine, and a peer that sends anything: frames of real exchanges, mutated, in any order, repeatedly. If
 * the machine closes the link, the peer dials again. Nothing may be thrown. The effect of one frame and the stored data
 * are limited. Memory and disk must match the deltas. An honest peer that connects later must converge.
 */
import { skipValue } from '../../src/base/encoding/msgpack.ts'
import { limits } from '../../src/base/limits.ts'
import { prng } from '../../src/base/prng.ts'
import { register } from '../../src/crdt/types/register.ts'
import { set } from '../../src/crdt/types/set.ts'
import { budget } from '../../src/crdt/types/budget/budget.ts'
import type { CrdtType } from '../../src/crdt/crdt-type-interface.ts'
import type { Row } from '../../src/base/row-interfaces.ts'
import { Machine } from '../../src/node/machine/machine.ts'
import { rangeOfScan, type Input, type MachineEvent, type Output } from '../../src/node/machine/input-output.ts'
import { MapRows, faults } from '../support/replica/rows.test-kit.ts'
import type { Space } from '../../src/replica/space.ts'
import { decodePacket, encodePackets, protocolVersion } from '../../src/wire/codec.ts'
import type { Frame, NodeId } from '../../src/wire/frame-types.ts'
import { Broken, hold, taken, type Target } from './target.ts'
import { sampledFrames } from './sampled-frames.ts'
import { maxPeerQueueBytes } from '../../src/gossip/delta-send-queue.ts'
import { maxCausalBufferDeltas } from '../../src/replica/log/causal-buffer.ts'
import { BudgetRights } from '../../src/budgets/escrow-transfer-scheduler.ts'
import { ConflictProtocol } from '../../src/conflicts/protocol.ts'

const fleet = '00000000000000aa'
const epochMs = 1_800_000_000_000
/** Very small, so that snapshots of a few cells are requested, staged, and cut into chunks. */
const syncLimits = { bootstrapSiblings: 10, cellBytes: 500, windowBytes: 1500 }
const pageRows = 8
/**
 * Maximum bytes that one frame may trigger. All data here is about 10 kB, and the largest responses are parts of it.
 */
const maxOutputs = 100
const maxSentBytes = 100_000
/** Sending a snapshot, receiving one, a repair and a merge each read the rows once. */
const maxScans = 10
const convergeMs = 90_000
const maxSteps = 20_000

interface Scan {
  readonly rows: readonly Row[]
  readonly snapshot: MapRows
  at: number
}

class Node {
  readonly machine: Machine
  readonly rows = new MapRows()
  readonly scans = new Map<number, Scan>()
  readonly dialled = new Set<number>()
  readonly name: string

  constructor(name: string, id: string, join: readonly string[]) {
    this.name = name
    this.machine = new Machine({
      node: id.repeat(16),
      epoch: id.repeat(16),
      rows: this.rows,
      cacheBytes: 100_000,
      retention: { retentionMs: 1e12, retentionBytes: 1e12 },
      fleet,
      address: name,
      join,
      roster: [],
      zone: '',
      random: prng(id.charCodeAt(0)),
      syncLimits,
      holds: (space) => space === 's',
    })
    this.machine.attach((context) => new BudgetRights(context))
    this.machine.attach((context) => new ConflictProtocol(context))
    this.space = this.machine.replica.open('s')
  }

  readonly space: Space
}

/** The other end of a link: a node, or the attacker. */
interface End {
  readonly at: Node
  readonly link: number
}

class Bench {
  nowMs = epochMs
  readonly nodes: Node[] = []
  /** The messages to the first node in order: frames, and pauses. */
  readonly heard: (Uint8Array | number)[] = []
  steps = 0
  faults = 0
  readonly reported = new Set<string>()
  readonly #ends = new Map<string, End>()
  readonly #storing = new Set<Node>()
  readonly #queue: { readonly to: Node; readonly input: Input }[] = []
  #links = 1
  /** The link to the first node that the attacker has. */
  #hostile: number | undefined
  #outputs = 0
  #sentBytes = 0

  add(name: string, id: string, join: readonly string[] = []): Node {
    const node = new Node(name, id, join)
    this.nodes.push(node)
    return node
  }

  write(node: Node, type: CrdtType, name: string, key: string, args: Record<string, unknown>): void {
    const operation = type.operations[name]
    if (operation === undefined) throw new Error(`no ${name}`)
    node.machine.replica.transact(node.space, { nowMs: this.nowMs, agent: 'a', reason: undefined }, (change) =>
      change.run(node.space.entry(key), type, operation, args),
    )
    this.feed(node, { kind: 'local' })
  }

  feed(node: Node, input: Input): void {
    this.#queue.push({ to: node, input })
    for (let next = this.#queue.shift(); next !== undefined; next = this.#queue.shift()) this.#step(next.to, next.input)
  }

  pass(ms: number): void {
    const until = this.nowMs + ms
    for (;;) {
      const at = Math.min(...this.nodes.map(({ machine }) => machine.wakeAt))
      if (at > until) break
      // A timer may have a fractional jitter, but a clock, which a hello reports, has whole milliseconds.
      this.nowMs = Math.max(this.nowMs + 1, Math.ceil(at))
      for (const node of this.nodes) if (node.machine.wakeAt <= this.nowMs) this.feed(node, { kind: 'timer' })
    }
    this.nowMs = Math.max(this.nowMs, until)
  }

  /** Sends a frame, or bytes in place of one, from the attacker, which dials again if it was disconnected. */
  attack(node: Node, bytes: Uint8Array): void {
    if (this.#hostile === undefined) {
      this.#hostile = 2 * this.#links++ + 1
      this.feed(node, { kind: 'opened', link: this.#hostile, outgoing: false })
      for (const packet of helloPackets(this.nowMs)) this.#say(node, packet)
    }
    this.#outputs = 0
    this.#sentBytes = 0
    this.#say(node, bytes)
    hold(this.#outputs <= maxOutputs, `one frame causes ${this.#outputs} outputs`)
    hold(this.#sentBytes <= maxSentBytes, `one frame causes ${this.#sentBytes} bytes`)
  }

  leave(node: Node): void {
    const link = this.#hostile
    this.#hostile = undefined
    if (link !== undefined) this.feed(node, { kind: 'closed', link })
  }

  #say(node: Node, bytes: Uint8Array): void {
    if (this.#hostile === undefined) return
    this.feed(node, { kind: 'message', link: this.#hostile, bytes })
    if (this.#hostile !== undefined) this.feed(node, { kind: 'drained', link: this.#hostile })
  }

  #step(node: Node, input: Input): void {
    if (++this.steps > maxSteps) throw new Broken('it goes on for ever')
    if (input.kind === 'stored') this.#storing.delete(node)
    for (const output of node.machine.handle(input, this.nowMs)) this.#obey(node, output)
  }

  #post(to: Node, input: Input): void {
    this.#queue.push({ to, input })
  }

  #obey(node: Node, output: Output): void {
    this.#outputs++
    switch (output.kind) {
      case 'member-keys':
        // The driver verifies these, not the machine.
        break
      case 'dial': {
        const other = this.nodes.find(({ name }) => name === output.address)
        if (other === undefined || other === node) {
          this.#post(node, { kind: 'closed', link: output.link })
          break
        }
        const link = 2 * this.#links++ + 1
        this.#ends.set(`${node.name}/${output.link}`, { at: other, link })
        this.#ends.set(`${other.name}/${link}`, { at: node, link: output.link })
        this.#post(other, { kind: 'opened', link, outgoing: false })
        this.#post(node, { kind: 'opened', link: output.link, outgoing: true })
        break
      }
      case 'close': {
        if (output.link === this.#hostile) this.#hostile = undefined
        const end = this.#ends.get(`${node.name}/${output.link}`)
        if (end === undefined) break
        this.#ends.delete(`${node.name}/${output.link}`)
        this.#ends.delete(`${end.at.name}/${end.link}`)
        this.#post(end.at, { kind: 'closed', link: end.link })
        break
      }
      case 'send': {
        this.#sentBytes += output.bytes.length
        const end = this.#ends.get(`${node.name}/${output.link}`)
        if (end === undefined) break
        if (end.at === this.nodes[0]) this.heard.push(this.nowMs, output.bytes)
        this.#post(end.at, { kind: 'message', link: end.link, bytes: output.bytes })
        this.#post(node, { kind: 'drained', link: output.link })
        break
      }
      case 'persist': {
        // One at a time, as with a disk.
        if (this.#storing.has(node)) break
        const batch = node.machine.replica.takeBatch(node.rows)
        if (batch === 0) break
        this.#storing.add(node)
        this.#post(node, { kind: 'stored', batch })
        break
      }
      case 'scan':
        node.scans.set(output.scan, {
          rows: node.rows.list(rangeOfScan(output)),
          snapshot: node.rows.clone(),
          at: 0,
        })
        hold(node.scans.size <= maxScans, `${node.scans.size} scans at once`)
        break
      case 'more': {
        const scan = node.scans.get(output.scan)
        if (scan === undefined) throw new Broken('more is asked for of no scan')
        const rows = output.withoutRows === true ? [] : scan.rows.slice(scan.at, scan.at + pageRows)
        scan.at += rows.length
        const done = scan.at >= scan.rows.length
        this.#post(node, { kind: 'page', scan: output.scan, rows, done, snapshot: scan.snapshot })
        break
      }
      case 'end-scan':
        node.scans.delete(output.scan)
        break
      case 'renew':
        this.#post(node, { kind: 'epoch', epoch: this.steps.toString(16).padStart(16, 'e') })
        break
      case 'applied':
      case 'merged':
      case 'deleted':
        break
      case 'event':
        if (node === this.nodes[0]) this.reported.add(summary(output.event))
        // A peer may have an unrelated space of the same name. The node keeps its own, and has to report that.
        if (output.event.kind === 'failed' && output.event.code !== 'space_mismatch')
          throw new Broken(`it failed: ${output.event.code}, ${output.event.reason}`)
        break
      case 'fault':
        this.faults++
        break
    }
  }
}

/** The kind of the result. Each new kind counts as new code. */
function summary(event: MachineEvent): string {
  switch (event.kind) {
    case 'session':
      return `${event.report.step} ${event.report.outcome}`
    case 'sync':
      return event.event.kind === 'integrity' ? event.event.message : event.event.kind
    default:
      return event.kind
  }
}

const hostile = 'b'.repeat(16) as NodeId

function helloPackets(nowMs: number): Uint8Array[] {
  const frames: Frame[] = [
    {
      kind: 'hello',
      version: protocolVersion,
      isDiskless: false,
      fleet,
      node: hostile,
      epoch: 'b'.repeat(16),
      nowMs,
      address: 'peer-b',
    },
    { kind: 'spaces', spaces: [{ id: spaceId(), name: 's', generation: 1 }], more: false },
  ]
  return encodePackets(frames)
}

let known: Space['id'] | undefined
const spaceId = (): Space['id'] => (known ??= new Node('peer-x', 'f', []).space.id)

/** The attacked machine, with data of every kind that can be requested. */
function victim(bench: Bench): Node {
  const node = bench.add('peer-a', 'a')
  for (let i = 0; i < 4; i++) bench.write(node, register, 'set', `k${i}`, { value: i })
  bench.write(node, set, 'add', 'tags', { values: ['x'] })
  bench.write(node, budget, 'grant', 'b', { amount: 100 })
  return node
}

/** The messages of an honest peer, in scenarios that together need every kind of frame. */
const exchanges: readonly ((bench: Bench, a: Node) => void)[] = [
  // Both have written; logs suffice.
  (bench) => {
    const b = bench.add('peer-b', 'b', ['peer-a'])
    for (let i = 0; i < 4; i++) bench.write(b, register, 'set', `k${i}`, { value: `b${i}` })
    bench.pass(2000)
    for (let i = 0; i < 3; i++) bench.write(b, set, 'add', 'tags', { values: [i] })
    bench.pass(2000)
  },
  // The peer has much and its log is gone, so the victim takes its cells.
  (bench) => {
    const b = bench.add('peer-b', 'b')
    for (let i = 0; i < 30; i++) bench.write(b, register, 'set', `key-${i}`, { value: i })
    b.machine.replica.prune(bench.nowMs + 1, { retentionMs: 0, retentionBytes: 0 })
    b.machine.handle({ kind: 'local' }, bench.nowMs)
    bench.add('peer-c', 'c', ['peer-b', 'peer-a'])
    bench.pass(1000)
    bench.write(b, register, 'set', 'late', { value: 1 })
    bench.pass(6000)
  },
  // The peer is new and asks for cells.
  (bench, a) => {
    for (let i = 0; i < 30; i++) bench.write(a, register, 'set', `key-${i}`, { value: i })
    bench.add('peer-b', 'b', ['peer-a'])
    bench.pass(5000)
  },
  // Equal contexts and unequal roots.
  (bench) => {
    const b = bench.add('peer-b', 'b', ['peer-a'])
    bench.pass(2000)
    b.space.tree.shift(5, Uint32Array.of(1, 2, 3, 4, 1))
    bench.pass(15_000)
  },
  // Rights are asked for.
  (bench) => {
    const b = bench.add('peer-b', 'b', ['peer-a'])
    bench.pass(2000)
    b.machine.protocolOf(BudgetRights).low(b.space, 'b', 40)
    for (const output of b.machine.handle({ kind: 'local' }, bench.nowMs)) {
      if (output.kind === 'send') bench.heard.push(output.bytes)
    }
    bench.pass(2000)
  },
]

const quarterMs = 250

/** Frames in order, and numbers: pauses, in quarters of a second. */
function scriptOf(heard: readonly (Uint8Array | number)[]): Uint8Array {
  const parts: Uint8Array[] = []
  let nowMs = epochMs
  for (const one of heard) {
    if (typeof one === 'number') {
      for (let left = Math.floor((one - nowMs) / quarterMs); left > 0; left -= 100) {
        parts.push(Uint8Array.of(Math.min(left, 100)))
        nowMs += quarterMs * Math.min(left, 100)
      }
      // The attacker sends hello whenever it dials. A second hello ends the link.
    } else parts.push(...encodePackets(decodePacket(one).frames.filter(({ kind }) => kind !== 'hello')))
  }
  return Uint8Array.from(Buffer.concat(parts))
}

/** Frames of one kind that no honest peer would send here, but about the space that exists. */
function drawn(frames: readonly Frame[]): Uint8Array {
  const some = frames.filter(({ kind }) => kind !== 'hello')
  const here = some.map((frame) => ('space' in frame ? { ...frame, space: spaceId() } : frame))
  return Uint8Array.from(Buffer.concat(encodePackets(here)))
}

function played(script: Uint8Array, bench: Bench, node: Node): void {
  for (let at = 0; at < script.length;) {
    const head = script[at] as number
    if (head < 0x80) {
      bench.pass(quarterMs * Math.min(head, 8))
      at++
      continue
    }
    const end = endOf(script, at)
    bench.attack(node, script.slice(at, end))
    at = end
  }
}

function endOf(script: Uint8Array, at: number): number {
  try {
    return Math.max(at + 1, skipValue(script, at))
  } catch {
    return script.length
  }
}

function within({ machine, scans }: Node): void {
  const { replica } = machine
  hold(replica.spaces.length <= 2, 'spaces that this node does not replicate are not opened')
  hold(machine.membership.size <= limits.members, 'members have a bound')
  let waiting = 0
  for (const space of replica.spaces) waiting += space.causalBuffer.size
  hold(waiting <= maxCausalBufferDeltas, 'deltas that wait have a bound')
  hold(scans.size <= maxScans, 'scans have a bound')
  for (const { queue } of machine.links.peers) hold(queue.heldBytes <= maxPeerQueueBytes, 'a queue has a bound')
}

/** Memory, rows and logs must agree. */
function sound({ machine, rows }: Node): void {
  for (const space of machine.replica.spaces) {
    if (space.catchingUp || space.snapshotMerge !== undefined) continue
    const found = faults(rows, space)
    hold(found.length === 0, `after all that: ${found.join('; ')}`)
  }
}

/** An honest peer connects, and both must converge. */
function healthy(bench: Bench, node: Node): void {
  const honest = bench.add('peer-h', '7', ['peer-a'])
  bench.write(honest, register, 'set', 'honest', { value: 'here' })
  bench.steps = 0
  const isEqual = (): boolean => {
    const mine = node.machine.replica.find('s')
    const theirs = honest.machine.replica.find('s')
    return (
      mine !== undefined &&
      theirs !== undefined &&
      !mine.catchingUp &&
      !theirs.catchingUp &&
      mine.id === theirs.id &&
      mine.history.contextDigest().join() === theirs.history.contextDigest().join() &&
      mine.tree.root.join() === theirs.tree.root.join()
    )
  }
  const untilMs = bench.nowMs + convergeMs
  while (!isEqual()) {
    if (bench.nowMs >= untilMs) {
      throw new Broken('an honest peer does not become equal with it')
    }
    bench.pass(500)
  }
  sound(node)
}

export const machine: Target = {
  name: 'machine',
  // Whole machines with trees of 256 KiB each, and their exchanges.
  baseBytes: 64 << 20,
  baseMs: 2000,
  inputsTested: 100,
  corpus() {
    const recorded = exchanges.map((exchange) => {
      const bench = new Bench()
      const node = victim(bench)
      exchange(bench, node)
      return scriptOf(bench.heard)
    })
    return [...recorded, ...sampledFrames.map(drawn)]
  },
  run(bytes) {
    const bench = new Bench()
    const node = victim(bench)
    played(bytes, bench, node)
    within(node)
    const { faults: rejected, reported } = bench
    bench.leave(node)
    // Buffered deltas are dropped and sessions time out if the peer does not continue them.
    bench.pass(1000)
    within(node)
    healthy(bench, node)
    return rejected === 0 ? taken : `rejected: ${[...reported].toSorted().join()}`
  },
}
