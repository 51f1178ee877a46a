/** Complete nodes with a join token, in one process and in virtual time. Stores are in memory, and work takes no time. */
import { fireNextTimer } from '../harness/virtual-time.ts'
import crypto, { randomBytes, type KeyObject } from 'node:crypto'
import { syncBuiltinESMExports } from 'node:module'
import { SkeinError } from '../../src/base/errors.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import type { Observer } from '../../src/node/observer-interface.ts'
import { Admission } from '../../src/node/security/admission.ts'
import { ephemeralIdentity } from '../../src/node/security/identity.ts'
import { newJoinToken, parseJoinToken } from '../../src/node/security/join-token.ts'
import { openComposed } from '../../src/open/features.ts'
import { openMemoryStore } from '../../src/store/memory-store.ts'
import type { NodeId } from '../../src/wire/frame-types.ts'
import { Lan, LanPort } from './network.ts'
import { boardCard, boardSpace } from './workload.ts'

// Every node verifies the voucher of every other. Doing that once for all of them saves most of a large fleet's start.
const { createPublicKey, verify } = crypto
const parsedKeys = new Map<string, KeyObject>()
const signers = new Map<string, KeyObject>()
Object.assign(crypto, {
  createPublicKey(input: crypto.PublicKeyInput): KeyObject {
    if (!Buffer.isBuffer(input.key)) return createPublicKey(input)
    const id = input.key.toString('latin1')
    const key = parsedKeys.get(id) ?? createPublicKey(input)
    parsedKeys.set(id, key)
    return key
  },
  verify(algorithm: null, bytes: Uint8Array, key: KeyObject, signature: Uint8Array): boolean {
    const id = Buffer.concat([signature, bytes]).toString('latin1')
    if (signers.get(id) !== key && verify(algorithm, bytes, key, signature)) signers.set(id, key)
    return signers.get(id) === key
  },
})
// Work takes no time here, and a node would make this system call for almost every message.
process.cpuUsage = () => ({ user: 0, system: 0 })
syncBuiltinESMExports()

/** A wait that takes this long has failed. */
export const patienceMs = 120_000

/** Moves the clocks forward. They stand still while a node has work, or loads a module. */
export async function elapse(ms: number): Promise<void> {
  const endMs = performance.now() + ms
  for (;;) {
    do await new Promise((resolve) => setImmediate(resolve))
    while (process.getActiveResourcesInfo().some((name) => /Immediate|FSReq|CloseReq/.test(name)))
    if (!fireNextTimer(endMs)) return
    while (fireNextTimer(performance.now()));
  }
}

/** Returns the milliseconds until the condition holds, or `patienceMs` if it never does. */
export async function elapseUntil(isDone: () => boolean, stepMs = 100): Promise<number> {
  let tookMs = 0
  for (; tookMs < patienceMs && !isDone(); tookMs += stepMs) await elapse(stepMs)
  return tookMs
}

async function finish<T>(work: Promise<T>): Promise<T> {
  let hasEnded = false
  const end = (): void => void (hasEnded = true)
  work.then(end, end)
  if ((await elapseUntil(() => hasEnded, 1)) === patienceMs)
    throw new Error(`a node took over ${patienceMs} ms to start or stop`)
  return work
}

export interface VirtualMember {
  readonly id: string
  readonly node: SkeinNode
  readonly port: LanPort
}

export class VirtualFleet {
  readonly lan = new Lan()
  hosts: readonly VirtualMember[] = []
  jobs: readonly VirtualMember[] = []
  /** Each time that a running host has declared a member dead. */
  readonly deaths: { readonly by: string; readonly of: string; readonly atMs: number }[] = []
  onApplied: ((node: string, dot: string, isOwn: boolean) => void) | undefined
  readonly #token = parseJoinToken(newJoinToken())
  #started = 0
  #written = 0

  get members(): readonly VirtualMember[] {
    return [...this.hosts, ...this.jobs]
  }

  /** Whether every host takes every other for alive. */
  get isWhole(): boolean {
    return this.hosts.every((host) =>
      this.hosts.every(
        ({ id }) => id === host.id || host.node.machine.membership.member(id as NodeId)?.state === 'alive',
      ),
    )
  }

  /**
   * Starts a node, and waits for it as `openNode` does. Hosts join through the first one. A job has neither a disk nor
   * an address, as in `skein run`, and is given the address of one host.
   */
  async start(kind: 'hosts' | 'jobs'): Promise<VirtualMember> {
    const index = this.#started++
    const isJob = kind === 'jobs'
    const identity = ephemeralIdentity()
    const admission = new Admission(this.#token, identity, isJob ? undefined : 'unused')
    // Nothing restarts here, so the keys need no file.
    admission.save = () => undefined
    const port = new LanPort(this.lan, isJob ? [] : [`ws://10.0.${index >> 8}.${index & 255}:7400`], admission)
    const join = this.hosts[isJob ? index % this.hosts.length : 0]?.port.addresses ?? []
    const node = await finish(
      openComposed({
        store: openMemoryStore(),
        node: identity.node,
        agent: `agent-${index}`,
        name: `node-${index}`,
        durability: 'memory',
        retention: { retentionMs: 86_400_000, retentionBytes: 64 << 20 },
        cacheBytes: 32 << 20,
        randomId: () => randomBytes(8).toString('hex'),
        now: Date.now,
        observer: this.#observerOf(identity.node, port),
        network: {
          zone: '',
          fleet: '0123456789abcdef',
          holds: () => true,
          spaces: ['*'],
          isDiskless: isJob,
          join,
          admission,
          transports: [port],
        },
      }),
    )
    await finish(node.firstCatchUp.whenJoinedOrStalled(30_000))
    const nameDeadlineMs = performance.now() + 3000
    await elapseUntil(() => node.machine.names.borrower?.isPending !== true || performance.now() >= nameDeadlineMs, 5)
    const member = { id: identity.node, node, port }
    this[kind] = [...this[kind], member]
    return member
  }

  #observerOf(id: string, port: LanPort): Observer {
    return {
      applied: ({ space, delta, own }) => {
        if (space.name === boardSpace) this.onApplied?.(id, `${delta.origin} ${delta.seq}`, own)
      },
      event: (event) => {
        if (event.kind === 'member' && event.member.state === 'dead' && port.hasPower && port.addresses.length > 0)
          this.deaths.push({ by: id, of: event.member.node, atMs: performance.now() })
      },
      broken(error) {
        if (!port.hasPower) return
        queueMicrotask(() => {
          throw error
        })
      },
    }
  }

  /** Writes a new record, and returns its key. */
  write({ node }: VirtualMember, space = boardSpace): string {
    const key = `card-${this.#written++}`
    void node.space(space).record(key).set(boardCard)
    return key
  }

  async endJob(job: VirtualMember): Promise<void> {
    this.jobs = this.jobs.filter((other) => other !== job)
    await finish(job.node.close())
  }

  cutPower(host: VirtualMember): void {
    this.hosts = this.hosts.filter((other) => other !== host)
    host.port.hasPower = false
    host.node.halt(new SkeinError('closed', 'the power has failed'))
    host.node.close().catch(() => undefined)
  }
}
