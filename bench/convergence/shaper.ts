/** The parent's side of the link shaper: which rule applies between which two parties. A party is a node or the hub. */
import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { LinkRule } from '../../packages/testing/cluster/network.ts'

export interface DirectedRule {
  readonly from: number
  readonly to: number
  readonly rule: Partial<LinkRule>
}

export type ShaperCommand =
  | { readonly kind: 'open'; readonly seed: number; readonly ports: readonly number[] }
  | { readonly kind: 'pids'; readonly pids: readonly (readonly number[])[] }
  | { readonly kind: 'rules'; readonly rules: readonly DirectedRule[] }
  | { readonly kind: 'heal' }

export interface ShaperResponse {
  readonly ports: readonly number[]
}

const program = fileURLToPath(new URL('shaper-process.ts', import.meta.url))

export class Shaper {
  /** The port at which each party is dialled. */
  readonly ports: readonly number[]
  readonly #child: ChildProcess

  private constructor(child: ChildProcess, ports: readonly number[]) {
    this.#child = child
    this.ports = ports
  }

  /** Opens a shaper in front of the parties that will listen on these ports. */
  static async open(ports: readonly number[], seed: number): Promise<Shaper> {
    // The default serialization is JSON, which cannot represent a rate of Infinity.
    const child = fork(program, { serialization: 'advanced', stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
    const opened = await ask(child, { kind: 'open', seed, ports })
    return new Shaper(child, opened.ports)
  }

  /** Sets the processes of each party. The shaper uses them to identify the dialling party. */
  async parties(pids: readonly (readonly number[])[]): Promise<void> {
    await ask(this.#child, { kind: 'pids', pids })
  }

  /** Sets the rule between each of `some` and each of `others`, in both directions. */
  async between(some: readonly number[], others: readonly number[], rule: Partial<LinkRule>): Promise<void> {
    const rules: DirectedRule[] = []
    for (const one of some) {
      for (const other of others) {
        if (one !== other) rules.push({ from: one, to: other, rule }, { from: other, to: one, rule })
      }
    }
    await ask(this.#child, { kind: 'rules', rules })
  }

  async heal(): Promise<void> {
    await ask(this.#child, { kind: 'heal' })
  }

  close(): void {
    this.#child.kill('SIGKILL')
  }
}

/** Callers must await each response before sending the next command. */
async function ask(child: ChildProcess, command: ShaperCommand): Promise<ShaperResponse> {
  const response = once(child, 'message') as Promise<[ShaperResponse]>
  child.send(command)
  return (await response)[0]
}
