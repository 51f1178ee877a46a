/**
 * The health problems of the node itself, for its probes and for the health report, and the interface through which
 * plugins add to that report. The probes ignore plugins, because an agent that is down must not take a healthy node out
 * of service.
 */
import type { SkeinError } from '../base/errors.ts'
import { countText, durationText, sizeText } from '../base/text/format.ts'
import { isNameTaken } from '../crdt/writer-names.ts'
import type { NodeStatus } from '../node/status.ts'
import type { Service } from './service.ts'
import type { Caller } from './auth/authorize.ts'

export interface NodeProblem {
  readonly kind: 'data_loss' | 'disk' | 'clock' | 'node' | 'maintenance'
  readonly summary: string
  /** The cause, or the effect on others. */
  readonly detail: string
  /** The suggested remedy. */
  readonly remedy: string
  /** Whether the problem goes away without an operator's action. */
  readonly selfHealing: boolean
}

export function localNodeProblems(service: Service): readonly NodeProblem[] {
  const { node, fleet } = service
  const status = node.ownStatus()
  const { lastScrub, membership } = status
  const name = service.nameOf(node.id)
  const { offsetMs: offMs } = node.replica.wall
  const { corruptFile } = node.store
  const corruptCount = lastScrub?.damages ?? 0
  const corruption: NodeProblem = {
    kind: 'data_loss',
    summary: `The disk of ${name} has ${countText(corruptCount, 'corrupt region')}`,
    detail: 'The node restores the affected data from its peers.',
    remedy: 'Replace the disk.',
    selfHealing: false,
  }
  const resuming: NodeProblem = {
    kind: 'node',
    summary: `${name} is still catching up`,
    detail: 'It is fetching the changes that it missed while it was stopped.',
    remedy: 'Wait.',
    selfHealing: true,
  }
  return [
    ...(corruptFile !== undefined ? [corruptFileProblem(name, corruptFile)] : corruptCount === 0 ? [] : [corruption]),
    ...writerNameProblems(service),
    ...(isNameTaken(node.replica.broken) ? [] : ownDiskProblems(service, name, status)),
    ...(status.state === 'open' ? cleanUpProblems(name, node.cleaner.failure) : []),
    ...(offMs === 0 ? [] : [clockProblem(name, offMs)]),
    ...(membership.state !== 'member' ? [membershipProblem(name, membership)] : fleet.isResuming ? [resuming] : []),
    ...(node.joinToken.isConfiguredForeign ? [foreignTokenProblem(name)] : []),
  ]
}

function corruptFileProblem(name: string, { details }: SkeinError): NodeProblem {
  return {
    kind: 'data_loss',
    summary: `The file ${String(details['file'])} of ${name} is corrupt`,
    detail: 'Requests that need it fail with store_corrupt, and the node will not start again as it is.',
    remedy:
      'Restart it with `skein up --quarantine`, and it resyncs from its peers. Without peers, first export what it can still read, or restore a backup. Check the disk.',
    selfHealing: false,
  }
}

/** Reports a diskless node whose writes cannot leave, because it has lost its writer name or may have. */
function writerNameProblems(service: Service): readonly NodeProblem[] {
  const { id, machine, replica } = service.node
  const report = (detail: string, remedy: string): readonly NodeProblem[] => [
    { kind: 'data_loss', summary: `${service.nameOf(id)} cannot send its writes`, detail, remedy, selfHealing: false },
  ]
  if (isNameTaken(replica.broken))
    return report('It has lost its writer name, and with it the writes that no peer had confirmed.', 'Restart it.')
  const hosts = machine.names.borrower?.blockedBy.map((host) => service.nameOf(host)) ?? []
  if (hosts.length === 0) return []
  return report(
    `It rejects further writes until one of these hosts confirms its writer name: ${hosts.join(', ')}.`,
    'Restore its connection to one of them. If they are permanently gone, restart it, which loses its unconfirmed writes.',
  )
}

const membershipRemedies = {
  waiting:
    'Start the nodes that it waits for, or correct its --join. A new fleet starts once all its seeds are running. If a host is permanently gone: `skein peers forget NODE`',
  refused: 'Correct its join token or its --join, and restart it.',
  'catching-up': 'Wait.',
  evicted: 'Stop it. To readmit it instead, start it with the current join token.',
  member: '',
}

function membershipProblem(name: string, { state, reason }: NodeStatus['membership']): NodeProblem {
  const isEvicted = state === 'evicted'
  return {
    kind: 'node',
    summary: `${name} ${isEvicted ? 'has stopped serving' : 'has not joined its fleet'}: ${reason}`,
    detail: isEvicted ? 'Its requests fail with evicted.' : 'It is not ready, and requests may fail with catching_up.',
    remedy: membershipRemedies[state],
    selfHealing: state === 'catching-up',
  }
}

function foreignTokenProblem(name: string): NodeProblem {
  return {
    kind: 'maintenance',
    summary: `${name} was started with a join token that its fleet does not use`,
    detail: 'The node is still a member, and the previous token still admits new nodes.',
    remedy:
      "Make it the fleet's token with `skein join-token rotate --token-file FILE`. To move the node to another fleet, stop it and delete `member-keys` in its data directory.",
    selfHealing: false,
  }
}

