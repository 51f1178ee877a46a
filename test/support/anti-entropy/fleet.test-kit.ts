/** Test kit: a few replicas with anti-entropy between them, which exchange frames as objects. */
import { binaryString, toHex } from '../../../src/base/encoding/bytes.ts'
import { prng, type Prng } from '../../../src/base/prng.ts'
import type { Delta } from '../../../src/crdt/delta.ts'
import { State } from '../crdt/state.test-model.ts'
import type { CrdtType } from '../../../src/crdt/crdt-type-interface.ts'
import { typeOf } from '../../../src/crdt/types/all-types.ts'
import type { Replica, ReplicaConfig } from '../../../src/replica/replica.ts'
import { spaceRange, table } from '../../../src/replica/rows/row-keys.ts'
import { MapRows, commit, faults, openReplica, snapshotOf } from '../replica/rows.test-kit.ts'
import type { Space } from '../../../src/replica/space.ts'
import type { Frame, NodeId } from '../../../src/wire/frame-types.ts'
import { AntiEntropy } from '../../../src/anti-entropy/anti-entropy.ts'
import type { SyncLimits, SessionReport, SyncEvent, SyncOutput } from '../../../src/anti-entropy/outputs-and-limits.ts'

export const startMs = 1_800_000_000_000

export function nodeId(number: number): NodeId {
  return number.toString(16).padStart(16, String.fromCharCode(96 + Math.min(number, 6))) as NodeId
}

/** One node: its replica, rows and anti-entropy, and everything that it reported. */
export class Member {
  readonly node: NodeId
  rows: MapRows = new MapRows()
  replica: Replica
  space: Space
  sync: AntiEntropy
  readonly reports: SessionReport[] = []
  readonly events: SyncEvent[] = []
  readonly faults: string[] = []
  equal = 0
  /** True if the node has uncommitted writes. */
  unsaved = false
  readonly #fleet: Fleet
  #config: Partial<ReplicaConfig>
  /** The node whose state this member runs on: itself, unless it is a clone. */
  #identity: string
  /** True if the node has requested a new epoch. */
  isRenewing = false
  readonly scans: Map<
    number,
    { readonly rows: MapRows; readonly list: readonly (readonly [Uint8Array, Uint8Array])[]; at: number }
  > = new Map()

  constructor(fleet: Fleet, number: number, config: Partial<ReplicaConfig>) {
    this.#fleet = fleet
    this.#config = {
      ...config,
      changed: (change) => {
        if (change.kind === 'renew') this.isRenewing = true
        if (change.kind !== 'applied' || !change.own) return
        this.unsaved = true
        fleet.written.push(change.delta)
      },
    }
    this.node = this.#identity = nodeId(number)
    this.replica = openReplica(this.rows, this.node, this.#config)
    this.space = this.replica.open('s')
    this.sync = this.#open()
  }

