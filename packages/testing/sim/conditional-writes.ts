/** Makes simulated conditional writes wait for their turns, as src/coordination/driver/write-turns.ts does on a node. */
import { budgetExtension } from '@skein/core/budgets/node'
import { ConditionalCall, type LocalHandle } from '@skein/core/coordination/node'
import { stage, type PlannedWrite, type Space, type TypeExtension } from '@skein/core/simulator'
import type { NetworkContext } from './network.ts'
import type { Host, NodeRun } from './node-driver.ts'

type Context = Pick<NetworkContext, 'now' | 'plan'>

const budgets = budgetExtension()

/** The type extensions of a simulated node. */
export function extensionOf(type: number): TypeExtension | undefined {
  return type === budgets.type.id ? budgets : undefined
}

/**
 * Calls `write` in its turn, unless the process ends first. It returns whether it has changed the state. The
 * call has no timeout. Once `isAbandoned` returns true, the call ends without `write`.
 */
export function simulateTurn(
  context: Context,
  host: Host,
  space: Space,
  planned: PlannedWrite,
  write: (withoutTurn: boolean) => boolean,
  isAbandoned?: () => boolean,
): void {
  const run = host.current as NodeRun
  const call = new ConditionalCall(run.turns, space, { ...planned, timeoutMs: Infinity })
  const handle = localHandle(host, run, space, planned.agent)
  const attempt = (): void => {
    if (isAbandoned?.() === true) {
      call.end(false)
      return host.wrote()
    }
    let isWaiting = true
    const resume = (): void => {
      if (!isWaiting || host.current !== run) return
      if (context.now < host.frozenUntil) return context.plan(host.frozenUntil, resume)
      isWaiting = false
      attempt()
    }
    const needsTurn = !space.deleted && run.machine.hasPeers === true
    const wake = (): void => context.plan(context.now, resume)
    const leftMs = needsTurn ? host.transact(() => call.wait(handle, context.now, wake)) : undefined
    if (host.current !== run) return
    if (leftMs === undefined) call.end(write(call.withoutTurn))
    else context.plan(context.now + leftMs, resume)
    host.wrote()
  }
  attempt()
}

/** Asks for the turn of a write in advance. */
export function prepareSimulatedTurn(host: Host, space: Space, planned: PlannedWrite): void {
  const run = host.current as NodeRun
  new ConditionalCall(run.turns, space, planned).prepare(localHandle(host, run, space, planned.agent))
  host.wrote()
}

function localHandle(host: Host, { machine: { replica } }: NodeRun, space: Space, agent: string): LocalHandle {
  const nowMs = (): number => replica.wall.now(host.nowMs)
  return {
    nowMs,
    entry: (key, atMs = nowMs()) => replica.read(space).visibleEntry(key, atMs),
    atomically: (work) =>
      replica.transact(space, { nowMs: host.nowMs, agent, reason: undefined }, (change) =>
        stage({ space, change, rejections: [], extensionOf }, work),
      ),
  }
}
