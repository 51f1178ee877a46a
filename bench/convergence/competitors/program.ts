/**
 * Servers that are system binaries, such as NATS and Redis. The benchmark never installs them, and they exit with the
 * hub that started them.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../../../test/cluster/ports.ts'
import type { Address, Hub } from '../system.ts'

/** The version from the output of `--version`. Undefined if the program is not installed. */
export function programVersion(name: string): string | undefined {
  const { status, stdout } = spawnSync(name, ['--version'], { encoding: 'utf8' })
  return status === 0 ? (/\d+\.\d+\.\d+/.exec(stdout)?.[0] ?? stdout.trim()) : undefined
}

const startWithinMs = 60_000

/**
 * Starts the program from a shell that ends it when the shell's input closes. So it also ends if the hub is killed.
 */
const script = '"$@" >/dev/null & echo $!; cat >/dev/null; kill -s "$SIGNAL" $! 2>/dev/null; wait'

interface Running {
  /** Ends the program. */
  readonly signal?: 'KILL' | 'INT'
  readonly cwd?: string
}

export async function running(
  name: string,
  args: readonly string[],
  { host, port }: Address,
  { signal = 'KILL', cwd = '.' }: Running = {},
): Promise<Hub> {
  const shell = spawn('sh', ['-c', script, 'sh', name, ...args], {
    env: { ...process.env, SIGNAL: signal },
    cwd,
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  const [said] = (await once(shell.stdout.setEncoding('utf8'), 'data')) as [string]
  const endMs = Date.now() + startWithinMs
  while (!(await accepts(port, host))) {
    if (Date.now() > endMs) throw new Error(`${name} did not listen within ${startWithinMs / 1000} s`)
    await sleep(20)
  }
  return {
    pids: [Number(said)],
    isElsewhere: true,
    async close() {
      shell.stdin.end()
      await once(shell, 'close')
    },
  }
}

/** One hub of several servers. The first is the hub's own address. */
export function replicatedHub(servers: readonly Hub[], replicas: readonly Address[]): Hub {
  return {
    pids: servers.flatMap(({ pids = [] }) => pids),
    isElsewhere: true,
    replicas,
    async close() {
      for (const server of servers) await server.close()
    },
  }
}

export async function freeAddresses(host: string, count: number): Promise<Address[]> {
  const addresses: Address[] = []
  while (addresses.length < count) addresses.push({ host, port: await freePort() })
  return addresses
}

/** Repeats a step of a cluster's start until it no longer throws. */
export async function retryWhileStarting<T>(step: () => Promise<T>): Promise<T> {
  for (const endMs = Date.now() + startWithinMs; ; await sleep(100)) {
    try {
      return await step()
    } catch (error) {
      if (Date.now() > endMs) throw error
    }
  }
}

function accepts(port: number, host: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(port, host, () => {
      socket.destroy()
      resolve(true)
    })
    socket.once('error', () => resolve(false))
  })
}
