/** The operations that run, observe and stop a benchmark. A node runs one at a time. */
import { SkeinError } from '@skein/core/base'
import { operation, type Service } from '@skein/core/plugin'
import { boolean, object } from '@skein/core/schema'
import { LagProbe } from './probe.ts'
import { progressSchema, resultSchema, settingsSchema } from './result.ts'

const running = new WeakMap<Service['node'], LagProbe>()

export const benchOperations = [
  operation({
    name: 'bench',
    http: 'POST /v1/bench',
    body: ['rate', 'valueBytes', 'durationMs', 'timeoutMs', 'peers'],
    summary:
      'Measures [convergence lag](../guide/benchmarking.md) from this node, in a temporary space. The run ends if the caller disconnects.',
    permission: 'admin',
    repeat: 'never',
    parameters: settingsSchema,
    response: resultSchema,
    codes: ['peer_unreachable', 'busy', 'store_full', 'store_failed'],
    waits: () => 1,
    async run(service, _caller, settings, disconnected) {
      const { node } = service
      if (running.has(node)) throw new SkeinError('busy', 'a benchmark is already running on this node')
      const probe = new LagProbe(service, settings, disconnected)
      running.set(node, probe)
      try {
        return await probe.run()
      } finally {
        running.delete(node)
      }
    },
  }),
  operation({
    name: 'benchProgress',
    http: 'GET /v1/bench',
    summary: 'Returns the progress of the running benchmark, once it has begun to measure.',
    permission: 'admin',
    repeat: 'read',
    parameters: object({}),
    response: object({ running: boolean, 'progress?': progressSchema }),
    codes: [],
    run: ({ node }) => ({ running: running.has(node), progress: running.get(node)?.progress }),
  }),
  operation({
    name: 'stopBench',
    http: 'DELETE /v1/bench',
    summary: 'Ends the running benchmark early. Its caller gets the result so far.',
    permission: 'admin',
    repeat: 'never',
    parameters: object({}),
    response: object({ stopped: boolean }),
    codes: [],
    run({ node }) {
      running.get(node)?.stop()
      return { stopped: running.has(node) }
    },
  }),
]
