/** A host with fifty agents loses its power. Its keeper brings all of them back, and still stops a program that ends again and again. */
import { expect, test } from 'vitest'
import { docker, type Found, type System } from '../../../packages/world/index.ts'
import { processes } from '../../../packages/world/systems/processes.ts'
import { conditions, openFleet } from '../../support/controller.test-kit.ts'
import { temporary } from '../../support/service/http/server.test-kit.ts'
import { ask, dockerEngine } from '../../support/systems/real.test-kit.ts'

const count = 50
const { signal } = new AbortController()
const soon = { timeout: 120_000, interval: 500 }

async function running(system: System): Promise<readonly Found[]> {
  const found = await Array.fromAsync(system.list({ signal }))
  return found.filter(({ of }) => of !== 'sick')
}

/** `end`: ends all programs at once, as a power cut does. */
async function loseAll(system: System, end: () => Promise<unknown>, image?: string): Promise<void> {
  await using fleet = await openFleet()
  const { space } = fleet
  space
    .record('want/plan/free')
    .set({ plan: 'free', runtime: { command: ['/bin/sleep', '1000'], ...(image && { image }) } })
  space.transact((tx) => {
    for (let at = 0; at < count; at++) {
      tx.record(`want/agent/a-${at}`).set({ agent: `a-${at}`, tenant: 'acme', plan: 'free' })
    }
  })
  const settings = { repair: 'now', ...(image && { systems: { docker: {} } }) }
  const keeper = await fleet.start('a', { runtime: system }, settings)
  await expect.poll(async () => (await running(system)).length, soon).toBe(count)
  await keeper.kill()
  await end()
  // A killed program needs the processor to end.
  await expect.poll(() => running(system), soon).toEqual([])
  // Docker itself starts a program again that ends.
  const sick = { agent: 'sick', tenant: 'acme', plan: 'free', runtime: { command: ['/bin/sleep', '3'] } }
  if (image === undefined) space.record('want/agent/sick').set(sick)
  await fleet.start('a', { runtime: system }, settings)
  await expect.poll(async () => (await running(system)).length, soon).toBe(count)
  if (image === undefined) await expect.poll(() => conditions(space, 'sick')['Ready']?.reason, soon).toBe('asks')
  const { tasks } = await space.tasks.list({ state: 'asking' })
  expect(tasks.map(({ id }) => id.split('/')[1])).toEqual(image === undefined ? ['sick'] : [])
}

test('fifty agents that are plain processes', { timeout: 600_000 }, async () => {
  await using folder = await temporary()
  const system = processes({ folder: folder.dir })
  const end = async () => {
    for (const { fields } of await running(system)) process.kill(Number(fields['pid']), 'SIGKILL')
  }
  try {
    await loseAll(system, end)
  } finally {
    await end()
  }
})

test('fifty agents in containers', { timeout: 600_000 }, async ({ skip }) => {
  await using folder = await temporary()
  const engine = await dockerEngine(folder.dir)
  if (typeof engine === 'string') return skip(engine)
  await using _engine = engine
  const [socket = ''] = engine.call
  const Binds = ['/bin', '/lib', '/lib64', '/usr'].map((place) => `${place}:${place}:ro`)
  const container = () => ({ StopSignal: 'SIGKILL', HostConfig: { NetworkMode: 'none', Binds } })
  const end = async () => {
    const all = JSON.parse(await ask(socket, 'GET', '/containers/json')) as readonly { readonly Id: string }[]
    await Promise.all(all.map(({ Id }) => ask(socket, 'POST', `/containers/${Id}/kill`)))
  }
  try {
    await loseAll(docker({ socket, container }), end, 'empty:1')
  } finally {
    await end()
  }
})
