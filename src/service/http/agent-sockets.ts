/**
 * Gives each agent that the controller runs its own socket to the node. Requests on it need no token, and have that
 * agent's permissions. An agent's process therefore holds no secret, and a container that mounts only the directory of
 * its own socket can reach nothing else.
 *
 * The controller writes the agents and their grants to a file. The node polls that file, so agents keep working while
 * no controller is running.
 */
import { chmodSync, existsSync, mkdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createServer, type Server, type Socket } from 'node:net'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { isSocketPath } from '../../node/storage/data-dir.ts'
import type { Caller, Grant } from '../access-rights.ts'
import { check, mapOf } from '../../base/schema.ts'
import { grantsSchema } from '../tokens.ts'

type GrantsByAgent = Readonly<Record<string, readonly Grant[]>>

/** Polling interval. Untuned: it delays the start of an agent by as much, and a check takes a few microseconds. */
const pollIntervalMs = 250
const openTimeoutMs = 10_000

/** The controller's side. */
export class AgentSockets {
  /** Contains one directory per agent, with the socket `node.sock`. */
  readonly folder: string
  readonly #file: string
  /** The stamp of the file as this controller last wrote it. */
  #ownStamp: string | undefined
  /** The serialized grants for which all sockets are known to be open. */
  #appliedGrants = ''

  /** `dir` is the data directory of the node. */
  constructor(dir: string) {
    this.folder = join(dir, 'sockets')
    this.#file = join(dir, 'sockets.json')
  }

  pathOf(agent: string): string {
    return join(this.folder, agent, 'node.sock')
  }

  /** Returns the reason why an agent cannot have a socket, if there is one. */
  missing(agent: string): string | undefined {
    const path = this.pathOf(agent)
    return isSocketPath(path) ? undefined : `the system takes no socket with so long a path: ${path}`
  }

  /** Resolves when exactly these agents can use their sockets. */
  async open(grants: ReadonlyMap<string, readonly Grant[]>): Promise<void> {
    const agents = [...grants.keys()].filter((agent) => this.missing(agent) === undefined)
    const json = JSON.stringify(Object.fromEntries(agents.map((agent) => [agent, grants.get(agent)])))
    if (this.#ownStamp !== undefined && this.#ownStamp !== this.stamp())
      throw new Error(`another keeper has taken the sockets in ${this.folder}. A node serves the agents of one keeper`)
    if (json === this.#appliedGrants) return
    const tempFile = `${this.#file}.new`
    writeFileSync(tempFile, json, { mode: 0o600 })
    renameSync(tempFile, this.#file)
    this.#ownStamp = this.stamp()
    const isOpen = (agent: string): boolean => existsSync(this.pathOf(agent))
    for (let waitedMs = 0; !agents.every(isOpen); waitedMs += pollIntervalMs) {
      if (waitedMs >= openTimeoutMs)
        throw new Error(`the node opens no sockets in ${this.folder}. Its version may be older`)
      await sleep(pollIntervalMs)
    }
    this.#appliedGrants = json
  }

  rights(): GrantsByAgent {
    const rights: unknown = existsSync(this.#file) ? JSON.parse(readFileSync(this.#file, 'utf8')) : {}
    check(mapOf(grantsSchema), rights)
    return rights as GrantsByAgent
  }

  /** Returns a value that changes whenever the file of grants does. */
  stamp(): string {
    const { ino = 0, mtimeMs = 0 } = statSync(this.#file, { throwIfNoEntry: false }) ?? {}
    return `${ino}:${mtimeMs}`
  }
}

interface AgentListener {
  readonly server: Server
  readonly grants: readonly Grant[]
  readonly connections: ReadonlySet<Socket>
}

/**
 * The node's side. Passes each connection to `accept` with its caller. Returns a function that stops serving, and
 * resolves when all connections have closed.
 */
export function serveAgents(
  dir: string,
  accept: (socket: Socket, caller: Caller) => void,
  onError: (error: unknown) => void,
): () => Promise<unknown> {
  const sockets = new AgentSockets(dir)
  const listeners = new Map<string, AgentListener>()
  const open = (agent: string, grants: readonly Grant[]): AgentListener => {
    const path = sockets.pathOf(agent)
    // Other users of the host must not get past the outer directory, which Docker may have created. A container mounts
    // the inner one, and may run its process as any user.
    mkdirSync(dirname(path), { recursive: true })
    chmodSync(sockets.folder, 0o700)
    chmodSync(dirname(path), 0o755)
    rmSync(path, { force: true })
    const connections = new Set<Socket>()
    const server = createServer({ allowHalfOpen: true }, (socket) => {
      connections.add(socket)
      socket.once('close', () => connections.delete(socket))
      accept(socket, { id: `agent:${agent}`, agent, grants })
    })
    server.on('error', onError).unref().listen({ path, readableAll: true, writableAll: true })
    return { server, grants, connections }
  }
  let stamp = ''
  const poll = (): void => {
    const current = sockets.stamp()
    if (current === stamp) return
    stamp = current
    try {
      const grantsByAgent = sockets.rights()
      for (const [agent, { server, grants, connections }] of listeners) {
        if (isDeepStrictEqual(grants, grantsByAgent[agent])) continue
        listeners.delete(agent)
        server.close()
        for (const socket of connections) socket.destroy()
      }
      for (const [agent, grants] of Object.entries(grantsByAgent))
        if (!listeners.has(agent)) listeners.set(agent, open(agent, grants))
    } catch (error) {
      onError(error)
    }
  }
  poll()
  const timer = setInterval(poll, pollIntervalMs).unref()
  return () => {
    clearInterval(timer)
    return Promise.all(Array.from(listeners.values(), ({ server }) => new Promise((resolve) => server.close(resolve))))
  }
}
