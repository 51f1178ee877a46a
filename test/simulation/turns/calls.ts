/** The conditional writes of simulated agents, and what their callers observe. */
import { SkeinError } from '../../../src/base/errors.ts'
import { checkVersion, noteConditionalWrites } from '../../../src/crdt/based-on.ts'
import type { ChangeSet } from '../../../src/crdt/change-set.ts'
import type { Dot, ReadonlyVector } from '../../../src/crdt/version-vector.ts'
import { stage } from '../../../src/node/api/transaction.ts'
import type { PlannedOperation } from '../../../src/node/hooks.ts'
import type { Space } from '../../../src/replica/space.ts'
import type { CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import { extensionOf, simulateTurn } from '../../../packages/testing/sim/conditional-writes.ts'
import type { Host, NodeRun } from '../../../packages/testing/sim/node-driver.ts'
import type { Committed } from '../../../src/replica/replica.ts'
import type { Operation } from '../../support/conflicts/conflicts-in-use.test-model.ts'
import { observers } from '../checkers/conflicts.ts'

export interface Call {
  readonly host: Host
  readonly space: Space
  readonly operations: readonly PlannedOperation[]
  /** Its `basedOn`. */
  readonly versions: Readonly<Record<string, string>>
  /** What the node had when the agent read those versions. */
  readonly readVector: ReadonlyVector
}

export interface EndedCall extends Call {
  readonly startedMs: number
  readonly endedMs: number
  /** What the node had when the call ended. */
  readonly vector: ReadonlyVector
  /** Undefined if it wrote nothing. */
  readonly dot: Dot | undefined
  readonly isConfirmed: boolean
  readonly error: SkeinError | undefined
}

/** Makes a call as a node's `transact` does. `then` is not called if the process ends first. */
export function makeCall(context: CheckerContext, call: Call, then: (ended: EndedCall) => void): void {
  const { host, space, operations, versions } = call
  const { machine, conflicts } = host.current as NodeRun
  const { replica } = machine
  const agent = `agent-${host.index}`
  const startedMs = context.now
  const write = (change: ChangeSet): void => {
    // A node that is leaving its fleet accepts no write.
    if ((machine.departure ?? 'none') !== 'none') return
    for (const [key, version] of Object.entries(versions)) checkVersion(space.entry(key), version, space.vector)
    stage({ space, change, rejections: [], extensionOf }, (tx) => {
      for (const { key, type, op, ...args } of operations) {
        if (type === undefined) tx.delete(key)
        else tx.run(key, type, op, args)
      }
    })
    noteConditionalWrites(change, versions, (key) => space.entry(key))
    conflicts.of(space).admit(change)
  }
  const commit = (): Committed<void> => replica.transact(space, { nowMs: host.nowMs, agent, reason: undefined }, write)
  /** The oracle for conflicts must see each write, to know which hidden values it has dropped. */
  const commitObserved = (): Committed<void> => {
    const { oracle, node } = observers.get(space) ?? {}
    if (oracle === undefined || node === undefined) return commit()
    const observed = operations.map(({ key, type, op, ...args }) => ({ key, type, op, args }) as Operation)
    return oracle.write(
      node,
      observed,
      new Map(Object.keys(versions).map((key) => [key, oracle.read(node, key)])),
      commit,
    )
  }
  simulateTurn(context, host, space, { operations, versions, agent }, (isConfirmed) => {
    let dot: Dot | undefined
    let error: SkeinError | undefined
    try {
      dot = host.transact(commitObserved)?.dot
    } catch (thrown) {
      if (!(thrown instanceof SkeinError)) throw thrown
      error = thrown
    }
    then({ ...call, startedMs, endedMs: context.now, vector: new Map(space.vector), dot, isConfirmed, error })
    return dot !== undefined
  })
}
