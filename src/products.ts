/**
 * The plugins built into the node. To add one, create a folder in `packages` and list it here. No other file of the
 * node refers to a package.
 */
import { agentsProduct } from '../packages/agents/product.ts'
import { budgetsProduct } from '../packages/budgets/product.ts'
import { healthProduct } from '../packages/health/product.ts'
import type { openLibp2pTransport } from '../packages/libp2p/libp2p.ts'
import { memoryProduct, type MemoryOptions } from '../packages/memory/product.ts'
import { repositoryProduct } from '../packages/repository/product.ts'
import { worldProduct } from '../packages/world/product.ts'

export const products = [
  memoryProduct,
  worldProduct,
  agentsProduct,
  repositoryProduct,
  healthProduct,
  budgetsProduct,
] as const

/** Loads the libp2p transport on demand. It is a separate package with several hundred dependencies. */
export const loadLibp2p = (): Promise<{ readonly openLibp2pTransport: typeof openLibp2pTransport }> =>
  import('../packages/libp2p/libp2p.ts')

/** The built web console. */
export const consoleFolder: URL = new URL('../packages/console/', import.meta.url)

/** The options of `openNode` that plugins consume. */
export interface ProductOptions extends MemoryOptions {}
