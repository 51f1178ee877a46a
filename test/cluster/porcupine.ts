/** Runs Porcupine, a linearizability checker, on the conditional writes to one entry. The model is in `porcupine/main.go`. */
import { execFile, spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { isOk, type Of } from './checks/operations.ts'

const run = promisify(execFile)

export type PorcupineResult = 'Ok' | 'Illegal' | 'Unknown'

export function porcupineUnavailableReason(): string | undefined {
  return spawnSync('go', ['version']).status === 0 ? undefined : 'Porcupine requires Go'
}

export class Porcupine {
  readonly #program: string

  private constructor(program: string) {
    this.#program = program
  }

  /** Go fetches the version of Porcupine that `go.sum` pins, unless it has it. */
  static async build(dir: string): Promise<Porcupine> {
    const program = join(dir, 'check-history')
    await run('go', ['build', '-buildvcs=false', '-o', program], { cwd: join(import.meta.dirname, 'porcupine') })
    return new Porcupine(program)
  }

  /** Every write must have been acknowledged or rejected. An illegal history is drawn in `htmlFile`. */
  async check(swaps: readonly Of<'swap'>[], htmlFile: string): Promise<PorcupineResult> {
    const clients = [...new Set(swaps.map(({ client }) => client))]
    const calls = swaps.map((op) => ({
      client: clients.indexOf(op.client),
      beginUs: Math.round(op.ms * 1_000),
      endUs: Math.round(op.endMs * 1_000),
      from: op.work.from ?? '',
      to: op.work.to ?? '',
      rejected: !isOk(op),
      fence: op.result.fence ?? 0,
    }))
    const checked = run(this.#program, [htmlFile])
    checked.child.stdin?.end(JSON.stringify(calls))
    return (await checked).stdout.trim() as PorcupineResult
  }
}
