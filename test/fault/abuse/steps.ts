/**
 * npm run test:suite -- abuse --steps: finds the longest step of each operation by itself. While a node takes a step, it answers nobody else. Exits
 * with 1 if a step is longer than the limit.
 */
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { StreamClient } from '../../support/service/http/stream.test-kit.ts'
import { operations } from '../../../src/service/operations/all-operations.ts'
import { startMeteredNode } from './metered-node.ts'
import { inputsOf } from './worst-inputs.ts'

/** Two of them are less than anybody notices. */
const longestMs = 50
const answerMs = 20_000
/** These operations would delete the space that the search uses. */
const ends = new Set(['deleteSpace'])

interface Step {
  readonly operation: string
  readonly says: string
  readonly ms: number
  readonly answer: string
}

/** `only`: names of operations; all if there are none. */
export async function findSteps(only: readonly string[], port = 0, isLoud = false): Promise<boolean> {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'skein-steps-'))
  await using node = await startMeteredNode(dir.path, ['--listen', 'none', '--http', `127.0.0.1:${port}`])
  const found: Step[] = []
  const ask = async (operation: string, says: string, json: string): Promise<Step> => {
    // A connection for each: one that was refused is closed.
    await using stream = await StreamClient.open(node.url)
    await node.begin()
    stream.socket.send(`[{"id":1,"do":"${operation}"${json === '{}' ? '' : `,${json.slice(1, -1)}`}}]`)
    const late = sleep(answerMs, { problem: { code: 'late' } }, { ref: false })
    const answer = await Promise.race([stream.take(({ id }) => id === 1), stream.closed, late])
    const ms = await node.end()
    const problem = (answer as { problem?: { code: string } }).problem?.code
    return { operation, says, ms, answer: problem ?? ('ok' in answer ? 'done' : 'closed') }
  }
  const seed = async (): Promise<void> => {
    await ask('op', 'seed', '{"space":"shop","key":"mine/a","operation":{"type":"register","op":"set","value":1}}')
    const grant = { type: 'budget', op: 'grant', amount: 1_000_000 }
    await ask('op', 'seed', JSON.stringify({ space: 'shop', key: 'mine/budget', operation: grant }))
  }
  await seed()
  for (const operation of operations) {
    const { name } = operation
    if (name === undefined || ends.has(name) || (only.length > 0 && !only.includes(name))) continue
    await node.calibrate()
    let longest: Step | undefined
    for (const { says, json } of inputsOf(operation)) {
      let step = await ask(name, says, json)
      // The first time, code is compiled and memory grows. Only time that remains is a fault.
      if (step.ms > longestMs && step.ms < 10 * longestMs && !says.includes('again')) {
        const second = await ask(name, says, json)
        if (second.ms < step.ms) step = second
      }
      if (isLoud && step.ms > longestMs) process.stdout.write(`${lineOf(step)}\n`)
      if (step.ms > longestMs || longest === undefined || step.ms > longest.ms) found.push(step)
      if (longest === undefined || step.ms > longest.ms) longest = step
    }
  }
  return report(found)
}

const lineOf = ({ operation, says, ms, answer }: Step): string =>
  `${ms.toFixed(0).padStart(6)} ms  ${operation}: ${says} (${answer})`

function report(found: readonly Step[]): boolean {
  const worst = new Map<string, Step>()
  for (const step of found) if (step.ms > (worst.get(step.operation)?.ms ?? -1)) worst.set(step.operation, step)
  const sorted = [...worst.values()].sort((one, other) => other.ms - one.ms)
  const long = sorted.filter(({ ms }) => ms > longestMs)
  process.stdout.write(`\nThe longest step of each operation\n${sorted.map(lineOf).join('\n')}\n`)
  process.stdout.write(`\n${long.length} of ${sorted.length} operations have a step above ${longestMs} ms\n`)
  return long.length === 0
}
