/** An attempt's own writes: a transaction like any other, which is committed together with the task's record. */
import { checkBasedOn, versionsOf } from '../../base/based-on-validation.ts'
import { checkOptions } from '../../base/check-options.ts'
import { SkeinError } from '../../base/errors.ts'
import { isConditionalOperation } from '../../crdt/types/all-types.ts'
import { keepWhole } from '../../crdt/whole-transaction.ts'
import { transactWithin, type PreparedWrites } from '../../node/api/buffered-transaction.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { changeOf, forApplication, requireVersions, type Transaction } from '../../node/api/transaction.ts'
import { nextTurn } from '../../node/driver/group-commit.ts'
import type { WriteTurn } from '../../node/hooks.ts'
import type { Space } from '../../replica/space.ts'
import type { CommitGuard } from '../../service/entries/writes.ts'
import type { AttemptSpace } from '../dispatcher/input-output.ts'
import type { AttemptWriteOptions } from '../task-queue-interface.ts'

type Work = (tx: Transaction) => unknown

/** The function of a request, which reads nothing, and whose operations are known without running it. */
export type RequestWork = Work & {
  readonly plan: Omit<PreparedWrites, 'versions' | 'work'>
  readonly guard: CommitGuard | undefined
}

/** Runs the dispatcher's `write` or `finish`, which skips `work` for a repeated request. */
type Dispatch = (space: AttemptSpace<Transaction>, work: Work | undefined) => Promise<void>

/**
 * The last pending write of each attempt, from its first conditional one on. No later write, and no `finish`, may
 * overtake one that waits for its turn.
 */
const lastWrites = new WeakMap<Space, Map<string, Promise<void>>>()

/** `caller` is the application's handle, and `space` the one that may write the records of tasks. */
export async function writeAsAttempt(
  { caller, space, attempt }: { readonly caller: SpaceHandle; readonly space: SpaceHandle; readonly attempt: string },
  work: Work | RequestWork | undefined,
  options: AttemptWriteOptions | undefined,
  dispatch: Dispatch,
): Promise<void> {
  const { access } = caller
  const { basedOn } = checkOptions(options ?? {}, ['basedOn'])
  const named = basedOn === undefined ? undefined : versionsOf(checkBasedOn(basedOn), undefined)
  const guard = work !== undefined && 'plan' in work ? work.guard : undefined
  const target = guard === undefined ? space : guarded(space, guard)
  const commit = ({ work: stage, ...write }: PreparedWrites): Promise<void> => {
    const { operations, versions } = write
    const restricted: Work = (tx) => {
      if (versions !== undefined) requireVersions(tx, versions)
      stage(forApplication(tx))
      keepWhole(changeOf(tx))
    }
    const isConditional = versions !== undefined || operations.some(({ type, op }) => isConditionalOperation(type, op))
    const needsTurn = isConditional && access.takesTurns
    const turn = needsTurn ? access.host.turnFor(access.space, { ...write, agent: access.agent }) : undefined
    if (turn !== undefined)
      return inOrder(access.space, attempt, () => dispatchInTurn(turn, target, restricted, dispatch))
    const start = (): Promise<void> => dispatch(target, work === undefined && !isConditional ? undefined : restricted)
    return lastWrites.get(access.space)?.has(attempt) === true ? inOrder(access.space, attempt, start) : start()
  }
  if (work === undefined) return commit({ operations: [], versions: named, work: () => undefined })
  if (!('plan' in work)) return transactWithin(access, work, named, commit)
  return commit({ ...work.plan, versions: named, work })
}

function guarded(space: AttemptSpace<Transaction>, guard: CommitGuard): AttemptSpace<Transaction> {
  return { agent: space.agent, atomically: (stage) => guard(() => space.atomically(stage)) }
}

async function inOrder(space: Space, attempt: string, start: () => Promise<void>): Promise<void> {
  const writes = lastWrites.get(space) ?? new Map<string, Promise<void>>()
  const write = writes.get(attempt)?.then(start, start) ?? start()
  lastWrites.set(space, writes.set(attempt, write))
  try {
    await write
  } finally {
    if (writes.get(attempt) === write) writes.delete(attempt)
  }
}

const mustWait = new Error('the write must wait for its turn')

/**
 * The dispatcher's checks may wait too, and both they and the turn must hold at the moment of the write. So the turn is
 * asked for at that moment, and the dispatcher starts again after each pause.
 */
async function dispatchInTurn(
  turn: WriteTurn,
  space: AttemptSpace<Transaction>,
  work: Work,
  dispatch: Dispatch,
): Promise<void> {
  let pause: Promise<void> | undefined
  /** Thrown in place of the writes, so that a repeated request still succeeds. */
  let failure: SkeinError | undefined
  const gated: AttemptSpace<Transaction> = {
    agent: space.agent,
    atomically(stage) {
      try {
        pause = turn.wait()
      } catch (error) {
        if (!(error instanceof SkeinError)) throw error
        failure = error
      }
      if (pause !== undefined) throw mustWait
      const receipt = space.atomically(stage)
      turn.end(receipt.dot !== undefined)
      return receipt
    },
  }
  const unlessFailed: Work = (tx) => {
    if (failure !== undefined) throw failure
    work(tx)
  }
  for (;;) {
    try {
      await dispatch(gated, unlessFailed)
      // The delta must leave before the winner resumes. See `ConditionalReceipt.durable`.
      return await nextTurn()
    } catch (error) {
      if (error !== mustWait) {
        turn.end(false)
        throw error
      }
    }
    await pause
    pause = undefined
  }
}
