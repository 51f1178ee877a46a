/** Carries out the outputs of anti-entropy: its frames go to the links, and its reports to the stable frontier. */
import type { AntiEntropyReport, SyncOutput } from '../../anti-entropy/outputs-and-limits.ts'
import { withDots } from '../../crdt/version-vector.ts'
import type { StableFrontier } from '../../replica/pruning/stable-frontier.ts'
import type { Frame, SyncDigest } from '../../wire/frame-types.ts'
import type { DeltaSender } from './delta-sender.ts'
import type { Output } from './input-output.ts'
import type { Links } from './links.ts'
import type { Protocol } from './protocol.ts'

/** Maximum number of digests in one packet. The receiver handles a packet in one step. */
const digestsPerPacket = 256

export interface SyncTargets {
  readonly links: Links
  readonly frontier: StableFrontier
  readonly sender: Pick<DeltaSender, 'count'>
  emit(output: Output): void
  readonly vectorReported: NonNullable<Protocol['vectorReported']>
}

/** Handles the outputs in order. Consecutive digests for one peer share packets. */
export function routeSyncOutputs(outputs: readonly SyncOutput[], targets: SyncTargets, nowMs: number): void {
  const { links } = targets
  let digests: Frame[] = []
  for (const [at, output] of outputs.entries()) {
    if (!isDigest(output)) {
      route(output, targets, nowMs)
      continue
    }
    digests.push(output.frame)
    const next = outputs[at + 1]
    if (isDigest(next) && next.to === output.to && digests.length < digestsPerPacket) continue
    const peer = links.peer(output.to)
    if (peer !== undefined) links.sendAll(peer, digests)
    digests = []
  }
}

function isDigest(output: SyncOutput | undefined): output is SyncOutput & { kind: 'send'; frame: SyncDigest } {
  return output?.kind === 'send' && output.frame.kind === 'digest'
}

function route(output: SyncOutput, targets: SyncTargets, nowMs: number): void {
  const { links, sender } = targets
  switch (output.kind) {
    case 'send':
      links.send(output.to, output.frame)
      return sender.count(output.to, output.frame)
    case 'report':
      return routeReport(output.report, targets)
    case 'event':
      return targets.emit({ kind: 'event', event: { kind: 'sync', event: output.event } })
    case 'fault': {
      const peer = links.peer(output.from)
      if (peer !== undefined) links.fault(peer.link, output.code, output.message, nowMs)
      return
    }
    default:
      targets.emit(output)
  }
}

function routeReport(report: AntiEntropyReport, targets: SyncTargets): void {
  if (report.kind === 'session') return targets.emit({ kind: 'event', event: { kind: 'session', report } })
  const { links, frontier } = targets
  const { space, peer } = report
  if (report.kind === 'stored') frontier.note(space.id, peer, report.vector)
  else if (report.durable && report.found === 'equal') frontier.note(space.id, peer, space.vector)
  if (report.kind === 'stored' || report.found === 'equal') links.peer(peer)?.reportedSpaces.add(space)
  if (report.kind === 'stored' && report.isAnswer)
    targets.vectorReported(peer, space, withDots(report.vector, report.unstored ?? []))
  targets.emit({ kind: 'event', event: { kind: 'peer-report', report } })
}
