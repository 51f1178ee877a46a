/** Health probes and metrics. */
import { SkeinError } from '../../../base/errors.ts'
import { requirePermission } from '../../auth/authorize.ts'
import { metricsSpace } from '../../auth/tokens.ts'
import { isReachable } from '../../../node/fleet/membership/reachability.ts'
import type { SkeinNode } from '../../../node/node.ts'
import { membership } from '../../../node/status.ts'
import { localNodeProblems } from '../../health.ts'
import { httpRoute, type Route } from '../route.ts'
import { count, listOf, number, object, string, boolean, integer } from '../../../base/schema.ts'

/**
 * The kinds of health problem that make a node unready. Each maps to the name under which the readiness probe lists it
 * in the response field `failed`.
 */
const causes: Readonly<Record<string, string>> = { disk: 'state', clock: 'clock', node: 'joining' }

/**
 * Reports whether this node takes deletions, and no host that it reaches takes more. Such a node stays ready: otherwise a
 * load balancer would cut the clients of a full fleet off from their reads, and from the deletions that end the state.
 */
function isFullWithItsFleet(node: SkeinNode): boolean {
  if (!node.isOpen || node.isStoreRejecting) return false
  const hosts = node.peers.members().filter((member) => member.diskless !== true && isReachable(member))
  return hosts.every(({ problem }) => problem === 'full' || problem === 'failing')
}

export const probeRoutes: readonly Route[] = [
  httpRoute({
    http: 'GET /healthz',
    summary: 'Returns 200 if the node is open, and 503 if it has halted and must be restarted.',
    open: true,
    permission: 'checked-inside',
    parameters: object({}),
    response: object({ state: string }),
    codes: ['closed', 'store_failed'],
    respond({ service }) {
      const { state } = service.node.ownStatus()
      if (state === 'closed') throw new SkeinError('closed', 'the node is closed')
      // The probe needs no token, so the response omits the error's message, which may name spaces and files.
      const { fatalError } = service.node
      if (fatalError !== undefined)
        throw new SkeinError('store_failed', `the node has halted with ${fatalError.code}: see its log, and restart it`)
      return { state }
    },
  }),
  httpRoute({
    http: 'GET /readyz',
    summary:
      'Returns 200 if the node accepts writes, has completed its initial sync, has a correct clock, and is within the given thresholds. Problems of other nodes and agents are ignored. If the disks of all hosts are full, accepting deletions is enough.',
    open: true,
    permission: 'checked-inside',
    parameters: object({
      'gaps?': count('Maximum number of changes that peers have and this node is missing.'),
      'lag?': count('Maximum time, in milliseconds, for which the node has known of the oldest missing change.'),
      'queue?': count('Maximum number of bytes queued for the disk and for peers.'),
      'peers?': count('Minimum number of connected peers.'),
    }),
    response: object({
      ready: boolean,
      node: {
        ...string,
        description: 'The id of the node, by which a client notices that an address leads to another.',
      },
      state: string,
      membership,
      gaps: integer,
      lagMs: number,
      queueBytes: integer,
      peers: { ...integer, description: 'The number of connected peers.' },
      failed: {
        ...listOf(string),
        description:
          'The failed checks: each exceeded threshold, and also `state` (the disk rejects writes), `joining` (the node is not a member, or is catching up after a restart) and `clock` (the clock is wrong).',
      },
      message: { ...string, description: "A human-readable description of this node's problems." },
    }),
    statuses: { 503: 'A threshold is exceeded, or the node does not accept writes.' },
    codes: [],
    respond({ service, response }, limits) {
      const { node } = service
      const { state, waitingBytes } = node.ownStatus()
      const { gaps, lagMs, queueBytes } = node.fleet.health()
      const measurements = { gaps, lag: lagMs, queue: queueBytes + waitingBytes }
      const failed: string[] = Object.entries(measurements)
        .filter(([name, value]) => value > (limits[name as keyof typeof measurements] ?? Infinity))
        .map(([name]) => name)
      const peers = node.peers.members().filter(({ linked }) => linked).length
      if (peers < (limits.peers ?? 0)) failed.push('peers')
      const problems = localNodeProblems(service)
      const obstacles = problems.filter(({ kind }) => kind !== 'disk' || !isFullWithItsFleet(node))
      failed.push(...obstacles.flatMap(({ kind }) => causes[kind] ?? []))
      if (node.failure !== undefined) failed.push('documents')
      if (failed.length > 0) response.statusCode = 503
      return {
        ready: failed.length === 0,
        node: node.id,
        state,
        membership: node.membership,
        gaps,
        lagMs,
        queueBytes: measurements.queue,
        peers,
        failed,
        message: problems.map(({ summary }) => `${summary}.`).join(' '),
      }
    },
  }),
  httpRoute({
    http: 'GET /metrics',
    summary: 'Returns metrics in the Prometheus text format.',
    permission: 'checked-inside',
    parameters: object({}),
    response: string,
    media: 'text/plain',
    codes: [],
    respond({ service, caller, response }) {
      requirePermission(caller, 'read', metricsSpace)
      response.setHeader('content-type', 'text/plain; version=0.0.4; charset=utf-8')
      return service.metrics()
    },
  }),
]
