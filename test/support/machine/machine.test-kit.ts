/** A synchronous test driver for several state machines. */
import { prng } from '../../../src/base/prng.ts'
import type { RowRange } from '../../../src/base/row-interfaces.ts'
import type { CrdtType } from '../../../src/crdt/crdt-type-interface.ts'
import { register } from '../../../src/crdt/types/register.ts'
import { MapRows } from '../replica/rows.test-kit.ts'
import { decodePacket, encodePacket } from '../../../src/wire/codec.ts'
import type { Frame } from '../../../src/wire/frame-types.ts'
import { Machine } from '../../../src/node/machine/machine.ts'
import { rangeOfScan, type Input, type MachineConfig, type Output } from '../../../src/node/machine/input-output.ts'
import { BudgetRights } from '../../../src/budgets/escrow-transfer-scheduler.ts'
import { ConflictProtocol } from '../../../src/conflicts/protocol.ts'

/** A link whose sender has a large send buffer: it takes all messages at once, and delivers them at its rate. */
export interface SlowLink {
  readonly bytesPerSecond: number
  readonly delayMs: number
}

/** One direction of a slow link. */
interface Pipe {
  freeAtMs: number
  readonly messages: { readonly arrivesAtMs: number; readonly at: number; readonly input: Input }[]
}

/** Machines connected by lossless links, which are instant unless `slowLink` is set. */
export class TestCluster {
  readonly machines: Machine[] = []
  readonly #rows: MapRows[] = []
  readonly #ends = new Map<string, { at: number; link: number }>()
  readonly #queue: { at: number; input: Input }[] = []
  nowMs = 1_800_000_000_000
  #links = 1
  #renewed = 0
  readonly #storing = new Set<number>()
  readonly #scans = new Map<string, { readonly rows: MapRows; readonly range: RowRange }>()
  readonly #cut = new Set<number>()
  readonly #brokenLinks = new Set<string>()
  /** All outputs, with the index of their machine. */
  readonly outputs: { at: number; output: Output }[] = []
  readonly skews: number[] = []
  /** The queued inputs of suspended nodes. */
  readonly stopped: Map<number, Input[]> = new Map<number, Input[]>()
  /** If set, a batch is stored only in the next time step. */
  isSlow = false
  /** How many frames a node can handle in one time step. Further messages wait, as in a socket's receive buffer. */
  framesPerTick: number = Infinity
  readonly #inboxes = new Map<number, { handledFrames: number; readonly waiting: (Input & { kind: 'message' })[] }>()
  /** For how long an incoming link occupies its node, which handles nothing else meanwhile. */
  handshakeMs = 0
  readonly #busy = new Map<number, { untilMs: number; readonly waiting: Input[] }>()
  /** Applies to all links, in both directions. */
  slowLink: SlowLink | undefined
  /** The bytes that were sent to each node. */
  readonly receivedBytes: Map<number, number> = new Map<number, number>()
  readonly #pipes = new Map<string, Pipe>()
  /** Resolves an address, as dialled by `from`, to a node index. */
  resolveAddress: (address: string, from: number) => number = (address) => Number(address.slice(5))
  readonly #later: { at: number; input: Input }[] = []

  faults(): string[] {
    return this.outputs.flatMap(({ at, output }) => (output.kind === 'fault' ? [`${at} ${output.code}`] : []))
  }

  add(more: Partial<MachineConfig> = {}): Machine {
    const at = this.machines.length
    const rows = new MapRows()
    const machine = new Machine({
      node: (at + 1).toString(16).padStart(16, '0'),
      epoch: (at + 1).toString(16).padStart(16, 'f'),
      rows,
      cacheBytes: 1_000_000,
      retention: { retentionMs: 1e12, retentionBytes: 1e12 },
      fleet: '00000000000000aa',
      address: `node-${at}`,
      join: this.machines.map((_, other) => `node-${other}`),
      zone: '',
      roster: [],
      random: prng(at),
      holds: () => true,
      ...more,
    })
    this.attachProtocols(machine)
    this.machines.push(machine)
    this.#rows.push(rows)
    this.feed(at, { kind: 'timer' })
    return machine
  }

  /** As on a real node, this precedes the first step, so that a protocol sees every link come up. */
  protected attachProtocols(machine: Machine): void {
    machine.attach((context) => new BudgetRights(context))
    machine.attach((context) => new ConflictProtocol(context))
  }

  requestRights(at: number, key: string, needed: number): void {
    const machine = this.machines[at] as Machine
    machine.protocolOf(BudgetRights).low(machine.replica.open('s'), key, needed)
    this.feed(at, { kind: 'local' })
  }

