/** The production dispatcher on every simulated node, for tests that script their own workers. */
import { taskPrefix } from '../../../src/base/reserved-keys.ts'
import type { MachineEvent } from '../../../src/node/machine/input-output.ts'
import type { AppliedDelta } from '../../../src/replica/replica.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import type { Host, NodeRun } from '../../../packages/testing/sim/node-driver.ts'
import { DispatcherDriver, type DispatcherStage } from '../dispatcher-driver.ts'

const tickMs = 250

/** Its tasks must cost nothing, and must not be exclusive. */
export class TaskFleet implements Checker, DispatcherStage {
  readonly context: CheckerContext
  readonly isShort = true
  readonly drivers: DispatcherDriver[] = []

  constructor(context: CheckerContext) {
    this.context = context
  }

  /** Call it once every node has the space, and before any task exists. */
  start(): void {
    for (const host of this.context.hosts) {
      const space = host.replica?.find(this.context.spaceNames[0] as string)
      if (space === undefined) throw new Error(`node ${host.index} lacks the space`)
      const driver = new DispatcherDriver(this, host, host.current as NodeRun, space)
      const tick = (): void => {
        driver.dispatcher.tick()
        driver.after(tickMs, tick)
      }
      this.drivers.push(driver)
      tick()
    }
  }

  applied({ index }: Host, _run: NodeRun, { delta }: AppliedDelta): void {
    for (const { key } of delta.writes) if (key.startsWith(taskPrefix)) this.drivers[index]?.changed(key)
  }

  event({ index }: Host, event: MachineEvent): void {
    if (event.kind === 'peer-report') this.drivers[index]?.onPeerReport(event.report)
  }

  resume(host: Host, nodeRun: NodeRun, run: () => void): void {
    if (host.current !== nodeRun || this.context.healed) return
    if (this.context.now < host.frozenUntil) this.context.plan(host.frozenUntil, () => this.resume(host, nodeRun, run))
    else run()
  }

  keysIn(): readonly string[] {
    return []
  }

  claim(): never {
    throw new Error('this fleet has no arbiter')
  }

  claimantOf(): never {
    throw new Error('this fleet has no arbiter')
  }
}
