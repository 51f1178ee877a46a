/**
 * The harness of the demos: a small fleet on this host, a network that can be partitioned, and a narrator that prints
 * at a readable pace. The narration reports only what the nodes return, so an unexpected state shows in the text and in
 * the exit code.
 */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { oneLine, SkeinError } from '@skein/core/base'
import type { SkeinNode } from '@skein/core'
import { printedCodeValidMs, TokenStore } from '@skein/core/auth'
import { socketPath, tokensPath } from '@skein/core/data-dir'
import { allPermissions } from '@skein/core/permissions'
import { createHttp, type HttpServer } from '@skein/core/server'
import { defaultPlugins } from '../daemon/plugins.ts'
import { cluster, type Cluster, type NodeOptions } from '@skein/testing/cluster'
import { CommandRejectedError, type CommandResult, type Call } from '../command.ts'
import { programName, quoted } from '../program-name.ts'

/** How long the demo pauses after a line and between scenes, so that the user can read them. */
const lineMs = 500
const sceneMs = 1_500
/** How long a scene may take before the demo gives up. The value is far more than a slow host needs. */
export const sceneTimeoutMs = 60_000
const pollMs = 20

/** Maps the name of each demo node to the name of the agent that writes through that node. */
const cast: { readonly oslo: 'ada'; readonly lima: 'bob'; readonly cairo: 'cyd' } = {
  oslo: 'ada',
  lima: 'bob',
  cairo: 'cyd',
}
export type DemoNodeName = keyof typeof cast
export type DemoNodes = Readonly<Record<DemoNodeName, SkeinNode>>
export const nodeNames: readonly DemoNodeName[] = Object.keys(cast) as DemoNodeName[]

/** Names a node's agent, as the first column of a line. */
export function actorAt(name: DemoNodeName): string {
  return `${cast[name]} at ${name}`.padEnd(13)
}

export interface DemoResult {
  /** Whether every check passed. */
  readonly ok: boolean
}

export interface DemoFleet {
  readonly nodes: DemoNodes
  /** The HTTP address of each node. */
  readonly urls: Readonly<Record<DemoNodeName, string>>
  /** The token of cairo's agent. */
  readonly token: string
  readonly network: Pick<Cluster, 'partition' | 'heal'>
  /** The deltas of agents that nodes have received from their peers, in order. A demo may empty it. */
  readonly received: ReceivedDelta[]
}

interface ReceivedDelta {
  readonly node: DemoNodeName
  readonly by: 'gossip' | 'anti-entropy'
}

/**
 * Opens the nodes and runs the demo. On a terminal, the nodes keep running until Ctrl-C. Everything is removed
 * afterwards.
 */
export async function runDemo(
  call: Call,
  play: (stage: DemoStage, fleet: DemoFleet) => Promise<DemoResult>,
): Promise<CommandResult | undefined> {
  const { stop } = call
  const stage = new DemoStage(call)
  const received: ReceivedDelta[] = []
  if (!call.json) call.screen.progress('Starting three nodes …')
  await using network = await cluster(nodeNames.length, {
    transport: 'ws',
    node: (index) => optionsOf(nodeNames[index] as DemoNodeName, received),
  })
  const nodes = Object.fromEntries(nodeNames.map((name, index) => [name, network.nodes[index]])) as DemoNodes
  const servers = new Map<DemoNodeName, HttpServer>()
  try {
    const tokens = new TokenStore(tokensPath(network.dir))
    const { token } = tokens.create({ agent: cast.cairo, grants: [{ permissions: allPermissions }] })
    for (const name of nodeNames) {
      const socket = name === 'oslo' ? socketPath(network.dir) : undefined
      servers.set(name, await createHttp({ node: nodes[name], port: 0, tokens, ...(socket && { socketPath: socket }) }))
    }
    const urls = Object.fromEntries([...servers].map(([name, { url }]) => [name, url])) as DemoFleet['urls']
    const result = await play(stage, { nodes, urls, token, network, received })
    if (result.ok) await stage.waitForInterrupt(servers, tokens)
    const text = result.ok
      ? `\nThe nodes and their data have been removed. To run your own node: ${programName} up`
      : 'The demo did not end as expected. Please report it, with the output above.'
    return { data: result, text, ok: result.ok }
  } catch (error) {
    if (!stop.aborted) throw error
    return { data: { stopped: true }, text: 'Stopped. The nodes and their data have been removed.', ok: false }
  } finally {
    await Promise.all([...servers.values()].map((server) => server.close()))
  }
}

