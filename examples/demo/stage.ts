/**
 * The harness of the demos: a small fleet on this host, a network that can be partitioned, and a narrator that prints
 * at a readable pace. The narration reports only what the nodes return, so an unexpected state shows in the text and in
 * the exit code.
 */
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../src/base/errors.ts'
import { oneLine } from '../../src/base/readable.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import { createHttp, type HttpServer } from '../../src/service/http/http.ts'
import { openNode } from '../../src/node/open/open.ts'
import { openWsTransport } from '../../src/transport/ws.ts'
import { Cables } from './cables.ts'
import { CommandRejectedError, type CommandResult, type Call } from '../../packages/cli/command.ts'
import { programName } from '../../packages/cli/program.ts'

/** Reading time for a line and for a scene. Untuned. */
const lineMs = 500
const sceneMs = 1_500
/** How long a scene may take before the demo gives up. Untuned: far more than a slow host needs. */
export const sceneTimeoutMs = 60_000
const pollMs = 20

/** The nodes, and the agent that works at each. */
export const cast: { readonly oslo: 'ada'; readonly lima: 'bob'; readonly cairo: 'cyd' } = {
  oslo: 'ada',
  lima: 'bob',
  cairo: 'cyd',
}
export type DemoNodeName = keyof typeof cast
export type DemoNodes = Readonly<Record<DemoNodeName, SkeinNode>>
export const names: readonly DemoNodeName[] = Object.keys(cast) as DemoNodeName[]

export interface DemoResult {
  /** Whether every check passed. */
  readonly well: boolean
}

export interface DemoFleet {
  readonly nodes: DemoNodes
  /** The HTTP address of each node. */
  readonly urls: Readonly<Record<DemoNodeName, string>>
  readonly cables: Cables
  /** The parent of the nodes' directories. */
  readonly dir: string
}

/**
 * Opens the nodes and runs the demo. On a terminal, the nodes keep running until Ctrl-C. Everything is removed
 * afterwards.
 */
export async function runDemo(
  call: Call,
  play: (stage: Stage, scenery: DemoFleet) => Promise<DemoResult>,
): Promise<CommandResult | undefined> {
  const { stop } = call
  const stage = new Stage(call)
  const dir = await mkdtemp(join(tmpdir(), 'skein-demo-'))
  const cables = new Cables()
  const open = new Map<DemoNodeName, SkeinNode>()
  const servers = new Map<DemoNodeName, HttpServer>()
  try {
    if (!call.json) call.screen.progress('Three nodes are starting …')
    for (const name of names) {
      const node = await openOn(dir, name, cables, open.get('oslo')?.status().addresses ?? [])
      open.set(name, node)
      servers.set(name, await createHttp({ node, port: 0 }))
    }
    const urls = Object.fromEntries([...servers].map(([name, { url }]) => [name, url])) as DemoFleet['urls']
    const result = await play(stage, { nodes: Object.fromEntries(open) as DemoNodes, urls, cables, dir })
    if (result.well) await stage.stay(urls)
    const text = result.well
      ? `The nodes and their data are removed. To run a node of your own: ${programName} up`
      : 'The demo did not end as expected. Please report it, with the output above.'
    return { data: result, text, yes: result.well }
  } catch (error) {
    if (!stop.aborted) throw error
    return { data: { stopped: true }, text: 'Stopped. The nodes and their data are removed.', yes: false }
  } finally {
    await Promise.all([...servers.values()].map((server) => server.close()))
    await Promise.all([...open.values()].map((node) => node.close()))
    await cables[Symbol.asyncDispose]()
    // On Windows, the files of a process stay locked for a moment after it exits.
    await rm(dir, { recursive: true, force: true, maxRetries: 5 })
  }
}

function openOn(dir: string, name: DemoNodeName, cables: Cables, joined: readonly string[]): Promise<SkeinNode> {
  const transport = cables.lay(name, openWsTransport({ listen: ['ws://127.0.0.1:0'] }))
  return openNode({ dir: join(dir, name), agent: cast[name], transports: [transport], join: joined })
}

export async function waitUntilConnected(stage: Stage, nodes: Partial<DemoNodes>): Promise<void> {
  const others = names.length - 1
  await stage.until(() =>
    Object.values(nodes).every(
      (node) => node.peers.list().filter(({ linked, state }) => linked && state === 'alive').length === others,
    ),
  )
}

/** Waits until each of these nodes has all changes of the others on disk. */
export async function waitUntilSynced(stage: Stage, nodes: Partial<DemoNodes>): Promise<void> {
  const all = Object.values(nodes)
  const signal = stage.stop
  for (const node of all) await node.synced({ peers: all.length - 1, timeoutMs: sceneTimeoutMs, signal })
}

/** Prints the narration at a readable pace, or nothing if the output is JSON. */
export class Stage {
  readonly stop: AbortSignal
  isWell: boolean = true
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
  async finding(isTrue: boolean, text: string): Promise<void> {
    this.isWell &&= isTrue
    await this.line(isTrue ? text : `UNEXPECTED: ${text}`)
  }

  /** Narrates an agent's write. A rejection is an expected part of the demo. */
  async write(
    name: DemoNodeName,
    description: string,
    make: () => { readonly durable: Promise<unknown> },
  ): Promise<void> {
    const who = `${cast[name]} at ${name}`.padEnd(13)
    try {
      await make().durable
      await this.line(`${who} ${description}`)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      await this.line(`${who} ${description}  refused: ${error.message}`)
    }
  }

  /**
   * Keeps the nodes running until Ctrl-C. Returns at once in a pipe or a script, where there is no user to press it.
   */
  async stay(urls: DemoFleet['urls']): Promise<void> {
    const { json, screen } = this.#call
    if (json || !screen.isTerminal) return
    screen.line('\nThe nodes keep running. Open one in a browser to see its console:')
    for (const [name, url] of Object.entries(urls)) screen.line(`   ${name.padEnd(6)} ${url}`)
    screen.line(`Commands reach it as well: ${programName} status --node ${urls.oslo}\nCtrl-C stops them.`)
    if (!this.stop.aborted) await once(this.stop, 'abort')
  }

  async took(work: () => Promise<void>): Promise<number> {
    const startedMs = performance.now()
    await work()
    return performance.now() - startedMs
  }

  async until(condition: () => boolean): Promise<void> {
    const endMs = performance.now() + sceneTimeoutMs
    while (!condition()) {
      this.stop.throwIfAborted()
      if (performance.now() > endMs) {
        throw new CommandRejectedError(
          'timeout',
          `the demo waited in vain for ${sceneTimeoutMs / 1000} s`,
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
