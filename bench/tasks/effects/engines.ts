/** The engines that are compared. Each is loaded only by the processes that run it. */
import { installPackages, versionsIn } from '../../convergence/competitors/packages.ts'
import type { OpenWorker } from './engine.ts'
import { postgres, redis, restate, type Server } from './servers.ts'

export interface Engine {
  readonly name: string
  /** Absent if the engine runs inside the worker. */
  readonly server?: Server
  /** The packages whose versions the report lists. */
  readonly packages: readonly string[]
  readonly load: () => Promise<{ readonly openWorker: OpenWorker }>
}

/**
 * A competitor's packages may not be installed, so the import path is computed to keep the compiler from following it.
 */
const competitor = (file: string) => (): ReturnType<Engine['load']> =>
  import(`./competitors/${file}.ts`) as ReturnType<Engine['load']>

export const skein: Engine = { name: 'Skein', packages: [], load: () => import('./skein.ts') }

/** Measures the overhead of exclusive tasks relative to ordinary ones. */
export const exclusive: Engine = {
  name: 'Skein, exclusive',
  server: postgres,
  packages: [],
  load: () => import('./skein-exclusive.ts'),
}

export const others: readonly Engine[] = [
  { name: 'DBOS', server: postgres, packages: ['@dbos-inc/dbos-sdk'], load: competitor('dbos') },
  {
    name: 'Restate',
    server: restate,
    packages: ['@restatedev/restate-server', '@restatedev/restate-sdk'],
    load: competitor('restate'),
  },
  { name: 'Graphile Worker', server: postgres, packages: ['graphile-worker'], load: competitor('graphile-worker') },
  { name: 'pg-boss', server: postgres, packages: ['pg-boss'], load: competitor('pg-boss') },
  { name: 'BullMQ', server: redis, packages: ['bullmq'], load: competitor('bullmq') },
]

export function engineNamed(name: string | undefined): Engine {
  const engine = [skein, exclusive, ...others].find((candidate) => candidate.name === name)
  if (engine === undefined) throw new Error(`unknown engine ${name}`)
  return engine
}

const competitorsDir = new URL('competitors/', import.meta.url)

/** `bullmq 6.7.12`. Empty for Skein, which the report names anyway. */
export function versionsOf({ packages }: Engine): string {
  return versionsIn(competitorsDir, packages)
}

/** Returns why an engine on this server cannot run here, or undefined if it can. Installs missing packages. */
export async function missing(server: Server): Promise<string | undefined> {
  const log = (text: string): void => void process.stderr.write(text)
  return (await installPackages(log, competitorsDir)) ?? server.missing()
}
