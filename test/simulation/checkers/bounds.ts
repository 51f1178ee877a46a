/** Buffered deltas and rows stay below their limits, and no delta waits forever. */
import { limits } from '../../../src/base/limits.ts'
import type { Checker, CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import { maxCausalBufferDeltas } from '../../../src/replica/log/causal-buffer.ts'

export function bounds(context: CheckerContext): Checker {
  return {
    stepped: (host, nodeRun) => {
      const { replica } = nodeRun.machine
      let waiting = 0
      for (const space of replica.spaces) waiting += space.causalBuffer.size
      if (waiting > 0) context.count('waiting room: used')
      if (waiting > maxCausalBufferDeltas) {
        context.violate('bounds', `node ${host.index} holds ${waiting} deltas that wait for others`)
      }
      if (replica.waitingBytes > 2 * limits.uncommittedBytes) {
        context.violate('bounds', `node ${host.index} holds ${replica.waitingBytes} bytes that wait for the disk`)
      }
    },
    quiescent: () => {
      for (const { index, replica } of context.hosts) {
        for (const space of replica?.spaces ?? []) {
          for (const log of space.logs.values()) if (log.floor > 1) context.count('log: a part of it was pruned')
          for (const [origin, last] of space.causalBuffer.size > 0 ? space.vector : []) {
            for (let seq = 1; seq <= last; seq++) {
              if (!space.causalBuffer.has({ origin, seq })) continue
              const what = `node ${index}, ${space.name}: ${origin.slice(16)}-${seq}`
              return context.violate('bounds', `${what} is applied, and still waits`)
            }
          }
        }
      }
    },
  }
}
