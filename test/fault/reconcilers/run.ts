/**
 * npm run test:suite -- reconcilers has two parts. `postgres` is the story in postgres-story.ts, on three daemons and on
 * two. In `provider`, two reconcilers and a provider run as real processes and are killed at random, and the provider
 * returns wrong responses. Once the faults stop, every resource must reach its desired state or have an open
 * escalation. No untagged resource may be touched, and no repair may run twice.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { isDeepStrictEqual, parseArgs } from 'node:util'
import { prng } from '../../../src/base/prng.ts'
import type { Fields, ObservedResource } from '../../../packages/worker/index.ts'
import { freePort } from '../../cluster/ports.ts'
import { postgres } from '../../support/postgres.ts'
import { postgresStory } from './postgres-story.ts'
import { faults, type Entry, type ProviderCommand, type ReconcilerCommand, type Settings } from './messages.ts'

const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '5' },
    seed: { type: 'string' },
    only: { type: 'string' },
    short: { type: 'boolean', default: false },
    help: { type: 'boolean', short: 'h' },
  },
})
if (values.help === true) {
  process.stdout.write(
    'npm run test:suite -- reconcilers [--only postgres|provider] [--minutes 5] [--short] [--seed 1]\n',
  )
  process.exit(0)
}
const minutes = Number(values.minutes)
if (!(minutes > 0)) {
  console.error(`--minutes must be a positive number, not ${values.minutes}`)
  process.exit(2)
}
const seed = Number(values.seed ?? 1)
if (![undefined, 'postgres', 'provider'].includes(values.only)) {
  console.error(`--only must be postgres or provider, not ${values.only}`)
  process.exit(2)
}

if (values.only !== 'provider') {
  const missing = postgres.missing()
  if (missing !== undefined) {
    console.error(missing)
    process.exit(77)
  }
  process.stdout.write(`PostgreSQL, seed ${seed}\n`)
  const options = { seed, minutes: values.short ? 0 : minutes, isShort: values.short }
  const found = (await Promise.all([3, 2].map((nodes) => postgresStory({ ...options, nodes })))).flat()
  process.stdout.write(`${found.map((violation) => `VIOLATION ${violation}\n`).join('')}${found.length} violations\n`)
  if (found.length > 0 || values.only === 'postgres') process.exit(found.length === 0 ? 0 : 1)
}

const chance = prng(seed)
const below = (count: number): number => chance.uint32() % count

const resourceCount = 40
/** The time allowed for convergence after the faults. The attempts of dead workers are declared lost after 30 s. */
const healMs = 180_000
const plans: readonly Fields[] = [{ plan: 'free' }, { plan: 'team' }, { plan: 'large' }]
const dir = mkdtempSync(join(tmpdir(), 'skein-chaos-'))
const [stateFile, logFile] = [join(dir, 'resources.json'), join(dir, 'book')]

const running = new Set<ChildProcess>()
process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL')
})

async function start(file: string, args: readonly string[]): Promise<readonly [ChildProcess, unknown]> {
  const child = fork(fileURLToPath(new URL(file, import.meta.url)), args, {
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
  })
  running.add(child)
  child.once('exit', () => running.delete(child))
  const [first] = (await once(child, 'message', { signal: AbortSignal.timeout(60_000) })) as [unknown]
  return [child, first]
}

async function kill(child: ChildProcess | undefined): Promise<void> {
  if (child === undefined || !running.has(child)) return
  const ended = once(child, 'exit')
  child.kill('SIGKILL')
  await ended
}

const counts = new Map<string, number>()
const note = (what: string): void => void counts.set(what, (counts.get(what) ?? 0) + 1)

const ports = [await freePort(), await freePort()] as const
let [provider, providerPort] = await start('provider.ts', [stateFile, logFile, '0'])
const reconcilers: ChildProcess[] = []
const startReconciler = async (at: number): Promise<void> => {
  const settings: Settings = {
    dir: join(dir, `node-${at}`),
    agent: at === 0 ? 'ann' : 'bob',
    provider: `http://127.0.0.1:${String(providerPort)}`,
    port: ports[at] as number,
    join: ports[1 - at] as number,
  }
  ;[reconcilers[at] as ChildProcess] = await start('reconciler.ts', [JSON.stringify(settings)])
}
await Promise.all([startReconciler(0), startReconciler(1)])

/** Sends a command to one reconciler, and to the other if it does not respond. */
async function ask(command: ReconcilerCommand): Promise<Readonly<Record<string, unknown>>> {
  for (let tries = 0; tries < 20; tries++) {
    const child = reconcilers[(tries + below(2)) % 2] as ChildProcess
    if (running.has(child)) {
      const answer = once(child, 'message', { signal: AbortSignal.timeout(15_000) })
      child.send(command)
      const [reply] = (await answer.catch(() => [undefined])) as [Readonly<Record<string, unknown>> | undefined]
      if (reply !== undefined) return reply
    }
    await sleep(500)
  }
  throw new Error('no reconciler responds')
}

const desired = new Map<string, Fields>()
const setDesired = async (id: string, fields: Fields | undefined): Promise<void> => {
  await ask({ kind: 'want', id, fields })
  if (fields === undefined) desired.delete(id)
  else desired.set(id, fields)
}
const resources = (): readonly ObservedResource[] =>
  (JSON.parse(readFileSync(stateFile, 'utf8')) as [string, ObservedResource][]).map(([, item]) => item)
