/** Skein with exclusive refunds, and the server as the arbiter. */
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { OpenWorker } from './engine.ts'
import { openShop } from './skein.ts'

export const openWorker: OpenWorker = async ({ store: arbiter, ...config }) => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-exclusive-'))
  let requests = 0
  const observer = { arbiterAsked: (): void => void requests++ }
  const worker = await openShop({ dir, agent: 'shop', arbiter, observer }, config)
  return { ...worker, requests: () => requests }
}
