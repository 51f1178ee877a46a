/** The turn for which a caller's conditional write waits, or its read of the latest value. */
import type { TurnKeys } from '../../base/collections/turn-queue.ts'
import { dryRun } from '../../base/dry-run.ts'
import { anyVersion, versionsOf, type BasedOn } from '../../base/based-on-validation.ts'
import { SkeinError } from '../../base/errors.ts'
import { isKey } from '../../handles/write-settings.ts'
import { isConditionalOperation } from '../../crdt/types/all-types.ts'
import type { PlannedWrite, TurnToken, WriteTurn } from '../../node/hooks.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { Space } from '../../replica/space.ts'
import { agentOf, hasPermission, type Caller } from '../auth/authorize.ts'
import { runInTransaction, type KeyedOperation } from './client-transaction.ts'
import { defaultTimeoutMs } from './write-concern.ts'

/**
 * How long a request with a deadline waits for missed writes. Its client repeats it until its own timeout, and may try
 * another node meanwhile.
 */
const attemptTimeoutMs = 250

interface TurnArguments {
  readonly space: string
  readonly key?: string
  readonly basedOn?: BasedOn
  readonly announce?: readonly string[]
  readonly agent?: string
  readonly local?: boolean
  readonly allowReserved?: boolean
  readonly allowRaces?: boolean
  readonly deadline?: number
  readonly timeoutMs?: number
}

/** Returns undefined if the request is neither conditional nor announced, or asks for the local state. */
export function turnOf(
  node: SkeinNode,
  caller: Caller,
  operations: readonly KeyedOperation[],
  request: TurnArguments,
  session?: string,
  retry?: TurnKeys,
): RequestTurn | undefined {
  const { key, basedOn, announce: announced = [], local } = request
  if (local === true) return undefined
  const versions = basedOn === undefined ? undefined : versionsOf(basedOn, key)
  // Skein's own packages check that an entry still exists before they merge into it. That has no winner.
  const isBased =
    versions !== undefined &&
    (request.allowRaces !== true || Object.values(versions).some((version) => version !== anyVersion))
  const isConditional = isBased || operations.some(({ type, op }) => isConditionalOperation(type, op))
  if (!isConditional && announced.length === 0) return undefined
  const agent = agentOf(caller, request.agent) ?? node.settings.agent
  const timeoutMs = request.deadline === undefined ? (request.timeoutMs ?? defaultTimeoutMs) : attemptTimeoutMs
  const mayWrite =
    operations.length + announced.length > 0 ||
    Object.keys(versions ?? {}).some((read) => hasPermission(caller, 'write', request.space, read))
  const write = {
    operations,
    versions,
    announced,
    agent,
    timeoutMs,
    stage: runInTransaction,
    caller: versions && session,
    token: turnTokenOf(caller, mayWrite),
    retry: versions && session !== undefined ? retry && permittedKeys(caller, request.space, retry) : undefined,
  }
  return new RequestTurn(node, request, write, mayWrite)
}

/** `mayWrite` says whether the caller may write any entry of its call. */
export function turnTokenOf({ id, grants }: Caller, mayWrite: boolean): TurnToken | undefined {
  return grants === undefined ? undefined : { id, isReader: !mayWrite }
}

/** A caller must not hold a turn on keys that it could not name in a write. */
function permittedKeys(caller: Caller, space: string, { written, read }: TurnKeys): TurnKeys {
  return {
    written: written.filter((key) => isKey(key) && hasPermission(caller, 'write', space, key)),
    read: read.filter((key) => isKey(key) && hasPermission(caller, 'read', space, key)),
  }
}

/**
 * Waits until this node has the writes that have had their turn on a key. Like a write, it goes on alone if other nodes
 * do not answer. Another node may have only just created the space, so a caller that may write the key creates it too.
 */
export async function awaitLatest(node: SkeinNode, caller: Caller, space: string, key: string): Promise<void> {
  const mayWrite = hasPermission(caller, 'write', space, key)
  if (node.replica.find(space) === undefined && !mayWrite) return
  const token = turnTokenOf(caller, mayWrite)
  const read = { operations: [], versions: undefined, awaited: [key], agent: node.settings.agent, token }
  const turn = new RequestTurn(node, { space }, read)
  try {
    for (let pause = turn.wait(); pause !== undefined; pause = turn.wait()) await pause
  } finally {
    turn.end(false)
  }
}

/** Stands for the node's turn, which can be asked for only once the space exists. */
export class RequestTurn implements WriteTurn {
  /**
   * Why the wait has failed. The write throws it, not `wait`, so that a repeated request still gets its stored response
   * and its session stays in order.
   */
  failure: SkeinError | undefined
  readonly #node: SkeinNode
  readonly #request: TurnArguments
  readonly #write: PlannedWrite
  readonly #mayCreateSpace: boolean
  #space: Space | undefined
  #turn: WriteTurn | undefined

  constructor(node: SkeinNode, request: TurnArguments, write: PlannedWrite, mayCreateSpace: boolean = true) {
    this.#mayCreateSpace = mayCreateSpace
    this.#node = node
    this.#request = request
    this.#write = write
  }

  get hasPeers(): boolean {
    return this.#node.machine.hasPeers
  }

  get withoutTurn(): boolean {
    return this.hasPeers && (this.#turn?.withoutTurn ?? true)
  }

  wait(): Promise<void> | undefined {
    if (this.failure !== undefined) return undefined
    const space = this.#node.replica.find(this.#request.space) ?? this.#createSpace()
    if (space !== this.#space || this.#turn === undefined) this.#turn = space && this.#node.turnFor(space, this.#write)
    this.#space = space
    try {
      return this.#turn?.wait()
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'catching_up') throw error
      this.failure = error
      return undefined
    }
  }

  /** A request that may never run creates no space. */
  prepare(): void {
    const space = this.#node.replica.find(this.#request.space)
    if (space !== undefined) this.#node.turnFor(space, this.#write)?.prepare()
  }

  end(hasWritten: boolean): void {
    this.#turn?.end(hasWritten)
  }

  /** Creates the space only if the write can succeed, because a rejected write must leave no space behind. */
  #createSpace(): Space | undefined {
    const { replica } = this.#node
    const { operations, versions = {}, agent } = this.#write
    const { allowReserved = false, deadline = Infinity } = this.#request
    if (!this.#mayCreateSpace || !this.#node.machine.hasPeers || this.#node.now() > deadline) return undefined
    try {
      const handle = this.#node
        .servedSpace(this.#request.space)
        .withOnly({ agent, basedOn: versions, allowReserved, skipsTurn: true })
      dryRun(handle, (tx) => runInTransaction(tx, operations))
      return replica.find(this.#request.space)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
    }
    const space = replica.find(this.#request.space)
    if (space !== undefined) replica.discardSpace(space)
    return undefined
  }
}
