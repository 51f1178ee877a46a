/** Health probes and metrics. */
import { SkeinError } from '../../../base/errors.ts'
import { requirePermission } from '../../access-rights.ts'
import { metricsSpace } from '../../tokens.ts'
import { ownProblems } from '../../own-troubles.ts'
import { httpRoute, type Route } from '../route.ts'
import { count, listOf, number, object, string, boolean, integer } from '../../../base/schema.ts'

/** The names under which `passed` reports the problems that make a node unready. */
const causes: Readonly<Record<string, string>> = { disk: 'state', clock: 'clock', node: 'joining' }

export const probeRoutes: readonly Route[] = [
  httpRoute({
    http: 'GET /healthz',
    says: 'Returns 200 if the node is open.',
    open: true,
    right: 'checked-inside',
    parameters: object({}),
    answer: object({ state: string }),
    codes: ['closed'],
    respond({ service }) {
      const { state } = service.node.status()
      if (state === 'closed') throw new SkeinError('closed', 'the node is closed')
      return { state }
    },
  }),
  httpRoute({
    http: 'GET /readyz',
    says: 'Returns 200 if the node accepts writes, has what its peers had when it came, has the right time, and is within the given limits. Other nodes and agents do not count.',
    open: true,
    right: 'checked-inside',
    parameters: object({
      'gaps?': count('Changes that other nodes have and this one lacks.'),
      'lag?': count('For how many milliseconds the node has known of the oldest of them.'),
      'queue?': count('Bytes that wait for the disk and for peers.'),
      'peers?': count('The number of connected nodes, at least.'),
    }),
    answer: object({
      ready: boolean,
      state: string,
      gaps: integer,
      lagMs: number,
      queueBytes: integer,
      peers: { ...integer, description: 'The number of connected nodes.' },
      passed: {
        ...listOf(string),
        description:
          'The limits that are exceeded. Also `state`: the disk refuses writes; `joining`: it does not have everything yet; `clock`: it is wrong.',
      },
      says: { ...string, description: 'What is wrong with this node, in words.' },
    }),
    statuses: { 503: 'A limit is exceeded, or the node accepts no writes.' },
    codes: [],
    respond({ service, reply }, limits) {
      const { node } = service
      const { state, waitingBytes } = node.status()
      const { gaps, lagMs, queueBytes } = node.fleet.health()
      const measurements = { gaps, lag: lagMs, queue: queueBytes + waitingBytes }
      const passed: string[] = Object.entries(measurements)
        .filter(([name, value]) => value > (limits[name as keyof typeof measurements] ?? Infinity))
        .map(([name]) => name)
      const peers = node.peers.list().filter(({ linked }) => linked).length
      if (peers < (limits.peers ?? 0)) passed.push('peers')
      const problems = ownProblems(service)
      passed.push(...problems.flatMap(({ kind }) => causes[kind] ?? []))
      if (node.failure !== undefined) passed.push('documents')
      if (passed.length > 0) reply.code(503)
      return {
        ready: passed.length === 0,
        state,
        gaps,
        lagMs,
        queueBytes: measurements.queue,
        peers,
        passed,
        says: problems.map(({ says }) => `${says}.`).join(' '),
      }
    },
  }),
  httpRoute({
    http: 'GET /metrics',
    says: 'Returns metrics in the text format of Prometheus.',
    right: 'checked-inside',
    parameters: object({}),
    answer: string,
    media: 'text/plain',
    codes: [],
    respond({ service, caller, reply }) {
      requirePermission(caller, 'read', metricsSpace)
      reply.header('content-type', 'text/plain; version=0.0.4; charset=utf-8')
      return service.metrics()
    },
  }),
]
