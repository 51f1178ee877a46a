/** The engines that are compared. Each is loaded only by the processes that run it. */
import { installPackages, versionsIn } from '../../convergence/competitors/packages.ts'
import type { OpenWorker } from './engine.ts'
import { postgres, redis, restate, type Server } from './servers.ts'

export interface Engine {
  readonly name: string
  /** Absent if it runs within the worker. */
  readonly server?: Server
  /** The packages that the report names with their version. */
  readonly packages: readonly string[]
  readonly load: () => Promise<{ readonly openWorker: OpenWorker }>
}

/** The packages of a peer may not be installed, so the import path is computed, and the compiler does not follow it. */
const peer = (file: string) => (): ReturnType<Engine['load']> =>
  import(`./competitors/${file}.ts`) as ReturnType<Engine['load']>

export const skein: Engine = { name: 'Skein', packages: [], load: () => import('./skein.ts') }

/** For the cost of exclusive work, compared with ordinary work. */
export const exclusive: Engine = {
  name: 'Skein, exclusive',
  server: postgres,
  packages: [],
  load: () => import('./skein-exclusive.ts'),
}

export const others: readonly Engine[] = [
  { name: 'DBOS', server: postgres, packages: ['@dbos-inc/dbos-sdk'], load: peer('dbos') },
  {
    name: 'Restate',
    server: restate,
    packages: ['@restatedev/restate-server', '@restatedev/restate-sdk'],
    load: peer('restate'),
  },
  { name: 'Graphile Worker', server: postgres, packages: ['graphile-worker'], load: peer('graphile-worker') },
  { name: 'pg-boss', server: postgres, packages: ['pg-boss'], load: peer('pg-boss') },
  { name: 'BullMQ', server: redis, packages: ['bullmq'], load: peer('bullmq') },
]

export function engineNamed(name: string | undefined): Engine {
  const engine = [skein, exclusive, ...others].find((one) => one.name === name)
  if (engine === undefined) throw new Error(`there is no engine ${name}`)
  return engine
}

const peers = new URL('competitors/', import.meta.url)

/** `bullmq 6.7.12`. Empty for Skein, which the report names anyway. */
export function versionsOf({ packages }: Engine): string {
  return versionsIn(peers, packages)
}

/** Why an engine on this server cannot run here. Undefined if it can. Packages that are missing are installed. */
export async function missing(server: Server): Promise<string | undefined> {
  const say = (text: string): void => void process.stderr.write(text)
  return (await installPackages(say, peers)) ?? server.missing()
}
