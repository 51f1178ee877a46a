/** Skein with exclusive refunds, of which each side of a cut network does its own. The server is the arbiter. */
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { OpenWorker } from './engine.ts'
import { openShop } from './skein.ts'

export const openWorker: OpenWorker = async ({ store: arbiter, ...place }) => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-exclusive-'))
  let requests = 0
  const observer = { arbiterAsked: (): void => void requests++ }
  const worker = await openShop({ dir, agent: 'shop', arbiter, observer }, place)
  return { ...worker, requests: () => requests }
}
