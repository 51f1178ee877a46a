// @module-tag nightly
/** Tests the Docker adapter against a real engine. The tests with the fake are in docker.test.ts. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { adapterSuite } from '../../testing/adapter-suite.ts'
import type { RepairAttempt, ResourceAdapter } from '../../worker/reconciler/adapter-interface.ts'
import { docker, dockerLeftovers } from './docker.ts'
import { engineRequest, dockerEngine, type RealService } from '../../../test/support/adapters/real-services.test-kit.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

const attempt: RepairAttempt = { idempotencyKey: 'k', fence: 1, signal: new AbortController().signal }
const fields = { image: 'empty:1', model: 'small' }
let folder = ''
let engine: RealService | string = 'it was not started'

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'skein-docker-'))
  engine = await dockerEngine(folder)
})

afterAll(async () => {
  if (typeof engine !== 'string') await engine[Symbol.asyncDispose]()
  await rm(folder, { recursive: true, force: true })
})

function open(more: object = {}, host: object = {}): { adapter: ReturnType<typeof docker>; socket: string } {
  const [socket = ''] = typeof engine === 'string' ? [] : engine.call
  // The image has no files, so the containers use those of this host.
  const Binds = ['/bin', '/lib', '/lib64', '/usr'].map((directory) => `${directory}:${directory}:ro`)
  const HostConfig = { NetworkMode: 'none', Binds, ...host }
  const container = (_id: string, { image }: ObservedResource['fields']) => ({
    Image: image,
    Cmd: ['/bin/sleep', '1000'],
    StopSignal: 'SIGKILL',
    ...more,
    HostConfig,
  })
  return { adapter: docker({ socket, container }), socket }
}

async function all(adapter: ResourceAdapter): Promise<readonly ObservedResource[]> {
  const found: ObservedResource[] = []
  for await (const resource of adapter.list({ signal: attempt.signal })) found.push(resource)
  return found
}

const suite = adapterSuite(() => ({ ...open(), fields, changes: { model: 'large' } }))
for (const { name, run } of suite) {
  test(name, async ({ skip }) => {
    if (typeof engine === 'string') return skip(engine)
    await run()
  })
}

const shell = ['/bin/sh', '-c']

test('a container gets its desired memory and environment, and a volume that outlives it', async ({ skip }) => {
  if (typeof engine === 'string') return skip(engine)
  const { socket } = open()
  const Binds = ['/bin', '/lib', '/lib64', '/usr'].map((directory) => `${directory}:${directory}:ro`)
  const container = () => ({ StopSignal: 'SIGKILL', HostConfig: { NetworkMode: 'none', Binds } })
  const adapter = docker({ socket, container, secret: (name) => `value of ${name}`, env: { SKEIN_AGENT: '{agent}' } })
  const script =
    'echo "$SKEIN_AGENT: $KEY, $(cat /data/diary 2>/dev/null)"; echo "I was here" >>/data/diary; exec sleep 600'
  const desired = {
    image: 'empty:1',
    command: [...shell, script],
    memory: '64MiB',
    cpus: 0.5,
    volume: '/data',
    env: { KEY: { secret: 'key' } },
  }
  const created = await adapter.create('ada', desired, attempt)
  const logs = () => adapter.logs(created, { lines: 1, signal: attempt.signal })
  await expect.poll(logs).toBe('ada: value of key, ')
  const HostConfig = { Memory: 2 ** 26, NanoCpus: 5e8, RestartPolicy: { Name: 'unless-stopped' } }
  expect(JSON.parse(await engineRequest(socket, 'GET', `/containers/${created.id}/json`))).toMatchObject({ HostConfig })
  expect((await all(adapter)).find(({ desiredId }) => desiredId === 'ada')?.fields).toEqual(desired)

  await adapter.update(created, { memory: '128MiB' }, attempt)
  await expect.poll(logs).toBe('ada: value of key, I was here')
  const leftovers = dockerLeftovers({ socket })
  const ofAda = async () => (await all(leftovers)).filter(({ desiredId }) => desiredId === 'ada')
  const [volume] = await ofAda()
  expect(volume).toMatchObject({ id: 'volumes/skein-ada', fields: { is: 'volume' } })
  await expect(leftovers.remove?.(volume as ObservedResource, attempt)).rejects.toThrow('volume is in use')

  // The main adapter does not list a stopped container, which would keep the volume in use.
  await engineRequest(socket, 'POST', `/containers/${created.id}/stop`)
  for (const resource of await ofAda()) await leftovers.remove?.(resource, attempt)
  expect([await ofAda(), (await all(adapter)).filter(({ desiredId }) => desiredId === 'ada')]).toEqual([[], []])
})

test('errors name an image that cannot be pulled and a command that does not exist', async ({ skip }) => {
  if (typeof engine === 'string') return skip(engine)
  const { socket } = open()
  const adapter = docker({ socket, container: () => ({ HostConfig: { NetworkMode: 'none' } }) })
  const gone = adapter.create('bea', { image: '127.0.0.1:1/agent:1' }, attempt)
  await expect(gone).rejects.toThrow(/^127.0.0.1:1\/agent:1 cannot be pulled: .*connection refused/)
  const broken = adapter.create('bea', { image: 'empty:1', command: ['/no/such'] }, attempt)
  await expect(broken).rejects.toThrow(/\/no\/such.*no such file or directory/)
})

test('a crash-looping container reports no heartbeat', async ({ skip }) => {
  if (typeof engine === 'string') return skip(engine)
  const { adapter } = open({ Cmd: ['/bin/false'] }, { RestartPolicy: { Name: 'always' } })
  const created = await adapter.create('loop', fields, attempt)
  const activity = async () => (await all(adapter)).find(({ desiredId }) => desiredId === 'loop')?.activity
  await expect.poll(activity).toEqual({ lastHeartbeatMs: 0 })
  await adapter.remove(created, attempt)
  expect(await activity()).toBeUndefined()
})

test(
  'a container with AutoRemove is replaced and removed, with its anonymous volumes',
  { tags: 'nightly' },
  async ({ skip }) => {
    if (typeof engine === 'string') return skip(engine)
    for (const AutoRemove of [true, false]) {
      const { adapter, socket } = open({ Volumes: { '/data': {} } }, { AutoRemove })
      const created = await adapter.create('short', fields, attempt)
      await adapter.update(created, { model: 'large' }, attempt)
      expect((await all(adapter)).find(({ desiredId }) => desiredId === 'short')?.fields).toMatchObject({
        ...fields,
        model: 'large',
      })
      await adapter.remove(created, attempt)
      expect(JSON.parse(await engineRequest(socket, 'GET', '/volumes'))).toMatchObject({ Volumes: [] })
    }
  },
)
