/**
 * A host with fifty agents loses power. Its controller restarts all of them, and still escalates a process in a crash
 * loop.
 */
import { expect, test } from 'vitest'
import { docker } from '../../../packages/agents/adapters/index.ts'
import type { ObservedResource, ResourceAdapter } from '../../../packages/worker/index.ts'
import { processes } from '../../../packages/agents/adapters/processes.ts'
import { conditions, openFleet } from '../../support/controller.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { engineRequest, dockerEngine } from '../../support/adapters/real-services.test-kit.ts'

const count = 50
const { signal } = new AbortController()
const soon = { timeout: 120_000, interval: 500 }

async function running(system: ResourceAdapter): Promise<readonly ObservedResource[]> {
  const found = await Array.fromAsync(system.list({ signal }))
  return found.filter(({ desiredId }) => desiredId !== 'sick')
}

/** `end` kills all processes at once, as a power failure does. */
async function loseAll(system: ResourceAdapter, end: () => Promise<unknown>, image?: string): Promise<void> {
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
  const settings = { repair: 'now', ...(image && { adapters: { docker: {} } }) }
  const controller = await fleet.start('a', { runtime: system }, settings)
  await expect.poll(async () => (await running(system)).length, soon).toBe(count)
  await controller.kill()
  await end()
  // A killed process needs CPU time to exit.
  await expect.poll(() => running(system), soon).toEqual([])
  // Docker restarts a container that exits by itself.
  const sick = { agent: 'sick', tenant: 'acme', plan: 'free', runtime: { command: ['/bin/sleep', '3'] } }
  if (image === undefined) space.record('want/agent/sick').set(sick)
  await fleet.start('a', { runtime: system }, settings)
  await expect.poll(async () => (await running(system)).length, soon).toBe(count)
  if (image === undefined) await expect.poll(() => conditions(space, 'sick')['Ready']?.reason, soon).toBe('asks')
  const { tasks } = await space.tasks.list({ state: 'escalated' })
  expect(tasks.map(({ id }) => id.split('/')[1])).toEqual(image === undefined ? ['sick'] : [])
}

test('fifty agents that run as plain processes recover from a power failure', { timeout: 600_000 }, async () => {
  await using folder = await temporaryDir()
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

test('fifty agents in containers recover from a power failure', { timeout: 600_000 }, async ({ skip }) => {
  await using folder = await temporaryDir()
  const engine = await dockerEngine(folder.dir)
  if (typeof engine === 'string') return skip(engine)
  await using _engine = engine
  const [socket = ''] = engine.call
  const Binds = ['/bin', '/lib', '/lib64', '/usr'].map((dir) => `${dir}:${dir}:ro`)
  const container = () => ({ StopSignal: 'SIGKILL', HostConfig: { NetworkMode: 'none', Binds } })
  const end = async () => {
    const all = JSON.parse(await engineRequest(socket, 'GET', '/containers/json')) as readonly { readonly Id: string }[]
    await Promise.all(all.map(({ Id }) => engineRequest(socket, 'POST', `/containers/${Id}/kill`)))
  }
  try {
    await loseAll(docker({ socket, container }), end, 'empty:1')
  } finally {
    await end()
  }
})
