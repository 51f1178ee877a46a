/**
 * Kills under a client. One client increments a counter without pause, while its node is killed and started again, and
 * sends again whatever was not answered. The counter must end at the number of increments.
 *
 * Around each kill, a value is written and purged. Once the purge has been confirmed, no file may contain the value.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { connect } from '../../../packages/client/connect-from-node.ts'
import { prng } from '../../../src/base/prng.ts'
import type { ServerOptions } from './clients-child.ts'
import { Findings } from './findings.ts'
import { count, type Counters, type Job, type Progress, type Report } from './jobs.ts'

const childPath = fileURLToPath(new URL('clients-child.ts', import.meta.url))
const writers = 8
/** Generous, because a start on a busy machine takes seconds. */
const timeoutMs = 120_000

async function start(options: ServerOptions): Promise<{ child: ChildProcess; port: number }> {
  const child = fork(childPath, [JSON.stringify(options)])
  const [port] = (await Promise.race([once(child, 'message'), once(child, 'exit')])) as [number]
  if (!child.connected) throw new Error('the node did not start')
  return { child, port }
}

async function kill(child: ChildProcess): Promise<void> {
  if (child.kill('SIGKILL')) await once(child, 'exit')
}

export async function runClients(job: Job, progress: Progress): Promise<Report> {
  const chance = prng(job.seed)
  const figures: Counters = {}
  const findings = new Findings()
  const dir = join(job.dir, 'data')
  let server = await start({ dir, port: 0, inject: job.inject })
  const client = await connect({ node: `http://127.0.0.1:${server.port}`, timeoutMs })
  const space = client.space('work')
  const run = { increments: 0, isOver: false }
  const writing = Promise.all(
    Array.from({ length: writers }, async () => {
      while (!run.isOver) {
        await space.counter('total').incr().durable
        run.increments++
        await sleep(chance.below(3))
      }
    }),
  ).catch((error: unknown) => findings.add('retry', `an increment failed: ${String(error)}`))
  const purge = async (key: string, secret: string): Promise<void> => {
    await client.call('purge', { space: 'work', key, force: true })
    const files = filesWith(dir, secret)
    if (files.length > 0) findings.add('purge', `the value of ${key} is in ${files.join(', ')}`)
    count(figures, 'purges')
  }
  try {
    for (let point = 1; point <= job.points && findings.list.length === 0; point++) {
      const key = `secret/${point}`
      // Random, so that compression leaves it as it is.
      const secret = Array.from({ length: 4 }, () => chance.uint32().toString(36)).join('')
      await sleep(chance.below(100))
      await space.register(key).set(secret).durable
      if (filesWith(dir, secret).includes('redo')) count(figures, 'purged values that were in redo')
      // The kill follows the purge, or interrupts it.
      const purging = purge(key, secret).catch(() => count(figures, 'purges that a kill interrupted'))
      if (point % 2 === 1) await purging
      await sleep(chance.below(60))
      await kill(server.child)
      server = await start({ dir, port: server.port, inject: job.inject })
      await purging
      await purge(key, secret)
      count(figures, 'kills under a client')
      progress({ 'kills under a client': 1 })
    }
    run.isOver = true
    await writing
    const { value } = await space.counter('total').get()
    if (value !== run.increments)
      findings.add('retry', `${run.increments} increments were acknowledged, and the counter is at ${value}`)
    count(figures, 'acknowledged writes checked', run.increments)
  } finally {
    run.isOver = true
    await client.close()
    await kill(server.child)
  }
  const violations = findings.list.map((finding) => ({
    ...finding,
    phase: job.phase,
    job: job.number,
    point: `after ${figures['kills under a client'] ?? 0} kills`,
    kept: dir,
  }))
  if (violations.length === 0) rmSync(job.dir, { recursive: true, force: true })
  return { figures, violations }
}

function filesWith(dir: string, text: string): string[] {
  return readdirSync(dir, { recursive: true, encoding: 'utf8' }).filter((name) => {
    try {
      return readFileSync(join(dir, name)).includes(text)
    } catch (error) {
      // LevelDB removes files in the background.
      if (['ENOENT', 'EISDIR'].includes((error as NodeJS.ErrnoException).code ?? '')) return false
      throw error
    }
  })
}
