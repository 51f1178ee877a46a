/** Makes a node's conditional writes wait for their turns. */
import { anyVersion } from '../../base/based-on-validation.ts'
import { utf8Length } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { checkVersion } from '../../crdt/based-on.ts'
import type { Held } from '../../crdt/handles/with-claim.ts'
import { isKey } from '../../crdt/handles/write-settings.ts'
import { isConditionalOperation } from '../../crdt/types/all-types.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import type { Transaction } from '../../node/api/transaction.ts'
import type { ConditionalWrite, NodeHooks, PlannedOperation, Turn } from '../../node/hooks.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { Space } from '../../replica/space.ts'
import { maxKeyBytes, type TurnKeys } from '../messages.ts'
import { maxWaitMs, timeoutMs } from '../timing.ts'
import { TurnProtocol } from '../turn-protocol.ts'

export function coordinationHooks(node: SkeinNode): WriteTurns {
  return new WriteTurns({
    protocol: node.machine.attach((context) => new TurnProtocol(context)),
    isOpen: node.core.isOpen,
    handleOf: (space, agent) => node.handleOf(space, { agent, durability: 'memory' }),
    planStep: () => node.driver.wrote(),
  })
}

interface TurnHost {
  readonly protocol: TurnProtocol
  readonly isOpen: () => boolean
  /** Returns a handle that writes without a turn. */
  handleOf(space: Space, agent: string): SpaceHandle
  /** Makes the machine take a step after the current synchronous work. */
  planStep(): void
}

export class WriteTurns implements NodeHooks {
  /** The conditional writes that have changed the state since the node started, while it had peers. */
  readonly counts: { confirmed: number; unconfirmed: number } = { confirmed: 0, unconfirmed: 0 }
  readonly pauses: Set<Promise<void>> = new Set()
  readonly host: TurnHost

  constructor(host: TurnHost) {
    this.host = host
  }

  turnFor(space: Space, write: ConditionalWrite): Turn {
    return new WriteTurn(this, space, write)
  }

  /** Lets the calls that have begun finish, as if they had not needed to wait. */
  async closing(): Promise<void> {
    for (const endMs = performance.now() + maxWaitMs; this.pauses.size > 0 && performance.now() < endMs;) {
      await Promise.all(this.pauses)
      await new Promise(setImmediate)
    }
  }

  stop(): void {
    this.host.protocol.close()
  }
}

class WriteTurn implements Turn {
  isConfirmed = true
  readonly #turns: WriteTurns
  readonly #space: Space
  readonly #write: ConditionalWrite
  /** The keys for which the call has last waited, or has the turn. */
  #keys: TurnKeys | undefined
  #giveUpAtMs: number | undefined

  constructor(turns: WriteTurns, space: Space, write: ConditionalWrite) {
    this.#turns = turns
    this.#space = space
    this.#write = write
  }

  wait(): Promise<void> | undefined {
    const { host, pauses } = this.#turns
    if (!host.isOpen() || this.#space.deleted) return (this.#keys = undefined)
    const handle = host.handleOf(this.#space, this.#write.agent)
    const tickets = host.protocol.ticketsOf(this.#space)
    const { keys, isComplete } = keysOf(handle, this.#write)
    const earlierKeys = this.#keys
    this.#keys = undefined
    this.isConfirmed = true
    host.planStep()
    if (keys.written.length + keys.read.length === 0) return earlierKeys && void tickets.withdraw(earlierKeys)
    if (isStale(handle, this.#space, this.#write)) return void tickets.rejected(keys)
    this.#keys = keys
    const woken = Promise.withResolvers<void>()
    const isConfirmed = tickets.enter(keys, woken.resolve)
    const leftMs = (this.#giveUpAtMs ??= performance.now() + maxWaitMs) - performance.now()
    this.isConfirmed = isConfirmed === true && isComplete
    if (isConfirmed !== undefined || leftMs <= 0) return undefined
    // The timer also keeps the process running, which those of the machine do not.
    const timer = setTimeout(woken.resolve, leftMs)
    const pause = woken.promise.then(() => {
      clearTimeout(timer)
      pauses.delete(pause)
    })
    pauses.add(pause)
    return pause
  }

  end(hasWritten: boolean): void {
    const { host, counts } = this.#turns
    const keys = this.#keys
    this.#keys = undefined
    if (keys === undefined || this.#space.deleted) return
    const tickets = host.protocol.ticketsOf(this.#space)
    if (hasWritten) {
      counts[this.isConfirmed ? 'confirmed' : 'unconfirmed']++
      tickets.wrote(keys)
    } else tickets.withdraw(keys)
    host.planStep()
  }
}

/** Returns the keys on which another node's write could race with this one, as far as they fit into a request. */
function keysOf(
  handle: SpaceHandle,
  { operations, versions = {} }: ConditionalWrite,
): { readonly keys: TurnKeys; readonly isComplete: boolean } {
  const based = new Set(Object.keys(versions).filter((key) => versions[key] !== anyVersion))
  const racing = operations.filter((operation) => based.has(operation.key) || canRace(handle, operation))
  const written = new Set(racing.map(({ key }) => key))
  const read = operations.length === 0 ? [] : [...based].filter((key) => !written.has(key))
  let freeBytes = maxKeyBytes
  // A key has a header of up to 3 bytes.
  const fits = (key: string): boolean => isKey(key) && (freeBytes -= 3 + utf8Length(key)) >= 0
  return {
    keys: { written: [...written].sort().filter(fits), read: read.sort().filter(fits) },
    isComplete: freeBytes >= 0,
  }
}

/** Reports whether this node already knows that it must reject the write. */
function isStale(handle: SpaceHandle, { vector }: Space, { versions = {} }: ConditionalWrite): boolean {
  try {
    for (const [key, version] of Object.entries(versions)) checkVersion(handle.entry(key), version, vector)
    return false
  } catch (error) {
    if (error instanceof SkeinError) return true
    throw error
  }
}

const rollback = new Error('the trial is rolled back')

/** Tries the operation, and writes nothing. One that fails here needs no turn. */
function canRace(handle: SpaceHandle, operation: PlannedOperation): boolean {
  if (!isConditionalOperation(operation.type, operation.op)) return false
  let isRace = false
  try {
    handle.transact((tx) => {
      isRace = takesSomething(tx, operation, handle.nowMs())
      throw rollback
    })
  } catch (error) {
    if (error !== rollback && !(error instanceof SkeinError)) throw error
  }
  return isRace
}

/** A holder that renews its claim in good time takes nothing, since every other node still rejects an acquisition. */
function takesSomething(tx: Transaction, { key, type = '', op, ...args }: PlannedOperation, nowMs: number): boolean {
  if (type !== 'claim') return tx.run(key, type, op, args).changed
  const before = tx.claim(key).get().value
  const { fence, until } = tx.run(key, type, op, args).result as Held
  return fence !== before.fence || before.until - nowMs < Math.min(timeoutMs, (until - nowMs) / 4)
}
