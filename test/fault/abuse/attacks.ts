/** The attacks of `npm run test:suite -- abuse`. A new one is a file and a line here. */
import { callers } from './callers.ts'
import { documents } from './documents.ts'
import { reads } from './reads.ts'
import { shares } from './shares.ts'
import { worst } from './worst.ts'

/**
 * Attacks the node at this address for about this time, with the token of one agent. It ends by itself, ignores errors,
 * and limits its own memory and connections.
 */
export type Attack = (url: string, token: string, forMs: number) => Promise<void>

export const attacks: Readonly<Record<string, Attack>> = { shares, reads, documents, callers, worst }
