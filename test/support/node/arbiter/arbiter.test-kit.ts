/** An arbiter in memory, for tests. */
import type { Stored } from '../../../../src/tasks/fleet-arbiter.ts'
import type { Arbiter } from '../../../../src/node/arbiter/arbiter.ts'
import { nodeHostedArbiter } from '../../../../src/node/arbiter/home.ts'

export function memoryArbiter(rows: () => Map<string, Stored> = ownRows()): Arbiter {
  return nodeHostedArbiter({ get: (key) => rows().get(key), put: async (key, stored) => void rows().set(key, stored) })
}

function ownRows(): () => Map<string, Stored> {
  const rows = new Map<string, Stored>()
  return () => rows
}
