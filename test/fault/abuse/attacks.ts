/** The attacks of `npm run test:suite -- abuse`. To add one, write a file and list it here. */
import { callers } from './callers.ts'
import { documents } from './documents.ts'
import { quadratic } from './quadratic.ts'
import { reads } from './reads.ts'
import { shares } from './shares.ts'
import { worst } from './worst.ts'

/**
 * Attacks the node at `url` for about `forMs`, with one agent's token. An attack terminates by itself, ignores errors,
 * and bounds its own memory and connections.
 */
export type Attack = (url: string, token: string, forMs: number) => Promise<void>

export const attacks: Readonly<Record<string, Attack>> = { shares, reads, documents, callers, worst, quadratic }