/** `state` is the word that a member advertises. */
export function diskProblem(name: string, state: string): NodeProblem {
  const problem = (kind: NodeProblem['kind'], condition: string, detail: string, remedy: string): NodeProblem => ({
    kind,
    summary: `The disk of ${name} ${condition}`,
    detail,
    remedy,
    selfHealing: false,
  })
  switch (state) {
    case 'low':
      return problem(
        'maintenance',
        'is nearly full',
        'The node will soon have no room for new data.',
        'Remove other files, enlarge the disk, or delete entries or spaces.',
      )
    case 'full':
      return problem(
        'disk',
        'is full',
        'The node serves reads but rejects new data, and may fall behind its peers.',
        `Remove other files, enlarge the disk, or delete entries or spaces on ${name}; writes resume automatically.`,
      )
    default:
      return problem('disk', 'is failing', 'The node serves reads but rejects writes.', 'Replace it.')
  }
}

/** Adds what only the node itself knows to `diskProblem`. */
function ownDiskProblems(
  { node }: Service,
  name: string,
  { state, disk }: Pick<NodeStatus, 'state' | 'disk'>,
): readonly NodeProblem[] {
  if (state === 'open' && disk?.level !== 'low') return []
  const problem = diskProblem(name, state === 'open' ? 'low' : state)
  const details = [problem.detail]
  if (disk !== undefined)
    details.push(
      `Free: ${sizeText(disk.freeBytes)}. Reserve for deletions: ${sizeText(disk.reserveBytes)}. Database: about ${sizeText(disk.storeBytes)}.`,
    )
  const { size } = node.replica.room.oversized
  if (size > 0) details.push(`It has no room to catch up on ${countText(size, 'space')}.`)
  const remedy =
    state === 'full' && node.isStoreRejecting
      ? 'Not even deletions can be stored. Remove other files, or enlarge the disk or its quota; writes resume automatically.'
      : problem.remedy
  return [{ ...problem, detail: details.join(' '), remedy }]
}

function cleanUpProblems(name: string, failure: SkeinError | undefined): readonly NodeProblem[] {
  if (failure === undefined) return []
  return [
    {
      kind: 'maintenance',
      summary: `${name} cannot remove deleted data from its files`,
      detail: `Its last clean-up failed with ${failure.code}. Purges do not complete until one succeeds.`,
      remedy: 'Check the free space of its disk, and its log. The node keeps trying.',
      selfHealing: false,
    },
  ]
}

export function clockProblem(name: string, aheadMs: number): NodeProblem {
  return {
    kind: 'clock',
    summary: `The clock of ${name} is ${durationText(Math.abs(aheadMs))} ${aheadMs > 0 ? 'ahead' : 'behind'}`,
    detail: 'Nodes reject each other if their clocks differ by more than a minute.',
    remedy: 'Correct the clock; the nodes reconnect automatically.',
    selfHealing: false,
  }
}

// The checks of plugins

export interface HealthChecks {
  /** Returns what the caller may see of the plugin's state. */
  inspect(service: Service, caller: Caller, scope: HealthScope): Promise<HealthFindings>
  /** The kinds of problem that the plugin adds, each with the kind that it directly follows in order of severity. */
  readonly kinds?: Readonly<Record<string, string>>
  /**
   * For each screen of the console, a list of key prefixes. The console offers a screen only once an entry with one of
   * that screen's prefixes exists.
   */
  readonly screens?: Readonly<Record<string, readonly string[]>>
}

export interface HealthScope {
  /** The spaces that the report covers. Read it anew after a wait: opening a space that was deleted would create it. */
  readonly spaces: readonly string[]
  /** Whether this node has peers, and reaches none of them. */
  readonly isIsolated: boolean
}

export interface HealthFindings {
  readonly problems: readonly PluginProblem[]
  /** Further problems, each of which is reported only if no plugin explains its symptom. */
  readonly effects?: readonly { readonly symptom: Symptom; readonly problem: PluginProblem }[]
  /** Whether one of `problems` already covers a symptom. The report then omits it, so that each cause appears once. */
  explains?(symptom: Symptom): boolean
  /** Replaces the report's headline, unless it returns undefined. `all` has every problem, most severe first. */
  headline?(all: readonly PluginProblem[]): { readonly summary: string; readonly detail: string } | undefined
}

/** The details of each kind of problem that may be the effect of another. Plugins add kinds by declaration merging. */
export interface Symptoms {
  readonly unreachable: { readonly nodeName: string }
}

export type Symptom = { [Kind in keyof Symptoms]: { readonly kind: Kind } & Symptoms[Kind] }[keyof Symptoms]

export interface PluginProblem extends Omit<NodeProblem, 'kind'> {
  readonly kind: string
  readonly space?: string
  /** The number of affected items. */
  readonly count: number
  /** The path of the console page with the details. */
  readonly page: readonly string[]
  readonly since?: number
  readonly endsAt?: number
}

/** Creates a problem. By default it requires action by an operator. */
export function createProblem(
  kind: string,
  [summary, detail, remedy]: readonly [summary: string, detail: string, remedy: string],
  page: readonly string[],
  overrides: Partial<PluginProblem> = {},
): PluginProblem {
  return { kind, summary, detail, remedy, selfHealing: false, count: 1, page, ...overrides }
}
