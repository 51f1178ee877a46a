import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeEach, describe, expect, test } from 'vitest'
import { fakeDocker, type FakeContainer } from '../fakes/docker.ts'
import { openNode } from '../../../src/open/open.ts'
import { adapterSuite } from '../../testing/adapter-suite.ts'
import type { RepairAttempt, ResourceAdapter } from '../../worker/reconciler/adapter-interface.ts'
import { docker } from './docker.ts'
import { createWorker } from '../../worker/index.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

const attempt: RepairAttempt = { idempotencyKey: 'k', fence: 1, signal: new AbortController().signal }
const image = 'agent:1.4'

async function all(adapter: ResourceAdapter): Promise<readonly ObservedResource[]> {
  const found: ObservedResource[] = []
  for await (const resource of adapter.list({ signal: attempt.signal })) found.push(resource)
  return found
}

describe('containers', () => {
  beforeEach(({ skip }) => skip(process.platform === 'win32', 'Windows has no socket files'))
  const open = async () => {
    const folder = await mkdtemp(join(tmpdir(), 'skein-docker-'))
    const socket = join(folder, 'docker.sock')
    const host = await fakeDocker(socket)
    return {
      adapter: docker({
        socket,
        container: (_id, fields) => ({ Image: fields['image'], Env: [`WANTED=${JSON.stringify(fields)}`] }),
      }),
      fields: { image, model: 'small' },
      changes: { model: 'large' },
      fail: () => host.fail('server-error', { after: 1 }),
      async [Symbol.asyncDispose]() {
        await host[Symbol.asyncDispose]()
        await rm(folder, { recursive: true })
      },
    }
  }
  for (const { name, run } of adapterSuite(open)) test(name, run)
})

test('a container is created once, despite a lost response or an out-of-band stop', async () => {
  await using host = await fakeDocker()
  const adapter = docker({ url: host.url })
  host.fail('lost-response')
  await expect(adapter.create('t-12', { image }, attempt)).rejects.toThrow()
  expect(await all(adapter)).toEqual([])
  const created = await adapter.create('t-12', { image }, attempt)
  expect(created).toMatchObject({ id: 'skein-t-12', desiredId: 't-12', fields: { image, memory: null } })
  const [container] = host.state.containers
  Object.assign(container?.State ?? {}, { Running: false })
  expect(await all(adapter)).toEqual([])
  await adapter.create('t-12', { image }, attempt)
  expect((await all(adapter)).map(({ id }) => id)).toEqual(['skein-t-12'])
  expect(host.state.containers).toEqual([container])
})

test('a foreign container is not taken over, and only labelled containers are listed', async () => {
  await using host = await fakeDocker()
  const [ours, theirs] = [docker({ url: host.url }), docker({ url: host.url, label: 'shop' })]
  await theirs.create('t/12', { image }, attempt)
  expect(await all(ours)).toEqual([])
  await expect(theirs.create('t:12', { image }, attempt)).rejects.toThrow(
    'the name shop-t_12 is in use by another container',
  )
  host.state.missingImages.push('agent:2')
  await expect(ours.create('t-12', { image: 'agent:2' }, attempt)).rejects.toThrow(
    'agent:2 cannot be pulled: there is no such image',
  )
  // The old container keeps running.
  const [old] = await all(theirs)
  await expect(theirs.update(old as ObservedResource, { image: 'agent:2' }, attempt)).rejects.toThrow(
    'agent:2 cannot be pulled: there is no such image',
  )
  expect((await all(theirs)).map(({ fields }) => fields)).toMatchObject([{ image }])
})

test('an unhealthy, paused or crash-looping container reports no heartbeat', async () => {
  await using host = await fakeDocker()
  const adapter = docker({ url: host.url })
  await adapter.create('t-12', { image }, attempt)
  const [container] = host.state.containers as [FakeContainer]
  const activity = async () => {
    const [found] = await all(adapter)
    return { isSeen: found?.activity?.lastHeartbeatMs !== 0, lastProgressMs: found?.activity?.lastProgressMs }
  }
  const startedMs = Date.parse(container.State.StartedAt)
  expect(await activity()).toEqual({ isSeen: true, lastProgressMs: startedMs })
  for (const state of [{ Health: { Status: 'unhealthy' } }, { Paused: true }]) {
    Object.assign(container.State, state)
    expect(await activity()).toEqual({ isSeen: false, lastProgressMs: startedMs })
    Object.assign(container.State, { Health: undefined, Paused: false })
  }
  // Each start would look like progress.
  container.RestartCount = 7
  expect(await activity()).toEqual({ isSeen: false, lastProgressMs: undefined })
  const longAgo = new Date(startedMs - 120_000).toISOString()
  Object.assign(container.State, { StartedAt: longAgo })
  const lastProgressMs = expect.closeTo(Date.parse(longAgo), -4) as unknown
  expect(await activity()).toEqual({ isSeen: true, lastProgressMs })
  Object.assign(container.State, { Restarting: true })
  expect(await activity()).toEqual({ isSeen: false, lastProgressMs: undefined })
})

