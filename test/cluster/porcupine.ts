/** Runs Porcupine, a linearizability checker, on conditional writes or transactions. The model is in `porcupine/main.go`. */
import { execFile, spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { isOk, type Of } from './checks/operations.ts'
import type { Rows } from './history.ts'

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

  /** Every call must have been acknowledged or rejected. An illegal history is drawn in `htmlFile`. */
  async check(operations: readonly Of<'swap' | 'transact'>[], htmlFile: string): Promise<PorcupineResult> {
    const clients = [...new Set(operations.map(({ client }) => client))]
    const calls = operations.map((op) => ({
      client: clients.indexOf(op.client),
      beginUs: Math.round((op.result.lastRunMs ?? op.ms) * 1_000),
      endUs: Math.round(op.endMs * 1_000),
      ...accessesOf(op),
      rejected: !isOk(op),
      fence: op.result.fence ?? 0,
    }))
    const checked = run(this.#program, [htmlFile])
    checked.child.stdin?.end(JSON.stringify(calls))
    return (await checked).stdout.trim() as PorcupineResult
  }
}

function accessesOf({ work, result }: Of<'swap' | 'transact'>): Record<'reads' | 'writes', Record<string, string>> {
  if (work.f === 'swap') return { reads: { [work.key]: work.from ?? '' }, writes: { [work.key]: work.to ?? '' } }
  const format = (rows: Rows = {}): Record<string, string> =>
    Object.fromEntries(Object.entries(rows).map(([key, row]) => [key, row ? `${row.amount} by ${row.stamp}` : '']))
  return { reads: format(result.reads), writes: format(result.writes) }
}
