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
import { isSocketPath } from '../../node/storage/data-dir-files.ts'
import type { Caller, Grant } from '../auth/authorize.ts'
import { check, mapOf } from '../../base/schema.ts'
import { grantsSchema } from '../auth/tokens.ts'

type GrantsByAgent = Readonly<Record<string, readonly Grant[]>>

/**
 * How often the node polls the file of grants. An agent's start is delayed by up to this long, and each check takes
 * only a few microseconds.
 */
const pollIntervalMs = 250
const openTimeoutMs = 10_000

/**
 * The controller's side of the agent sockets: writes the file of grants, and waits for the node to open the sockets.
 */
export class AgentSockets {
  /** Contains one directory per agent, with the socket `node.sock`. */
  readonly folder: string
  readonly #file: string
  /** The result of `stamp()` after this controller last wrote the file of grants. */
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
    return isSocketPath(path) ? undefined : `the socket path exceeds the operating system's length limit: ${path}`
  }

  /** Resolves when exactly these agents can use their sockets. */
  async open(grants: ReadonlyMap<string, readonly Grant[]>): Promise<void> {
    const agents = [...grants.keys()].filter((agent) => this.missing(agent) === undefined)
    const json = JSON.stringify(Object.fromEntries(agents.map((agent) => [agent, grants.get(agent) ?? []])))
    if (this.#ownStamp !== undefined && this.#ownStamp !== this.stamp())
      throw new Error(
        `another controller has taken over the sockets in ${this.folder}. A node can serve the agents of only one controller`,
      )
    if (json === this.#appliedGrants) return
    const tempFile = `${this.#file}.new`
    writeFileSync(tempFile, json, { mode: 0o600 })
    renameSync(tempFile, this.#file)
    this.#ownStamp = this.stamp()
    const isOpen = (agent: string): boolean => existsSync(this.pathOf(agent))
    for (let waitedMs = 0; !agents.every(isOpen); waitedMs += pollIntervalMs) {
      if (waitedMs >= openTimeoutMs) throw new Error(`the node did not open the sockets in ${this.folder}`)
      await sleep(pollIntervalMs)
    }
    this.#appliedGrants = json
  }

  /** Reads the grants that the controller last wrote. */
  readGrants(): GrantsByAgent {
    const stored: unknown = existsSync(this.#file) ? JSON.parse(readFileSync(this.#file, 'utf8')) : {}
    check(mapOf(grantsSchema), stored)
    return stored as GrantsByAgent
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
 * The node's side of the agent sockets: listens on one socket for each agent in the file of grants, and passes each
 * connection to `accept` with that agent as the caller. Returns a function that stops serving and resolves when all
 * connections have closed.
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
    // Restrict the outer `sockets` directory, which Docker may have created, so that other users of the host cannot
    // enter it. The agent's inner directory stays open, because a container mounts it and may run its process as any
    // user.
    mkdirSync(dirname(path), { recursive: true })
    chmodSync(sockets.folder, 0o700)
    chmodSync(dirname(path), 0o755)
    rmSync(path, { force: true })
    const connections = new Set<Socket>()
    const server = createServer({ allowHalfOpen: true }, (socket) => {
      connections.add(socket)
      socket.once('close', () => connections.delete(socket))
      accept(socket, { id: `agent:${agent}`, agent, isAgent: true, grants })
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
      const grantsByAgent = sockets.readGrants()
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
