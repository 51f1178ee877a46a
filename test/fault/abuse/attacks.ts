/** The attacks of `npm run test:suite -- abuse`. To add one, write a file and list it here. */
import type { Grant } from '../../../src/service/auth/permissions.ts'
import { callers } from './callers.ts'
import { documents } from './documents.ts'
import { quadratic } from './quadratic.ts'
import { reads } from './reads.ts'
import { shares } from './shares.ts'
import { queue, reader } from './turns.ts'
import { worst } from './worst.ts'

/**
 * Attacks the node at `url` for about `forMs`, with one agent's token. An attack terminates by itself, ignores errors,
 * and bounds its own memory and connections.
 */
export interface Attack {
  (url: string, token: string, forMs: number): Promise<void>
  /** The grants of an attack on turns. The node then has a peer, and the bystanders race on both. */
  readonly contendsWith?: readonly Grant[]
}

export const attacks: Readonly<Record<string, Attack>> = {
  shares,
  reads,
  documents,
  callers,
  worst,
  quadratic,
  reader,
  queue,
}
