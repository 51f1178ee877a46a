/**
 * The actions `forget` and `leave`. The steps of leaving are those of src/node/fleet/membership/leave.ts, in virtual time. As on a
 * real node, the machine's `successors` decide whether the node may go.
 */
import { firstRollCallSeq, type NodeId } from '@skein/core/simulator'
import type { Host, NodeRun } from './node-driver.ts'
import type { ActionOf } from './scenario.ts'
import type { Simulation } from './simulation.ts'

type Context = Pick<Simulation, 'now' | 'plan' | 'count' | 'healed' | 'hosts' | 'ledger' | 'violate'>

/** The longest time for which a leaving node goes on receiving deltas after its announcement. */
const maxCatchUpMs = 500
const pollMs = 100
const timeoutMs = 10_000
/** The processes that are trying to leave. Like a real node, each makes one attempt at a time. */
const leavingRuns = new WeakSet<NodeRun>()

export function forgetMember(host: Host, { node }: Host): void {
  if (node === undefined || node === host.node || host.at < host.frozenUntil) return
  host.current?.machine.retired?.retire(node as NodeId, '', host.nowMs)
  host.wrote()
}

export function simulateLeave(context: Context, host: Host, { forMs, wipes, chance }: ActionOf<'leave'>): void {
  const run = host.current
  if (run?.machine.successors === undefined || leavingRuns.has(run) || context.now < host.frozenUntil) return
  leavingRuns.add(run)
  const untilMs = context.now + timeoutMs
  /** Runs the next step after a delay, unless the process ends first. A frozen process takes it when it wakes up. */
  const after = (delayMs: number, step: () => void): void =>
    context.plan(context.now + delayMs, () => {
      if (host.current !== run) return
      if (context.now < host.frozenUntil) after(pollMs, step)
      else step()
    })
  const awaitSuccessors = (then: () => void): void => {
    const round = firstRollCallSeq + Math.ceil(context.now)
    const poll = (): void => {
      if (context.healed || context.now >= untilMs) {
        context.count('leave: failed')
        host.receive({ kind: 'departure', stage: 'none' })
        leavingRuns.delete(run)
      } else if (isConfirmed(host, run, round)) then()
      else after(pollMs, poll)
    }
    poll()
  }
  const announce = (): void => {
    host.receive({ kind: 'departure', stage: 'announced' })
    after(chance % maxCatchUpMs, seal)
  }
  const seal = (): void => {
    run.rights.leave(host.nowMs)
    host.wrote()
    host.receive({ kind: 'departure', stage: 'sealed' })
    awaitSuccessors(stop)
  }
  const stop = (): void => {
    context.count('leave: confirmed')
    if (!host.isDiskless) checkHandover(context, host)
    host.receive({ kind: 'leave' })
    host.crash('kill')
    // The ledger is not told of this loss, so it still demands every write that the node had acknowledged.
    if (wipes) host.disk.wipe()
    context.plan(context.now + forMs, () => host.start())
  }
  awaitSuccessors(announce)
}

/** Reports whether the node has a peer to announce its retirement and a successor for each space, and asks its peers for what is missing. */
function isConfirmed(host: Host, { machine }: NodeRun, round: number): boolean {
  const { replica, successors, membership } = machine
  if (successors === undefined || membership === undefined) return false
  const members = membership.active().map(({ node }) => node)
  host.ask({ kind: 'ping', nodes: members, seq: round })
  const unconfirmed = replica.spaces.filter((space) => {
    const dots = [...space.vector].map(([origin, seq]) => ({ origin, seq }))
    if (dots.length === 0 || successors.of(space, dots, round).length > 0) return false
    host.ask({ kind: 'request-stored', space, vector: dots })
    return true
  })
  return unconfirmed.length === 0 && successors.announcers(round).length > 0
}

/** Checks what `leave` promises: the node's directory can be deleted, even if all diskless nodes end at the same time. */
function checkHandover(context: Context, host: Host): void {
  const others = context.hosts.filter((other) => other !== host && !other.isDiskless)
  for (const { space, dot, summary } of context.ledger.owed) {
    const hasWrite = ({ disk }: Host): boolean => (disk.reach.get(space.id)?.get(dot.origin) ?? 0) >= dot.seq
    if (!hasWrite(host) || others.some(hasWrite)) continue
    return context.violate('acknowledged', `node ${host.index} has left with the only stored copy of ${summary}`)
  }
}