  /** Steps a node's clock, and notifies its replica as the driver would. */
  setClock(at: number, skewMs: number): void {
    this.machines[at]?.replica.wall.set(skewMs - (this.skews[at] ?? 0))
    this.skews[at] = skewMs
    // Timers that were planned before still fire.
    this.#later.push({ at, input: { kind: 'timer' } })
  }

  /** Partitions a node: closes all its links, and rejects new ones. */
  partition(at: number): void {
    this.#cut.add(at)
    this.#closeLinks((from, to) => from === at || to === at)
  }

  /** Closes the link between two nodes. They may reconnect. */
  closeLink(a: number, b: number): void {
    this.#closeLinks((from, to) => (from === a && to === b) || (from === b && to === a))
  }

  /** Drops all further messages between two nodes, and rejects their dials. Their link stays open until it times out. */
  breakLink(a: number, b: number): void {
    this.#brokenLinks.add(`${a}/${b}`).add(`${b}/${a}`)
  }

  repairLinks(): void {
    this.#closeLinks((from, to) => this.#brokenLinks.has(`${from}/${to}`))
    this.#brokenLinks.clear()
  }

  #closeLinks(isAffected: (from: number, to: number) => boolean): void {
    for (const [name, end] of this.#ends) {
      const [from, link] = name.split('/').map(Number) as [number, number]
      if (!isAffected(from, end.at)) continue
      this.#ends.delete(name)
      this.#queue.push({ at: from, input: { kind: 'closed', link } })
    }
    this.#run()
  }

  /** Heals the partition of a node. */
  heal(at: number): void {
    this.#cut.delete(at)
  }

  resume(at: number): void {
    const waited = this.stopped.get(at) ?? []
    this.stopped.delete(at)
    for (const input of waited) this.feed(at, input)
  }

  /** Advances the time in steps. */
  advanceMs(ms: number, stepMs: number = 100): void {
    for (const until = this.nowMs + ms; this.nowMs < until;) {
      this.nowMs += stepMs
      for (const { messages } of this.#pipes.values()) {
        const pending = messages.findIndex(({ arrivesAtMs }) => arrivesAtMs > this.nowMs)
        this.#queue.push(...messages.splice(0, pending === -1 ? Infinity : pending))
      }
      this.#queue.push(...this.#later.splice(0))
      for (const [at, { untilMs, waiting }] of this.#busy)
        if (untilMs <= this.nowMs) for (const input of waiting.splice(0)) this.#step(at, input)
      for (const [at, inbox] of this.#inboxes) {
        inbox.handledFrames = Math.max(0, inbox.handledFrames - this.framesPerTick)
        this.#deliver(at)
      }
      for (const [at, machine] of this.machines.entries()) {
        if (machine.wakeAt <= this.nowMs + (this.skews[at] ?? 0)) this.#queue.push({ at, input: { kind: 'timer' } })
      }
      this.#run()
    }
  }

  /** Sends frames over the link between two nodes, as if the first had sent them. */
  send(from: number, to: number, frames: readonly Frame[]): void {
    for (const [name, end] of this.#ends) {
      if (!name.startsWith(`${from}/`) || end.at !== to) continue
      this.feed(to, { kind: 'message', link: end.link, bytes: encodePacket(frames) })
      return
    }
    throw new Error(`no link from ${from} to ${to}`)
  }

  feed(at: number, input: Input): void {
    this.#queue.push({ at, input })
    this.#run()
  }

  #run(): void {
    while (this.#queue.length > 0) for (const { at, input } of this.#queue.splice(0)) this.#step(at, input)
  }

  #step(at: number, input: Input): void {
    const waits = this.stopped.get(at)
    if (waits !== undefined) return void waits.push(input)
    const busy = this.#busy.get(at)
    if (busy !== undefined && busy.untilMs > this.nowMs) return void busy.waiting.push(input)
    if (input.kind === 'opened' && !input.outgoing && this.handshakeMs > 0)
      this.#busy.set(at, { untilMs: this.nowMs + this.handshakeMs, waiting: [] })
    if (input.kind !== 'message' || this.framesPerTick === Infinity) return this.#handle(at, input)
    const inbox = this.#inboxes.get(at) ?? { handledFrames: 0, waiting: [] }
    this.#inboxes.set(at, inbox)
    inbox.waiting.push(input)
    this.#deliver(at)
  }

  #deliver(at: number): void {
    const inbox = this.#inboxes.get(at)
    if (inbox === undefined) return
    while (inbox.handledFrames < this.framesPerTick) {
      const message = inbox.waiting.shift()
      if (message === undefined) return
      inbox.handledFrames += decodePacket(message.bytes).frames.length
      this.#handle(at, message)
    }
  }

  #handle(at: number, input: Input): void {
    const machine = this.machines[at] as Machine
    if (input.kind === 'stored') this.#storing.delete(at)
    this.execute(at, machine.handle(input, this.nowMs + (this.skews[at] ?? 0)))
  }

  #transmit(at: number, input: Input & { kind: 'message' }): void {
    this.receivedBytes.set(at, (this.receivedBytes.get(at) ?? 0) + input.bytes.length)
    if (this.slowLink === undefined) return void this.#queue.push({ at, input })
    const name = `${at}/${input.link}`
    const pipe = this.#pipes.get(name) ?? { freeAtMs: 0, messages: [] }
    this.#pipes.set(name, pipe)
    pipe.freeAtMs = Math.max(pipe.freeAtMs, this.nowMs) + (1000 * input.bytes.length) / this.slowLink.bytesPerSecond
    pipe.messages.push({ arrivesAtMs: pipe.freeAtMs + this.slowLink.delayMs, at, input })
  }

  execute(at: number, outputs: readonly Output[]): void {
    const machine = this.machines[at] as Machine
    for (const output of outputs) {
      this.outputs.push({ at, output })
      switch (output.kind) {
        case 'dial': {
          const other = this.resolveAddress(output.address, at)
          if (this.#cut.has(at) || this.#cut.has(other) || this.#brokenLinks.has(`${at}/${other}`)) {
            this.#queue.push({ at, input: { kind: 'closed', link: output.link } })
            break
          }
          const link = 2 * this.#links++ + 1
          this.#ends.set(`${at}/${output.link}`, { at: other, link })
          this.#ends.set(`${other}/${link}`, { at, link: output.link })
          this.#queue.push({ at: other, input: { kind: 'opened', link, outgoing: false } })
          this.#queue.push({ at, input: { kind: 'opened', link: output.link, outgoing: true } })
          break
        }
        case 'send': {
          const end = this.#ends.get(`${at}/${output.link}`)
          if (end === undefined || this.#brokenLinks.has(`${at}/${end.at}`)) break
          this.#transmit(end.at, { kind: 'message', link: end.link, bytes: output.bytes })
          this.#queue.push({ at, input: { kind: 'drained', link: output.link } })
          break
        }
        case 'close': {
          const end = this.#ends.get(`${at}/${output.link}`)
          if (end === undefined) break
          this.#ends.delete(`${at}/${output.link}`)
          this.#ends.delete(`${end.at}/${end.link}`)
          this.#queue.push({ at: end.at, input: { kind: 'closed', link: end.link } })
          break
        }
        case 'persist': {
          // One batch at a time, as on a disk.
          if (this.#storing.has(at)) break
          const batch = machine.replica.takeBatch(this.#rows[at] as MapRows)
          if (batch > 0) this.#storing.add(at)
          if (batch > 0) (this.isSlow ? this.#later : this.#queue).push({ at, input: { kind: 'stored', batch } })
          break
        }
        case 'scan': {
          const rows = (this.#rows[at] as MapRows).clone()
          this.#scans.set(`${at}/${output.scan}`, { rows, range: rangeOfScan(output) })
          break
        }
        case 'more': {
          const scan = this.#scans.get(`${at}/${output.scan}`)
          if (scan === undefined) break
          const rows = output.withoutRows === true ? [] : scan.rows.list(scan.range)
          this.#queue.push({ at, input: { kind: 'page', scan: output.scan, rows, done: true, snapshot: scan.rows } })
          break
        }
        case 'renew':
          this.#queue.push({
            at,
            input: { kind: 'epoch', epoch: (++this.#renewed).toString(16).padStart(16, 'e') },
          })
          break
        default:
          break
      }
    }
  }
}

export function write(
  cluster: TestCluster,
  at: number,
  key: string,
  type: CrdtType,
  name: string,
  args: object,
  more: { readonly agent?: string; readonly ttlMs?: number; readonly space?: string } = {},
): void {
  const { replica } = cluster.machines[at] as Machine
  const operation = type.operations[name]
  if (operation === undefined) throw new Error(`no ${name}`)
  const space = replica.open(more.space ?? 's')
  const nowMs = cluster.nowMs + (cluster.skews[at] ?? 0)
  replica.transact(space, { nowMs, agent: more.agent ?? 'a', reason: undefined }, (change) =>
    change.run(space.entry(key), type, operation, args as Readonly<Record<string, unknown>>, more.ttlMs),
  )
}

export function set(cluster: TestCluster, at: number, key: string, value: unknown): void {
  write(cluster, at, key, register, 'set', { value })
  cluster.feed(at, { kind: 'local' })
}

export function valueAt(cluster: TestCluster, at: number, key: string): unknown {
  const space = cluster.machines[at]?.replica.find('s')
  return space && register.read(space.entry(key).cells(register.id)).value
}
