/** The writes and decisions of simulated agents, and what their callers observe. */
import { SkeinError } from '../../../src/base/errors.ts'
import type { Choice } from '../../../src/conflicts/record/choice.ts'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import { recordKey } from '../../../src/conflicts/system-keys.ts'
import { checkVersion, markReads, noteConditionalWrites } from '../../../src/crdt/based-on.ts'
import type { ChangeSet } from '../../../src/crdt/change-set.ts'
import type { Dot, ReadonlyVector } from '../../../src/crdt/version-vector.ts'
import { keepWhole } from '../../../src/crdt/whole-transaction.ts'
import { stage } from '../../../src/node/api/transaction.ts'
import type { PlannedOperation, PlannedWrite } from '../../../src/node/hooks.ts'
import type { Space } from '../../../src/replica/space.ts'
import type { CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import { extensionOf, simulateTurn } from '../../../packages/testing/sim/conditional-writes.ts'
import type { Host, NodeRun } from '../../../packages/testing/sim/node-driver.ts'
import type { Committed } from '../../../src/replica/replica.ts'
import type { Operation } from '../../support/conflicts/conflicts-in-use.test-model.ts'
import { conditionalKeys } from '../../support/races/programs.ts'
import { observers } from '../checkers/conflicts.ts'

interface Caller {
  readonly host: Host
  readonly space: Space
}

export interface Call extends Caller, Pick<PlannedWrite, 'caller' | 'retry'> {
  readonly operations: readonly PlannedOperation[]
  /** Its `basedOn`. */
  readonly versions: Readonly<Record<string, string>>
  /** What the node had when the agent read those versions. */
  readonly readVector: ReadonlyVector
  readonly ttlMs?: number | undefined
  /** It has `local: true`. */
  readonly isLocal?: boolean
}

interface Decision extends Caller {
  readonly shown: Conflict
  readonly choice: Choice
}

export interface Outcome {
  readonly startedMs: number
  readonly endedMs: number
  /** What the node had when the call ended. */
  readonly vector: ReadonlyVector
  /** Undefined if it wrote nothing. */
  readonly dot: Dot | undefined
  readonly withoutTurn: boolean
  /** Whether a bulk transfer into the node advanced during the call. */
  readonly sawTransfer: boolean
  /** Whether the node was already waiting for missed writes when the call began. */
  readonly joinedCatchUp: boolean
  readonly error: SkeinError | undefined
}

export interface EndedCall extends Call, Outcome {}
export interface EndedDecision extends Decision, Outcome {}

export function agentOf({ index }: Host): string {
  return `agent-${index}`
}

export function takesTurn({ operations, versions, isLocal }: Call): boolean {
  return isLocal !== true && Object.keys(versions).length + conditionalKeys(operations, versions).length > 0
}

/** Makes a call as a node's `transact` does. `then` is not called if the process ends first. */
export function makeCall(context: CheckerContext, call: Call, then: (ended: EndedCall) => void): void {
  const { host, space, operations, versions, ttlMs, caller, retry } = call
  const { machine, conflicts } = host.current as NodeRun
  const { replica } = machine
  const agent = agentOf(host)
  const settings = ttlMs === undefined ? {} : { ttlMs }
  const isLeaving = (): boolean => (machine.departure ?? 'none') !== 'none'
  const write = (change: ChangeSet): void => {
    // A node that is leaving its fleet accepts no write.
    if (isLeaving()) return
    for (const [key, version] of Object.entries(versions))
      checkVersion(space.entry(key), version, space.vector, change.nowMs)
    markReads(change, versions)
    stage(
      { space, change, rejections: [], extensionOf },
      (tx) => {
        for (const { key, type, op, ...args } of operations) {
          if (type === undefined) tx.delete(key)
          else tx.run(key, type, op, args)
        }
      },
      settings,
    )
    keepWhole(change)
    noteConditionalWrites(change, versions, (key) => space.entry(key))
    conflicts.of(space).admit(change)
  }
  const commit = (): Committed<void> => replica.transact(space, { nowMs: host.nowMs, agent, reason: undefined }, write)
  /** The oracle for conflicts must see each write, to know which hidden values it has dropped. */
  const commitObserved = (): Committed<void> => {
    const { oracle, node } = observers.get(space) ?? {}
    if (oracle === undefined || node === undefined || isLeaving()) return commit()
    const observed = operations.map(({ key, type, op, ...args }) => ({ key, type, op, args, ...settings }) as Operation)
    return oracle.write(
      node,
      observed,
      new Map(Object.keys(versions).map((key) => [key, oracle.read(node, key)])),
      commit,
    )
  }
  const planned = takesTurn(call) ? { operations, versions, agent, caller, retry } : undefined
  commitInTurn(context, call, planned, commitObserved, (outcome) => then({ ...call, ...outcome }))
}

/** Decides as a node's `conflicts.resolve` does. */
export function makeDecision(context: CheckerContext, decision: Decision, then: (ended: EndedDecision) => void): void {
  const { host, space, shown, choice } = decision
  const { id, revision, keys } = shown
  const agent = agentOf(host)
  const commit = ({ machine, conflicts }: NodeRun): Committed<void> => {
    if ((machine.departure ?? 'none') !== 'none') throw new SkeinError('busy', 'the node is leaving its fleet')
    return conflicts.of(space).decisions.resolve(id, { choice, revision, agent, reason: undefined }, host.nowMs)
  }
  const planned = { operations: [], versions: undefined, announced: [recordKey(id), ...keys], agent }
  commitInTurn(context, decision, planned, commit, (outcome) => then({ ...decision, ...outcome }))
}

/** Without `planned`, it commits at once. */
function commitInTurn(
  context: CheckerContext,
  { host, space }: Caller,
  planned: PlannedWrite | undefined,
  commit: (run: NodeRun) => Committed<void>,
  then: (outcome: Outcome) => void,
): void {
  const { machine, turns } = host.current as NodeRun
  const startedMs = context.now
  const steps = machine.catchUpProgress?.steps
  const needsTurn = planned !== undefined && !space.deleted && machine.hasPeers === true
  const joinedCatchUp = needsTurn && turns.ticketsOf(space).isCatchingUp
  const write = (withoutTurn: boolean): boolean => {
    let dot: Dot | undefined
    let error: SkeinError | undefined
    try {
      dot = host.transact(commit)?.dot
    } catch (thrown) {
      if (!(thrown instanceof SkeinError)) throw thrown
      error = thrown
    }
    const sawTransfer = machine.catchUpProgress?.steps !== steps
    const vector = new Map(space.vector)
    then({ startedMs, endedMs: context.now, vector, dot, withoutTurn, sawTransfer, joinedCatchUp, error })
    return dot !== undefined
  }
  if (planned !== undefined) return simulateTurn(context, host, space, planned, write)
  write(true)
  host.wrote()
}