  #open(): AntiEntropy {
    const { random, limits } = this.#fleet
    return new AntiEntropy({ node: this.node, replica: this.replica, random: random.fork(1), limits })
  }

  commit(): void {
    commit(this.replica, this.rows)
    this.unsaved = false
  }

  /**
   * Turns this member into a clone of another one's memory, taken while it runs: the same epoch under another
   * node id.
   */
  becomeCloneOf(other: Member): void {
    other.commit()
    this.rows = other.rows.clone()
    this.#identity = other.#identity
    const { epoch: _, ...rest } = this.#config
    this.#config = { ...rest, epoch: other.replica.origin.slice(16) }
    this.restart()
    this.space.history.recomputeAdvanced(this.replica.origin)
    this.#config = rest
  }

  renew(epoch: string): void {
    this.isRenewing = false
    this.replica.renew(epoch)
    this.sync.renewed(this.#fleet.nowMs)
  }

  /** Restarts as after a crash: uncommitted changes are lost. */
  restart(): void {
    this.#fleet.drop(this.node)
    this.isRenewing = false
    this.replica = openReplica(this.rows, this.#identity, this.#config)
    this.space = this.replica.open('s')
    this.sync = this.#open()
    this.scans.clear()
  }

  write(key: string, type: CrdtType, name: string, args: object = {}): void {
    const operation = type.operations[name]
    if (operation === undefined) throw new Error(`no ${name}`)
    this.replica.transact(this.space, { nowMs: this.#fleet.nowMs, agent: 'agent-7', reason: undefined }, (change) =>
      change.run(this.space.entry(key), type, operation, args as Record<string, unknown>),
    )
  }

  remove(key: string): void {
    this.replica.transact(this.space, { nowMs: this.#fleet.nowMs, agent: 'agent-7', reason: undefined }, (change) =>
      change.delete(this.space.entry(key), typeOf),
    )
  }

  /** Prunes as much of the log as is allowed. */
  prune(): void {
    this.commit()
    while (this.replica.prune(this.#fleet.nowMs + 1e9, { retentionMs: 0, retentionBytes: 0 }).more) this.commit()
    this.commit()
  }

  read(key: string, type: CrdtType): unknown {
    return type.read(this.space.entry(key).cells(type.id)).value
  }
}

interface Message {
  readonly from: NodeId
  readonly to: NodeId
  readonly frame: Frame
}

export interface FleetPlan {
  readonly members: number
  readonly seed?: number
  readonly limits?: Partial<SyncLimits>
  readonly config?: Partial<ReplicaConfig>
  /** Rows in a page of a scan. */
  readonly pageRows?: number
}

interface PageRead {
  readonly withoutRows: boolean
  readonly member: Member
  readonly sync: Member['sync']
  readonly scan: number
}

export class Fleet {
  nowMs: number = startMs
  readonly random: Prng
  readonly limits: Partial<SyncLimits>
  readonly members: readonly Member[]
  readonly pageRows: number
  /** Every frame that was delivered. */
  readonly sent: Message[] = []
  /** Frames in flight. */
  inFlight: Message[] = []
  /** Called for each frame before it arrives. Returns false to lose it. */
  filter: (message: Message) => boolean = () => true
  /** Every delta in the order of writing, which is a causal order. */
  readonly written: Delta[] = []
  #renewed = 0
  /** Whether members commit as soon as there is something to commit. */
  commits = true

  constructor({ members, seed = 1, limits = {}, config = {}, pageRows = 7 }: FleetPlan) {
    this.random = prng(seed)
    this.limits = limits
    this.pageRows = pageRows
    this.members = Array.from({ length: members }, (_, i) => new Member(this, i + 1, config))
  }

  member(node: NodeId): Member {
    const member = this.members.find((each) => each.node === node)
    if (member === undefined) throw new Error(`no ${node}`)
    return member
  }

  link(a: Member, b: Member): void {
    for (const [one, other] of [
      [a, b],
      [b, a],
    ] as const) {
      one.sync.linkUp(other.node, this.nowMs)
      one.sync.holds(other.node, new Set(other.replica.spaces.map(({ id }) => id)))
      this.collect(one)
    }
  }

  linkAll(): void {
    for (const a of this.members) for (const b of this.members) if (a.node < b.node) this.link(a, b)
  }

  unlink(a: Member, b: Member): void {
    a.sync.linkDown(b.node, this.nowMs)
    b.sync.linkDown(a.node, this.nowMs)
    this.inFlight = this.inFlight.filter(
      ({ from, to }) => !((from === a.node && to === b.node) || (from === b.node && to === a.node)),
    )
  }

  /** Closes all links of a node. */
  drop(node: NodeId): void {
    const member = this.member(node)
    for (const other of this.members) if (other !== member) this.unlink(member, other)
  }

  sendDigest(from: Member, to: Member): void {
    from.sync.sendDigests(to.node)
    this.collect(from)
  }

  /** Executes a member's outputs. */
  collect(member: Member): void {
    const { outputs } = member.sync
    while (outputs.length > 0) this.#obey(member, outputs.splice(0))
  }

  #obey(member: Member, outputs: readonly SyncOutput[]): void {
    for (const output of outputs) {
      switch (output.kind) {
        case 'send':
          this.inFlight.push({ from: member.node, to: output.to, frame: output.frame })
          break
        case 'scan': {
          const rows = member.rows.clone()
          member.scans.set(output.scan, { rows, list: rows.list(spaceRange(table[output.rows], output.space)), at: 0 })
          break
        }
        case 'more':
          // The driver would read the same page twice, and miss the next one.
          if (this.#pages.some((page) => page.sync === member.sync && page.scan === output.scan))
            throw new Error('a page was asked for while another one is read')
          this.#pages.push({ member, sync: member.sync, scan: output.scan, withoutRows: output.withoutRows === true })
          break
        case 'end-scan':
          member.scans.delete(output.scan)
          break
        case 'report':
          if (output.report.kind === 'session') member.reports.push(output.report)
          else if (output.report.kind === 'compared') {
            if (output.report.found !== 'equal') break
            member.equal++
            if (output.report.durable)
              member.replica.frontier.note(member.space.id, output.report.peer, member.space.vector)
          } else member.replica.frontier.note(member.space.id, output.report.peer, output.report.vector)
          break
        case 'event':
          member.events.push(output.event)
          break
        case 'fault':
          member.faults.push(output.message)
          break
      }
    }
  }

  /** The pending page reads. A restart replaces `sync` and numbers scans from 1 again, so it voids earlier reads. */
  readonly #pages: PageRead[] = []

  /** Stores one batch, or delivers one page or one frame, at random. Returns false when there is nothing to do. */
  step(): boolean {
    const waiting = this.commits ? this.members.filter(({ replica }) => replica.dirty) : []
    const kinds: (() => void)[] = []
    if (waiting.length > 0) kinds.push(() => this.#store(waiting[0] as Member))
    if (this.#pages.length > 0) kinds.push(() => this.#page())
    if (this.inFlight.length > 0) kinds.push(() => this.#deliver())
    const renewing = this.members.find(({ isRenewing }) => isRenewing)
    if (renewing !== undefined) kinds.push(() => this.#renew(renewing))
    if (kinds.length === 0) return false
    this.random.pick(kinds)()
    return true
  }

  #store(member: Member): void {
    member.commit()
    member.sync.stored(this.nowMs)
    this.collect(member)
  }

  #page(): void {
    const { member, sync, scan, withoutRows } = this.#pages.shift() as PageRead
    const running = member.scans.get(scan)
    if (running === undefined || sync !== member.sync) return
    const rows = withoutRows ? [] : running.list.slice(running.at, running.at + this.pageRows)
    running.at += rows.length
    member.sync.page(scan, rows, running.at >= running.list.length, running.rows, this.nowMs)
    this.collect(member)
  }

  #renew(member: Member): void {
    member.renew((++this.#renewed).toString(16).padStart(16, 'e'))
    this.collect(member)
  }

  #deliver(): void {
    const message = this.inFlight.shift() as Message
    if (!this.inFlight.some(({ from, to }) => from === message.from && to === message.to)) {
      const sender = this.member(message.from)
      if (sender.sync.drained(message.to, this.nowMs)) this.collect(sender)
    }
    if (!this.filter(message)) return
    this.sent.push(message)
    const to = this.member(message.to)
    to.sync.handle(message.from, message.frame, this.nowMs)
    this.collect(to)
  }

  /** Delivers until nothing is in flight. */
  settle(most: number = 100_000): void {
    for (let left = most; this.step(); left--) if (left === 0) throw new Error('it does not settle')
  }

  /** Lets time pass. Members wake up when their timers are due. */
  pass(ms: number): void {
    const endMs = this.nowMs + ms
    for (;;) {
      this.settle()
      const next = Math.min(...this.members.map(({ sync }) => sync.wakeAt))
      if (next > endMs) break
      this.nowMs = Math.max(this.nowMs, next)
      for (const member of this.members) {
        if (member.sync.wakeAt > this.nowMs) continue
        member.sync.timer(this.nowMs)
        this.collect(member)
      }
    }
    this.nowMs = endMs
  }

  /** The state that all members should reach, by the reference model. */
  oracle(): State {
    const state = new State()
    for (const delta of this.written) state.apply(delta)
    return state
  }

  frames(kind: Frame['kind']): Frame[] {
    return this.sent.filter(({ frame }) => frame.kind === kind).map(({ frame }) => frame)
  }
}

/** Changes a byte of a row behind the store's back. */
export function rot(rows: MapRows, key: Uint8Array, at: number, by: number): void {
  const name = binaryString(key)
  const row = rows.rows.get(name)
  if (row === undefined) throw new Error('no such row')
  const changed = row.slice()
  changed[at < 0 ? changed.length + at : at] = by
  rows.rows.set(name, changed)
}

/** Checks that members hold the bytes that the reference model gives, and lists the differences. */
export function differences(fleet: Fleet, members: readonly Member[] = fleet.members): string[] {
  const wanted = toHex(fleet.oracle().encode())
  return members.flatMap((member) => {
    member.commit()
    const found = faults(member.rows, member.space)
    if (toHex(snapshotOf(member.rows, member.space)) !== wanted) found.push('it holds another state')
    if (member.space.catchingUp) found.push('it is catching up')
    return found.map((fault) => `${member.node}: ${fault}`)
  })
}