test('the running image is reported, regardless of the labels', async () => {
  await using host = await fakeDocker()
  const adapter = docker({
    url: host.url,
    container: (_id, fields) => ({ Image: `registry/${fields['image'] as string}` }),
  })
  await adapter.create('t-12', { image, model: 'small' }, attempt)
  expect((await all(adapter))[0]?.fields).toMatchObject({ image, model: 'small' })
  Object.assign(host.state.containers[0]?.Config ?? {}, { Image: 'registry/agent:9' })
  expect((await all(adapter))[0]?.fields).toMatchObject({ image: 'registry/agent:9', model: 'small' })
})

test('a stopped container with outdated fields is replaced instead of restarted', async () => {
  await using host = await fakeDocker()
  const adapter = docker({ url: host.url })
  await adapter.create('t-12', { image, memory: '1GiB' }, attempt)
  Object.assign(host.state.containers[0]?.State ?? {}, { Running: false })
  const fields = { image, memory: '2GiB' }
  expect((await adapter.create('t-12', { ...fields, other: 1 }, attempt)).fields).toMatchObject(fields)
  expect(host.state.containers).toHaveLength(1)
})

test('an older engine is called with its own API version, and automatic removal is awaited', async () => {
  await using host = await fakeDocker()
  host.state.apiVersion = '1.41'
  const adapter = docker({ url: host.url, container: () => ({ Image: image, HostConfig: { AutoRemove: true } }) })
  const created = await adapter.create('t-12', { image }, attempt)
  await adapter.update(created, { memory: '1GiB' }, attempt)
  await adapter.remove(created, attempt)
  expect(host.state.containers).toEqual([])
})

test('a quarantined container is stopped, keeps its data, and does not block a new one', async () => {
  await using host = await fakeDocker()
  const adapter = docker({ url: host.url })
  const created = await adapter.create('t-12', { image }, attempt)
  await adapter.quarantine(created, attempt)
  const [kept] = await all(adapter)
  expect(kept).toMatchObject({ desiredId: 't-12', isQuarantined: true, fields: { image } })
  expect(host.state.containers).toMatchObject([{ State: { Running: false } }])
  await adapter.quarantine(kept as ObservedResource, attempt)
  await adapter.create('t-12', { image }, attempt)
  expect((await all(adapter)).map(({ id, isQuarantined }) => [id, isQuarantined])).toEqual([
    [kept?.id, true],
    ['skein-t-12', undefined],
  ])
})

test('listing containers that have run for a minute takes a single request', async () => {
  await using host = await fakeDocker()
  const adapter = docker({ url: host.url })
  for (let count = 0; count < 20; count++) await adapter.create(`t-${count}`, { image }, attempt)
  const StartedAt = new Date(Date.now() - 300_000).toISOString()
  for (const { State } of host.state.containers) Object.assign(State, { StartedAt })
  const before = host.requests.length
  expect((await all(adapter)).map(({ fields }) => fields)).toMatchObject(Array.from({ length: 20 }, () => ({ image })))
  expect(host.requests.length - before).toBe(1)
})

test('a missing image is pulled, with progress reports', async () => {
  await using host = await fakeDocker()
  const messages: string[] = []
  const adapter = docker({ url: host.url, onProgress: (id, message) => messages.push(`${id}: ${message}`) })
  for (const list of ['missingImages', 'remoteImages'] as const)
    host.state[list].push('ghcr.io/acme/agent:2', 'box:latest')
  await adapter.create('ada', { image: 'ghcr.io/acme/agent:2' }, attempt)
  await adapter.create('bea', { image: 'box' }, attempt)
  expect((await all(adapter)).map(({ desiredId }) => desiredId)).toEqual(['ada', 'bea'])
  expect(messages[0]).toBe('ada: pulling ghcr.io/acme/agent:2: 40 of 120 MB')
  await expect(adapter.create('cyd', {}, attempt)).rejects.toThrow('cyd has no image')
})

test('adding or removing a desired field is rolled out', async () => {
  await using host = await fakeDocker()
  await using node = await openNode({ memory: true, agent: 'ann' })
  const adapter = docker({ url: host.url })
  const boxes = createWorker(node.space('fleet')).reconciler('box', { adapters: { docker: adapter } })
  await adapter.create('ada', { image }, attempt)
  for (const memory of ['1GiB', null]) {
    await boxes.setDesired('ada', { image, memory })
    const { differences } = await boxes.plan()
    expect(differences.find((resource) => resource.class === 'different')).toMatchObject({
      plannedAction: 'update',
      to: { memory },
    })
    await adapter.update((await all(adapter))[0] as ObservedResource, { memory }, attempt)
    expect((await boxes.plan()).differences.filter((resource) => resource.class === 'different')).toEqual([])
  }
})

test('a forged resource id reveals neither a foreign log nor another part of the Docker API', async () => {
  await using host = await fakeDocker()
  const [ours, theirs] = [docker({ url: host.url }), docker({ url: host.url, label: 'shop' })]
  await ours.create('ada', { image, env: { KEY: 'secret' } }, attempt)
  await theirs.create('db', { image }, attempt)
  const logsOf = (id: string): Promise<string> => ours.logs({ id }, { lines: 1, signal: attempt.signal })
  for (const id of ['skein-ada/json?', 'shop-db']) await expect(logsOf(id), id).rejects.toThrow('no container')
})
