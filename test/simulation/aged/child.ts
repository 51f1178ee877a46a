/** Runs the aged fleet of one seed, and writes its transcript and its result to the given directory. See run-seed.ts. */
import { appendFileSync, writeFileSync } from 'node:fs'
import { enableCompileCache } from 'node:module'
import { homedir } from 'node:os'
import { join } from 'node:path'
import type { Violation } from '../../../packages/testing/sim/checker-interface.ts'
import { prng } from '../../../src/base/prng.ts'
import { minuteMs } from '../../support/aged/plan.ts'
import { lifeOf, resultFile, transcriptFile, type AgedResult } from './run-seed.ts'
import { enterVirtualTime, firedTimers } from './virtual-time.ts'

/** Only ends a run that hangs. */
const maxRunMs = 240 * minuteMs

const [seed, dir = ''] = process.argv.slice(2)
const random = prng(Number(seed))
enableCompileCache(join(homedir(), '.cache', 'skein'))
enterVirtualTime(random.fork(1))
const { AgedFleet, describeError } = await import('../../support/aged/aged-fleet.ts')
const { VirtualDeployment } = await import('./deployment.ts')

const { hosts, eras, incidents } = lifeOf(Number(seed))
const violations: Violation[] = []
const counts: Record<string, number> = {}
const deployment = new VirtualDeployment(hosts, dir, random.fork(2))
const fleet = new AgedFleet(deployment, { intervalMs: 3_000, maxFaultMs: Infinity, log, count, violate })

function log(line: string): void {
  appendFileSync(join(dir, transcriptFile), `${String(performance.now()).padStart(8)}  ${line}\n`)
}

function count(what: string): void {
  counts[what] = (counts[what] ?? 0) + 1
}

function violate(rule: string, message: string): void {
  log(`[${rule}] ${message}`)
  if (violations.every((earlier) => earlier.rule !== rule)) violations.push({ rule, message, at: performance.now() })
}

function end(): never {
  const result: Omit<AgedResult, 'transcript'> = {
    violations,
    counts,
    events: firedTimers(),
    writes: fleet.ledger.size,
    tookMs: performance.now(),
    convergedMs: fleet.slowestAuditMs,
    trace: deployment.network.trace,
  }
  writeFileSync(join(dir, resultFile), JSON.stringify(result))
  process.exit(0)
}

function fail(error: unknown): never {
  violate('alive', describeError(error))
  end()
}

process.on('uncaughtException', fail)
setTimeout(fail, maxRunMs, new Error('the run does not end'))
log(`hosts: ${hosts}`)
for (const host of deployment.hosts) await deployment.start(host)
await fleet.age(eras)
for (const incident of incidents) await fleet.undergo(incident)
await fleet.stopAgents()
await fleet.finish()
end()
