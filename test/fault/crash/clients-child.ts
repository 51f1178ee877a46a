/** The node that clients.ts kills. It serves a directory on a port, and reports the port once it listens. */
import { openNode } from '../../../src/index.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { openWithFault } from './inject.ts'
import type { InjectedFault } from './jobs.ts'

export interface ServerOptions {
  readonly dir: string
  readonly port: number
  readonly inject: InjectedFault | undefined
}

const { dir, port, inject } = JSON.parse(process.argv[2] as string) as ServerOptions
process.on('disconnect', () => process.exit(1))
const node = inject === undefined ? await openNode({ dir }) : await openWithFault(dir, inject)
const server = await createHttp({ node, port, auth: 'none' })
process.send?.(server.port)
