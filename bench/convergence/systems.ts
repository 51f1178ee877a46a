/**
 * All systems by the name of their adapter file. Adapters are loaded on demand, so that a process only loads the
 * system that it runs.
 */
import type { System } from './system.ts'

type Loader = () => Promise<{ readonly system: System }>

const own: Readonly<Record<string, Loader>> = {
  skein: () => import('./systems/skein.ts'),
  'skein-client': () => import('./systems/skein-client.ts'),
  'raw-ws': () => import('./systems/raw-ws.ts'),
  'raw-store': () => import('./systems/raw-store.ts'),
  'raw-tcp': () => import('./systems/raw-tcp.ts'),
}

/**
 * These are in `competitors/`. Their packages may not be installed, so the import path is computed, and the compiler does
 * not follow it.
 */
const peers = ['y-websocket', 'redis', 'nats'] as const

const loaders: Readonly<Record<string, Loader>> = {
  ...own,
  ...Object.fromEntries(peers.map((name) => [name, () => import(`./competitors/${name}.ts`) as ReturnType<Loader>])),
}

export const systemFiles: readonly string[] = Object.keys(loaders)

export async function loadSystem(file: string): Promise<System> {
  const loader = loaders[file]
  if (loader === undefined) throw new Error(`There is no system ${file}: ${systemFiles.join(', ')}.`)
  return (await loader()).system
}
