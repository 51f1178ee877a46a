/** The arbiters under test, each behind proxies that can fail, and with faults of its own. */
import { chmodSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { postgres, postgresStandby } from '../../../support/postgres.ts'
import { Worker } from '../tasks/worker.ts'
import { FaultyProxy } from './faulty-proxy.ts'
import type { HostCommands, HostConfig } from './host-child.ts'

/** Long enough for a busy machine, and short for a test. */
export const sessionMs = 4_000
export const faultMs = 2_000

export type ArbiterFault = 'failed over' | 'restored' | 'arbiter killed' | 'arbiter suspended'

/** How one node reaches the arbiter. */
interface Route {
  readonly proxy: FaultyProxy
  readonly arbiter: string
  readonly join: readonly string[]
}

export interface TestArbiter {
  route(): Promise<Route>
  /** Each function injects a fault, and resolves once the arbiter runs again. */
  readonly faults: Readonly<Partial<Record<ArbiterFault, () => Promise<void>>>>
}

/** Starts PostgreSQL. Its faults replace it with a copy that lacks the last few seconds of writes. */
export async function startPostgres(resources: AsyncDisposableStack): Promise<TestArbiter> {
  // PostgreSQL runs as its own user, who cannot enter the job's directory.
  const dir = mkdtempSync(join(tmpdir(), 'skein-arbiter-'))
  resources.defer(() => rmSync(dir, { recursive: true, force: true }))
  chmodSync(dir, 0o755)
  const folder = (): string => mkdtempSync(join(dir, 'server-'))
  let running = await postgres.start(folder())
  resources.defer(() => running[Symbol.asyncDispose]())
  const proxies: FaultyProxy[] = []
  const replace = async (how: 'takeOver' | 'restore'): Promise<void> => {
    const copy = await postgresStandby(running.url, folder())
    await sleep(faultMs)
    await running[Symbol.asyncDispose]()
    running = await copy[how]()
    for (const proxy of proxies) proxy.target = Number(new URL(running.url).port)
  }
  return {
    async route() {
      const url = new URL(running.url)
      const proxy = resources.use(new FaultyProxy(Number(url.port)))
      proxies.push(proxy)
      url.port = String(await proxy.open())
      return { proxy, arbiter: url.href, join: [] }
    },
    faults: { 'failed over': () => replace('takeOver'), restored: () => replace('restore') },
  }
}

/** Starts a node that hosts the arbiter. A member advertises one address, so all other nodes share its proxy. */
export async function startHost(resources: AsyncDisposableStack, dir: string): Promise<TestArbiter> {
  const proxy = resources.use(new FaultyProxy(0))
  const config: HostConfig = { dir, advertise: `ws://127.0.0.1:${await proxy.open()}`, sessionMs }
  const spawn = () => new Worker<HostCommands>(new URL('host-child.ts', import.meta.url), config)
  let host = spawn()
  resources.defer(() => host.kill())
  const { node, port } = await host.call('address')
  proxy.target = port
  return {
    route: async () => ({ proxy, arbiter: `node:${node}`, join: [config.advertise] }),
    faults: {
      async 'arbiter killed'() {
        await host.kill()
        await sleep(faultMs / 2)
        host = spawn()
        proxy.target = (await host.call('address')).port
      },
      async 'arbiter suspended'() {
        host.suspend(true)
        await sleep(2 * sessionMs)
        host.suspend(false)
      },
    },
  }
}