const command = (given: ProviderCommand): void => {
  if (running.has(provider)) provider.send(given)
}

process.stdout.write(`seed ${seed}, ${minutes} min\n`)
for (let at = 0; at < resourceCount; at++) await setDesired(`tenant-${at}`, plans[below(3)])
const foreignResources = [1, 2, 3].map((at): ObservedResource => ({ id: `stranger-${at}`, fields: { plan: 'secret' } }))
for (const resource of foreignResources) command({ kind: 'hand', resource })
// The first fault may kill the provider before it has read these orders.
const isThere = ({ id }: ObservedResource): boolean =>
  existsSync(stateFile) && resources().some((item) => item.id === id)
for (let tries = 0; tries < 100 && !foreignResources.every(isThere); tries++) await sleep(100)

const actions: readonly (() => Promise<void>)[] = [
  async () => {
    note('reconcilers killed')
    const at = below(2)
    await kill(reconcilers[at])
    await sleep(below(3_000))
    await startReconciler(at)
  },
  async () => {
    note('provider killed')
    await kill(provider)
    await sleep(below(2_000))
    ;[provider] = await start('provider.ts', [stateFile, logFile, String(providerPort)])
  },
  async () => {
    const fault = faults[below(faults.length)]
    note(`provider ${fault}`)
    command({ kind: 'fault', fault })
    await sleep(500 + below(4_000))
    command({ kind: 'fault', fault: undefined })
  },
  async () => {
    note('desired state changed')
    await setDesired(`tenant-${below(resourceCount)}`, below(8) === 0 ? undefined : plans[below(3)])
  },
  async () => {
    note('out-of-band changes')
    const all = resources().filter(({ desiredId }) => desiredId !== undefined)
    const resource = all[below(Math.max(1, all.length))]
    if (resource !== undefined) command({ kind: 'hand', resource: { ...resource, fields: plans[below(3)] as Fields } })
  },
]
const endMs = Date.now() + minutes * 60_000
while (Date.now() < endMs) {
  await (actions[below(actions.length)] as () => Promise<void>)()
  await sleep(below(1_500))
  if (below(10) === 0)
    await allow(((await ask({ kind: 'escalations' })) as { escalations: readonly string[] }).escalations)
}

/** Approves all bulk repairs, as an operator would. */
async function allow(escalations: readonly string[]): Promise<void> {
  for (const id of escalations) {
    if (!/^resource:choice\/\*\/(?:missing|extra)\//.test(id)) continue
    note('large repairs allowed')
    await ask({ kind: 'answer', id, answer: 'repair' })
  }
}

/** Returns the resources that differ from their desired state and have no open escalation. */
async function mismatches(): Promise<readonly string[]> {
  const { escalations } = (await ask({ kind: 'escalations' })) as { readonly escalations: readonly string[] }
  await allow(escalations)
  const byTenant = Map.groupBy(resources(), ({ desiredId = '' }) => desiredId)
  const isEscalated = (desiredId: string): boolean => {
    const about = [`resource:repair/${desiredId}/`, `resource:choice/${desiredId}/`]
    // Many duplicates share one escalation.
    if ((byTenant.get(desiredId) ?? []).length > 1) about.push('resource:choice/*/duplicate/')
    return escalations.some((id) => about.some((start) => id.startsWith(start)))
  }
  const ids = new Set([...desired.keys(), ...byTenant.keys()].filter((id) => id !== '' && !isEscalated(id)))
  return [...ids].flatMap((id) => {
    const [found = [], fields] = [byTenant.get(id), desired.get(id)]
    const isRight =
      fields === undefined ? found.length === 0 : found.length === 1 && isDeepStrictEqual(found[0]?.fields, fields)
    return isRight ? [] : [`${id}: expected ${JSON.stringify(fields)}, found ${JSON.stringify(found)}`]
  })
}

command({ kind: 'fault', fault: undefined })
const healEndMs = Date.now() + healMs
let left = await mismatches()
while (left.length > 0 && Date.now() < healEndMs) {
  await sleep(1_000)
  left = await mismatches()
}
const violations = [...left]
const after = resources()
for (const resource of foreignResources) {
  if (!after.some((item) => isDeepStrictEqual(item, resource)))
    violations.push(`${resource.id} had no tag, and was touched`)
}
const log = readFileSync(logFile, 'utf8')
  .trim()
  .split('\n')
  .map((line) => JSON.parse(line) as Entry)
const last = new Map<string, Entry>()
for (const entry of log) {
  if (entry.op !== 'by hand' && last.get(entry.id)?.key === entry.key)
    violations.push(`${entry.id}: the repair ${entry.key} ran twice`)
  last.set(entry.id, entry)
}
const { escalations } = (await ask({ kind: 'escalations' })) as { readonly escalations: readonly string[] }
await Promise.all([...reconcilers, provider].map(kill))
for (const [what, count] of counts) process.stdout.write(`  ${what}: ${count}\n`)
process.stdout.write(
  `  changes made by repairs: ${log.filter(({ op }) => op !== 'by hand').length}\n  open escalations: ${escalations.length}\n`,
)
if (violations.length === 0) rmSync(dir, { recursive: true, force: true })
else process.stdout.write(`${violations.join('\n')}\nseed ${seed}; the data is in ${dir}\n`)
process.stdout.write(`${violations.length} violations\n`)
process.exit(violations.length === 0 ? 0 : 1)
