/**
 * `npm run test:suite -- abuse --steps`: finds the longest event-loop step of each operation in isolation. During a
 * step, a node serves no other caller. Exits with 1 if a step exceeds the limit.
 */
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { StreamClient } from '../../support/service/http/stream.test-kit.ts'
import { MeteredNode } from './metered-node.ts'
import { inputsOf } from './worst-inputs.ts'
import { operations } from '../../support/daemon-routes.ts'

/** The limit. Two such steps are still too short to notice. */
const limitMs = 50
const responseTimeoutMs = 20_000
/** These operations would delete the space that the search uses. */
const ends = new Set(['deleteSpace'])

export const measurableOperations: readonly string[] = operations.flatMap(({ name }) =>
  name === undefined || ends.has(name) ? [] : [name],
)

interface Step {
  readonly operation: string
  readonly description: string
  readonly ms: number
  readonly response: string
}

/** `only` names the operations to measure; if it is empty, all are measured. */
export async function findSteps(only: readonly string[], port = 0, isVerbose = false): Promise<boolean> {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'skein-steps-'))
  const args = ['--listen', 'none', '--http', `127.0.0.1:${port}`, '--http-auth', 'none']
  await using node = await new MeteredNode(dir.path, args).started()
  const found: Step[] = []
  const request = async (operation: string, description: string, json: string): Promise<Step> => {
    // Use a new connection each time, because the node may close one after a rejection.
    await using stream = await StreamClient.open(node.url)
    await node.begin()
    stream.socket.send(`[{"id":1,"do":"${operation}"${json === '{}' ? '' : `,${json.slice(1, -1)}`}}]`)
    const late = sleep(responseTimeoutMs, { problem: { code: 'late' } }, { ref: false })
    const response = await Promise.race([stream.take(({ id }) => id === 1), stream.closed, late])
    const ms = await node.end()
    const problem = (response as { problem?: { code: string } }).problem?.code
    return { operation, description, ms, response: problem ?? ('ok' in response ? 'done' : 'closed') }
  }
  const seed = async (): Promise<void> => {
    await request('op', 'seed', '{"space":"shop","key":"mine/a","operation":{"type":"register","op":"set","value":1}}')
    const grant = { type: 'budget', op: 'grant', amount: 1_000_000 }
    await request('op', 'seed', JSON.stringify({ space: 'shop', key: 'mine/budget', operation: grant }))
  }
  await seed()
  for (const operation of operations) {
    const { name } = operation
    if (name === undefined || ends.has(name) || (only.length > 0 && !only.includes(name))) continue
    await node.calibrate()
    let longest: Step | undefined
    for (const { description, json } of inputsOf(operation)) {
      let step = await request(name, description, json)
      // The first run includes compilation and heap growth, so only a step that is long again counts.
      if (step.ms > limitMs && step.ms < 10 * limitMs && !description.includes('again')) {
        const second = await request(name, description, json)
        if (second.ms < step.ms) step = second
      }
      if (isVerbose && step.ms > limitMs) process.stdout.write(`${lineOf(step)}\n`)
      if (step.ms > limitMs || longest === undefined || step.ms > longest.ms) found.push(step)
      if (longest === undefined || step.ms > longest.ms) longest = step
    }
  }
  return report(found)
}

const lineOf = ({ operation, description, ms, response }: Step): string =>
  `${ms.toFixed(0).padStart(6)} ms  ${operation}: ${description} (${response})`

function report(found: readonly Step[]): boolean {
  const worst = new Map<string, Step>()
  for (const step of found) if (step.ms > (worst.get(step.operation)?.ms ?? -1)) worst.set(step.operation, step)
  const sorted = [...worst.values()].sort((one, other) => other.ms - one.ms)
  const long = sorted.filter(({ ms }) => ms > limitMs)
  process.stdout.write(`\nThe longest step of each operation\n${sorted.map(lineOf).join('\n')}\n`)
  process.stdout.write(`\n${long.length} of ${sorted.length} operations have a step above ${limitMs} ms\n`)
  return long.length === 0
}