function optionsOf(name: DemoNodeName, received: ReceivedDelta[]): NodeOptions {
  return {
    name,
    agent: cast[name],
    plugins: defaultPlugins(),
    observer: {
      applied({ source, delta }) {
        if (source === undefined || !Object.values<string>(cast).includes(delta.agent)) return
        received.push({ node: name, by: source.cause === 'push' ? 'gossip' : 'anti-entropy' })
      },
    },
  }
}

/** Partitions cairo from the other two nodes, and waits until it has lost its links. */
export async function isolateCairo(stage: DemoStage, { nodes, network }: DemoFleet): Promise<void> {
  await network.partition([nodeNames.indexOf('cairo')], { mode: 'reset' })
  await stage.until(() => nodes.cairo.peers.list().every(({ linked }) => !linked))
}

export async function waitUntilConnected(stage: DemoStage, nodes: Partial<DemoNodes>): Promise<void> {
  const others = nodeNames.length - 1
  await stage.until(() =>
    Object.values(nodes).every(
      (node) => node.peers.list().filter(({ linked, state }) => linked && state === 'alive').length === others,
    ),
  )
}

/** Waits until each of the given nodes has persisted all changes made on the other given nodes. */
export async function waitUntilSynced(stage: DemoStage, nodes: Partial<DemoNodes>): Promise<void> {
  const all = Object.values(nodes)
  const signal = stage.stop
  for (const node of all) await node.synced({ peers: all.length - 1, timeoutMs: sceneTimeoutMs, signal })
}

/** Prints the narration at a readable pace, or nothing if the output is JSON. */
export class DemoStage {
  readonly stop: AbortSignal
  allPassed: boolean = true
  readonly #call: Call
  readonly #isSlow: boolean
  #scenes = 0

  constructor(call: Call) {
    this.#call = call
    this.stop = call.stop
    this.#isSlow = !call.json && !call.has('fast') && call.screen.isTerminal
  }

  async scene(text: string): Promise<void> {
    const { screen } = this.#call
    if (this.#scenes > 0) await this.#pause(sceneMs)
    this.#scenes++
    if (!this.#call.json) screen.line(`${this.#scenes === 1 ? '' : '\n'}${this.#scenes}. ${text}`)
  }

  async line(text: string): Promise<void> {
    this.stop.throwIfAborted()
    if (!this.#call.json) this.#call.screen.line(`   ${oneLine(text)}`)
    await this.#pause(lineMs)
  }

  /** Reports the result of a check. */
  async check(isTrue: boolean, text: string): Promise<void> {
    this.allPassed &&= isTrue
    await this.line(isTrue ? text : `UNEXPECTED: ${text}`)
  }

  /**
   * Performs an agent's write and prints a line about it. If the node rejects the write, prints the reason instead of
   * throwing, because the demos show rejections on purpose.
   */
  async write(
    name: DemoNodeName,
    description: string,
    make: () => { readonly durable: Promise<unknown> },
  ): Promise<void> {
    const who = actorAt(name)
    try {
      await make().durable
      await this.line(`${who} ${description}`)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      await this.line(`${who} ${description}  rejected: ${error.message}`)
    }
  }

  /**
   * Keeps the nodes running until Ctrl-C. Returns at once if the output is JSON or not a terminal, because no user is
   * there to press Ctrl-C.
   */
  async waitForInterrupt(servers: ReadonlyMap<DemoNodeName, HttpServer>, tokens: TokenStore): Promise<void> {
    const { json, screen } = this.#call
    if (json || !screen.isTerminal) return
    screen.line('\nThe nodes keep running. Open one in a browser to see its console:')
    const token = tokens.createSession('operator')
    for (const [name, { url, service }] of servers) {
      screen.line(
        `   ${name.padEnd(6)} ${url}/#code=${service.codes.create('operator', token, printedCodeValidMs).code}`,
      )
    }
    const socket = servers.get('oslo')?.socketPath
    if (socket !== undefined)
      screen.line(`The CLI works as well: ${programName} status --node ${quoted(`unix:${socket}`)}`)
    screen.line('Ctrl-C stops them.')
    if (!this.stop.aborted) await once(this.stop, 'abort')
  }

  async measure(work: () => Promise<void>): Promise<number> {
    const startedMs = performance.now()
    await work()
    return performance.now() - startedMs
  }

  async until(condition: () => boolean | Promise<boolean>): Promise<void> {
    const endMs = performance.now() + sceneTimeoutMs
    while (!(await condition())) {
      this.stop.throwIfAborted()
      if (performance.now() > endMs) {
        throw new CommandRejectedError(
          'timeout',
          `the demo timed out after ${sceneTimeoutMs / 1000} s`,
          'This host may be too busy. Try again.',
        )
      }
      await sleep(pollMs)
    }
  }

  async #pause(ms: number): Promise<void> {
    if (this.#isSlow) await sleep(ms, undefined, { signal: this.stop })
  }
}
