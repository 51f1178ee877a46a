/**
 * The contract of a system in the convergence bench, for real processes. A system that is not installed here is left out with
 * the reason. This test installs nothing: `npm run bench -- convergence --install` does.
 */
import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import type { Contestant } from './contestant.ts'
import { Fleet } from './fleet.ts'
import { keysOf, lagAmong, writeOffered, writePaced, soonUs, whenAll, whenEqual } from './stage.ts'
import type { Keys } from './control.ts'
import { loadSystem, systemFiles } from './systems.ts'

const documents = fileURLToPath(new URL('documents.test-kit.ts', import.meta.url))
const nodes = 3
const each = 3
const withinMs = 60_000
/** Longer than for our own tests, because the slowest of these systems needs it on a busy machine. */
const timeout = 300_000
const load = { valueBytes: 96, rate: 60, exactly: false, withinMs }

function keysNamed(name: string): Keys {
  return { of: 'own', name, count: each }
}

/** All nodes write, and get one event for each write of the others. Events for own writes are accepted too. */
async function seenByAll(fleet: Fleet, phase: number, name: string, entries: number): Promise<void> {
  const order = { ...load, phase, keys: keysNamed(name), writes: nodes * each, firstUs: soonUs() }
  const done = await writePaced(fleet.members, order)
  await whenAll(fleet.members, entries, withinMs)
  const { figures } = await lagAmong(fleet.members, { phase, withinMs, ...done })
  expect(figures.seen).toBe(100)
  await whenEqual(fleet.members, keysOf(keysNamed(name), nodes), withinMs)
}

/**
 * Writes on both sides of a partition reach the other side after the heal. A server accepts no writes from clients that
 * cannot reach it.
 */
async function caughtUp(fleet: Fleet, isServer: boolean): Promise<void> {
  const [first, second, away] = [fleet.member(0), fleet.member(1), fleet.member(2)]
  await fleet.cut([2], 'reset')
  const writers = isServer ? [first, second] : [first, second, away]
  const keys = keysNamed('cut')
  await writeOffered(writers, { ...load, phase: 2, keys, writes: writers.length * each, firstUs: soonUs(), withinMs })
  const others = keysOf(keys, 2)
  if (!isServer) expect((await away.ask('digest', { keys: others })).found).toBe(0)
  await fleet.shaper?.heal()
  await whenEqual(fleet.members, keysOf(keys, writers.length), withinMs)
}

for (const file of systemFiles) {
  test(
    `${file}: three nodes write, all read the writes and get events; a broken link recovers`,
    { timeout },
    async ({ skip }) => {
      const system = await loadSystem(file)
      const reason = await system.available?.()
      if (reason !== undefined) skip(reason)
      const contestant: Contestant = { id: system.name, file, system, variant: system.variants[0] }
      await using fleet = await Fleet.open(contestant, { nodes, isShaped: true })
      await seenByAll(fleet, 1, 'first', nodes * each)
      if (system.catchesUp) await caughtUp(fleet, system.kind === 'server')
    },
  )

  test(`${file}: documents, if the system has them`, { timeout }, async ({ skip }) => {
    const reason = await (await loadSystem(file)).available?.()
    if (reason !== undefined) skip(reason)
    // In a process of its own, because Yjs must be loaded only once, and the test runner loads modules in another way
    // than Node.
    const { stdout } = await promisify(execFile)(process.execPath, [documents, file])
    if (stdout !== 'good\n') skip(`not applicable: ${stdout}`)
  })
}

test.for(['redis', 'nats'])(
  '%s with replicas: each node gets all writes from its own server',
  { timeout },
  async (file, { skip }) => {
    const system = await loadSystem(file)
    const reason = await system.available?.()
    if (reason !== undefined) skip(reason)
    const variant = system.variants.find(({ isReplicated }) => isReplicated === true)
    if (variant === undefined) throw new Error(`${file} has no replicated variant`)
    await using fleet = await Fleet.open({ id: system.name, file, system, variant }, { nodes })
    await seenByAll(fleet, 1, 'first', nodes * each)
  },
)
