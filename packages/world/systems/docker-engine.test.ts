/** The system `docker` with a real engine. The tests with the stand-in are in `docker.test.ts`. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Found } from '../../../src/tasks/drift/difference.ts'
import { systemSuite } from '../../testing/system-suite.ts'
import type { RepairAttempt, System } from '../system.ts'
import { docker, dockerLeftovers } from './docker.ts'
import { ask, dockerEngine, type Real } from '../../../test/support/systems/real.test-kit.ts'

const attempt: RepairAttempt = { idempotencyKey: 'k', fence: 1, signal: new AbortController().signal }
const fields = { image: 'empty:1', model: 'small' }
let folder = ''
let engine: Real | string = 'it was not started'

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'skein-docker-'))
  engine = await dockerEngine(folder)
})

afterAll(async () => {
  if (typeof engine !== 'string') await engine[Symbol.asyncDispose]()
  await rm(folder, { recursive: true, force: true })
})

function open(more: object = {}, host: object = {}): { system: ReturnType<typeof docker>; socket: string } {
  const [socket = ''] = typeof engine === 'string' ? [] : engine.call
  // The image has no files, so the containers use those of this host.
  const Binds = ['/bin', '/lib', '/lib64', '/usr'].map((place) => `${place}:${place}:ro`)
  const HostConfig = { NetworkMode: 'none', Binds, ...host }
  const container = (_id: string, { image }: Found['fields']) => ({
    Image: image,
    Cmd: ['/bin/sleep', '1000'],
    StopSignal: 'SIGKILL',
    ...more,
    HostConfig,
  })
  return { system: docker({ socket, container }), socket }
}

async function all(system: System): Promise<readonly Found[]> {
  const found: Found[] = []
  for await (const one of system.list({ signal: attempt.signal })) found.push(one)
  return found
}

const suite = systemSuite(() => ({ ...open(), fields, changes: { model: 'large' } }))
for (const { name, run } of suite) {
  test(name, async ({ skip }) => {
    if (typeof engine === 'string') return skip(engine)
    await run()
  })
}

const shell = ['/bin/sh', '-c']

test('a container has the memory, the variables and the volume of its record, which outlives it', async ({ skip }) => {
  if (typeof engine === 'string') return skip(engine)
  const { socket } = open()
  const Binds = ['/bin', '/lib', '/lib64', '/usr'].map((place) => `${place}:${place}:ro`)
  const container = () => ({ StopSignal: 'SIGKILL', HostConfig: { NetworkMode: 'none', Binds } })
  const system = docker({ socket, container, secret: (name) => `value of ${name}`, env: { SKEIN_AGENT: '{agent}' } })
  const says =
    'echo "$SKEIN_AGENT: $KEY, $(cat /data/diary 2>/dev/null)"; echo "I was here" >>/data/diary; exec sleep 600'
  const wanted = {
    image: 'empty:1',
    command: [...shell, says],
    memory: '64MiB',
    cpus: 0.5,
    volume: '/data',
    env: { KEY: { secret: 'key' } },
  }
  const made = await system.create('ada', wanted, attempt)
  const logs = () => system.logs(made, { lines: 1, signal: attempt.signal })
  await expect.poll(logs).toBe('ada: value of key, ')
  const HostConfig = { Memory: 2 ** 26, NanoCpus: 5e8, RestartPolicy: { Name: 'unless-stopped' } }
  expect(JSON.parse(await ask(socket, 'GET', `/containers/${made.id}/json`))).toMatchObject({ HostConfig })
  expect((await all(system)).find(({ of }) => of === 'ada')?.fields).toEqual(wanted)

  await system.update(made, { memory: '128MiB' }, attempt)
  await expect.poll(logs).toBe('ada: value of key, I was here')
  const leftovers = dockerLeftovers({ socket })
  const ofAda = async () => (await all(leftovers)).filter(({ of }) => of === 'ada')
  const [volume] = await ofAda()
  expect(volume).toMatchObject({ id: 'volumes/skein-ada', fields: { is: 'volume' } })
  await expect(leftovers.remove?.(volume as Found, attempt)).rejects.toThrow('volume is in use')

  // A stopped container is on nobody's list, and would keep the volume.
  await ask(socket, 'POST', `/containers/${made.id}/stop`)
  for (const one of await ofAda()) await leftovers.remove?.(one, attempt)
  expect([await ofAda(), (await all(system)).filter(({ of }) => of === 'ada')]).toEqual([[], []])
})

test('an image that cannot be pulled, and a program that does not exist, are named', async ({ skip }) => {
  if (typeof engine === 'string') return skip(engine)
  const { socket } = open()
  const system = docker({ socket, container: () => ({ HostConfig: { NetworkMode: 'none' } }) })
  const gone = system.create('bea', { image: '127.0.0.1:1/agent:1' }, attempt)
  await expect(gone).rejects.toThrow(/^127.0.0.1:1\/agent:1 cannot be pulled: .*connection refused/)
  const broken = system.create('bea', { image: 'empty:1', command: ['/no/such'] }, attempt)
  await expect(broken).rejects.toThrow(/\/no\/such.*no such file or directory/)
})

test('a container that keeps ending is silent', async ({ skip }) => {
  if (typeof engine === 'string') return skip(engine)
  const { system } = open({ Cmd: ['/bin/false'] }, { RestartPolicy: { Name: 'always' } })
  const made = await system.create('loop', fields, attempt)
  const activity = async () => (await all(system)).find(({ of }) => of === 'loop')?.activity
  await expect.poll(activity).toEqual({ seenMs: 0 })
  await system.remove(made, attempt)
  expect(await activity()).toBeUndefined()
})

test('a container that removes itself is replaced and removed, with its anonymous volumes', async ({ skip }) => {
  if (typeof engine === 'string') return skip(engine)
  for (const AutoRemove of [true, false]) {
    const { system, socket } = open({ Volumes: { '/data': {} } }, { AutoRemove })
    const made = await system.create('short', fields, attempt)
    await system.update(made, { model: 'large' }, attempt)
    expect((await all(system)).find(({ of }) => of === 'short')?.fields).toMatchObject({ ...fields, model: 'large' })
    await system.remove(made, attempt)
    expect(JSON.parse(await ask(socket, 'GET', '/volumes'))).toMatchObject({ Volumes: [] })
  }
})
