/** Runs one attack against a fresh node while bystanders use it. */
import { spawn } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { tokensPath } from '../../../src/node/storage/data-dir-files.ts'
import { TokenStore } from '../../../src/service/auth/tokens.ts'
import { Daemon } from '../../cluster/daemon.ts'
import { attacks, type Attack } from './attacks.ts'
import { contenders } from './contenders.ts'
import { MeteredNode } from './metered-node.ts'
import { neighbours, type Found } from './neighbours.ts'

const bystanders = 8
/** Hang timeout of the attacker, in addition to the duration of the attack. */
const graceMs = 120_000
/** Duration of each warm-up phase. A node loads and compiles code on the first request of each kind. */
const warmMs = 3_000

export interface Trial {
  readonly attack: string
  /** What the bystanders observed during the attack. */
  readonly attacked: Found
  /** Processor time of the node's longest event-loop step during the attack. */
  readonly longestStepMs: number
  /** Peak resident memory, or undefined if the system does not report it. */
  readonly memoryMb: number | undefined
}

/** Runs the bystanders beside the attacker for `attackMs`. Rejects if either process crashes. */
export async function runTrial(attack: string, attackMs: number): Promise<Trial> {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'skein-abuse-'))
  await using node = await new MeteredNode(dir.path).started()
  const { contendsWith: grants } = attacks[attack] as Attack
  await using peer = grants && (await new Daemon(join(dir.path, 'peer'), { join: [node.address] }).started())
  const tokens = Array.from({ length: bystanders }, (_, number) => tokenFor(node, `agent-${number}`))
  const token = tokenFor(node, 'attacker', grants)
  const { url } = node
  const rivals =
    peer && [node, peer].map((each, at) => ({ node: each.url as string, token: tokenFor(each, `rival-${at}`) }))
  const standBy = (until: AbortSignal): Promise<Found> =>
    rivals === undefined ? neighbours(url, tokens, until) : contenders(rivals, until)
  await node.calibrate()
  await standBy(AbortSignal.timeout(warmMs))
  await attacking(attack, url, token, warmMs)
  await node.calibrate()
  await node.begin()
  const stop = new AbortController()
  const [attacked] = await Promise.all([
    standBy(stop.signal),
    attacking(attack, url, token, attackMs).finally(() => stop.abort()),
  ])
  return { attack, attacked, longestStepMs: await node.end(), memoryMb: peakMb(node.pid) }
}

function tokenFor({ dataDir }: Daemon, agent: string, grants?: Attack['contendsWith']): string {
  const store = new TokenStore(tokensPath(dataDir))
  return store.create({ agent, grants: grants ?? [{ permissions: ['read', 'write', 'work'] }] }).token
}

function attacking(name: string, url: string, token: string, forMs: number): Promise<void> {
  const program = fileURLToPath(new URL('attacker.ts', import.meta.url))
  const child = spawn(process.execPath, [program, name, url, token, String(forMs)], {
    stdio: ['ignore', 'ignore', 'inherit'],
  })
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => child.kill('SIGKILL'), forMs + graceMs)
    child.on('error', reject)
    child.on('exit', (code, signal) => {
      clearTimeout(timer)
      if (code === 0) resolve()
      else reject(new Error(`the attack ${name} exited with ${code ?? signal}, so the trial is invalid`))
    })
  })
}

/** The bystanders' latency at the quantile `part`, in milliseconds. */
export function percentile({ latenciesMs }: Found, part: number): number {
  const sorted = latenciesMs.toSorted((one, other) => one - other)
  return sorted[Math.ceil(part * sorted.length) - 1] ?? Infinity
}

function peakMb(pid: number | undefined): number | undefined {
  if (process.platform !== 'linux') return undefined
  const [, kilobytes] = /^VmHWM:\s*(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8')) ?? []
  return kilobytes === undefined ? undefined : Number(kilobytes) / 1024
}
