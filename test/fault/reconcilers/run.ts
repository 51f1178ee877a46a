/**
 * npm run test:suite -- reconcilers: two reconcilers and a provider, as real processes, are killed at random, and the provider gives wrong
 * answers. Once it answers truthfully again, everything must reach its wanted state, or a question must be open.
 * Nothing without a tag may be touched, and no repair may run twice.
 */
import { fork, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { isDeepStrictEqual, parseArgs } from 'node:util'
import { prng } from '../../../src/base/prng.ts'
import type { Fields, Found } from '../../../packages/world/index.ts'
import { faults, type Entry, type ProviderOrder, type ReconcilerOrder, type Settings } from './orders.ts'

const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '10' },
    seed: { type: 'string' },
    help: { type: 'boolean', short: 'h' },
  },
})
if (values.help === true) {
  process.stdout.write('npm run test:suite -- reconcilers [--minutes 10] [--seed 1]\n')
  process.exit(0)
}
const minutes = Number(values.minutes)
const seed = Number(values.seed ?? 1)
const chance = prng(seed)
const below = (count: number): number => chance.uint32() % count

const thingCount = 40
/** After the faults, everything has to settle within this time. Attempts of dead workers are lost after 30 s. */
const healMs = 180_000
const plans: readonly Fields[] = [{ plan: 'free' }, { plan: 'team' }, { plan: 'large' }]
const dir = mkdtempSync(join(tmpdir(), 'skein-chaos-'))
const [stateFile, bookFile] = [join(dir, 'things.json'), join(dir, 'book')]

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

async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  server.close()
  await once(server, 'close')
  return port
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
let [provider, providerPort] = await start('provider.ts', [stateFile, bookFile, '0'])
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

/** Asks a reconciler, and the other one if the first does not answer. */
async function ask(order: ReconcilerOrder): Promise<Readonly<Record<string, unknown>>> {
  for (let tries = 0; tries < 20; tries++) {
    const child = reconcilers[(tries + below(2)) % 2] as ChildProcess
    if (running.has(child)) {
      const answer = once(child, 'message', { signal: AbortSignal.timeout(15_000) })
      child.send(order)
      const [told] = (await answer.catch(() => [undefined])) as [Readonly<Record<string, unknown>> | undefined]
      if (told !== undefined) return told
    }
    await sleep(500)
  }
  throw new Error('no reconciler answers')
}

const wanted = new Map<string, Fields>()
const want = async (id: string, fields: Fields | undefined): Promise<void> => {
  await ask({ kind: 'want', id, fields })
  if (fields === undefined) wanted.delete(id)
  else wanted.set(id, fields)
}
const things = (): readonly Found[] =>
  (JSON.parse(readFileSync(stateFile, 'utf8')) as [string, Found][]).map(([, one]) => one)
const order = (given: ProviderOrder): void => void (running.has(provider) && provider.send(given))

process.stdout.write(`seed ${seed}, ${minutes} min\n`)
for (let at = 0; at < thingCount; at++) await want(`tenant-${at}`, plans[below(3)])
const strangers = [1, 2, 3].map((at): Found => ({ id: `stranger-${at}`, fields: { plan: 'secret' } }))
for (const thing of strangers) order({ kind: 'hand', thing })
// The first fault may kill the provider before it has read these orders.
const isThere = ({ id }: Found): boolean => existsSync(stateFile) && things().some((one) => one.id === id)
for (let tries = 0; tries < 100 && !strangers.every(isThere); tries++) await sleep(100)

const acts: readonly (() => Promise<void>)[] = [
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
    ;[provider] = await start('provider.ts', [stateFile, bookFile, String(providerPort)])
  },
  async () => {
    const fault = faults[below(faults.length)]
    note(`provider ${fault}`)
    order({ kind: 'fault', fault })
    await sleep(500 + below(4_000))
    order({ kind: 'fault', fault: undefined })
  },
  async () => {
    note('wishes changed')
    await want(`tenant-${below(thingCount)}`, below(8) === 0 ? undefined : plans[below(3)])
  },
  async () => {
    note('things changed by hand')
    const all = things().filter(({ of }) => of !== undefined)
    const thing = all[below(Math.max(1, all.length))]
    if (thing !== undefined) order({ kind: 'hand', thing: { ...thing, fields: plans[below(3)] as Fields } })
  },
]
const endMs = Date.now() + minutes * 60_000
while (Date.now() < endMs) {
  await (acts[below(acts.length)] as () => Promise<void>)()
  await sleep(below(1_500))
  if (below(10) === 0) await allow(((await ask({ kind: 'questions' })) as { questions: readonly string[] }).questions)
}

/** A person confirms that the fleet is not gone, and has all of it repaired. */
async function allow(questions: readonly string[]): Promise<void> {
  for (const id of questions) {
    if (!/^thing:choice\/\*\/(?:missing|extra)\//.test(id)) continue
    note('large repairs allowed')
    await ask({ kind: 'answer', id, answer: 'repair' })
  }
}

/** Things that differ from their wanted state and have no open question. */
async function wrong(): Promise<readonly string[]> {
  const { questions } = (await ask({ kind: 'questions' })) as { readonly questions: readonly string[] }
  await allow(questions)
  const byTenant = Map.groupBy(things(), ({ of = '' }) => of)
  const isAsked = (of: string): boolean => {
    const about = [`thing:repair/${of}/`, `thing:choice/${of}/`]
    // If many things are there twice, one question is about all of them.
    if ((byTenant.get(of) ?? []).length > 1) about.push('thing:choice/*/duplicate/')
    return questions.some((id) => about.some((start) => id.startsWith(start)))
  }
  const ids = new Set([...wanted.keys(), ...byTenant.keys()].filter((id) => id !== '' && !isAsked(id)))
  return [...ids].flatMap((id) => {
    const [found = [], fields] = [byTenant.get(id), wanted.get(id)]
    const isRight =
      fields === undefined ? found.length === 0 : found.length === 1 && isDeepStrictEqual(found[0]?.fields, fields)
    return isRight ? [] : [`${id}: wanted ${JSON.stringify(fields)}, there is ${JSON.stringify(found)}`]
  })
}

order({ kind: 'fault', fault: undefined })
const healEndMs = Date.now() + healMs
let left = await wrong()
while (left.length > 0 && Date.now() < healEndMs) {
  await sleep(1_000)
  left = await wrong()
}
const violations = [...left]
const after = things()
for (const thing of strangers) {
  if (!after.some((one) => isDeepStrictEqual(one, thing))) violations.push(`${thing.id} had no tag, and was touched`)
}
const book = readFileSync(bookFile, 'utf8')
  .trim()
  .split('\n')
  .map((line) => JSON.parse(line) as Entry)
const last = new Map<string, Entry>()
for (const entry of book) {
  if (entry.op !== 'by hand' && last.get(entry.id)?.key === entry.key)
    violations.push(`${entry.id}: the repair ${entry.key} ran twice`)
  last.set(entry.id, entry)
}
const { questions } = (await ask({ kind: 'questions' })) as { readonly questions: readonly string[] }
await Promise.all([...reconcilers, provider].map(kill))
for (const [what, count] of counts) process.stdout.write(`  ${what}: ${count}\n`)
process.stdout.write(
  `  changes made by repairs: ${book.filter(({ op }) => op !== 'by hand').length}\n  open questions: ${questions.length}\n`,
)
if (violations.length === 0) rmSync(dir, { recursive: true, force: true })
else process.stdout.write(`${violations.join('\n')}\nseed ${seed}; the data is in ${dir}\n`)
process.stdout.write(`${violations.length} violations\n`)
process.exit(violations.length === 0 ? 0 : 1)
