/** The process of a local model, with a stand-in for the library. The suite `models` runs the real ones. */
import { existsSync, mkdirSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { connect } from '../../client/local/index.ts'
import { openNode } from '../../../src/open/open.ts'
import { Sessions } from '../../../src/service/dedup/sessions.ts'
import { Service } from '../../../src/service/service.ts'
import { daemon, skein } from '../../../test/support/cli/cli.test-kit.ts'
import { emptyHome, installFakeLibrary } from '../../../test/support/memory/local-models.test-kit.ts'
import { isProcessRunning } from '../../../test/support/memory/processes.ts'
import { memoryOf } from '../client.ts'
import { memoryHealth } from '../health.ts'
import { memoryPlugin } from '../plugin.ts'
import { LocalModel, modelsDir } from './local-model.ts'

const { signal } = new AbortController()
const name = 'acme/embedder'

function startModel(): LocalModel<'embed'> {
  const model = new LocalModel('embed', name)
  onTestFinished(() => model.close())
  model.start()
  return model
}

test('a download shows in the log and in health, and starts again by itself after it has failed', async () => {
  const library = installFakeLibrary()
  library.set('offline', true)
  await using node = await daemon(['--embeddings-model', name], { cwd: library.home })
  await using client = await connect({ node: node.ready.http })
  const problems = async (): Promise<unknown> => (await client.call('health', {})).problems
  await expect.poll(problems).toMatchObject([
    {
      summary: expect.stringMatching(/^The embedding model of .* is not running$/) as unknown,
      detail: expect.stringContaining('fetch failed: no route to the hub') as unknown,
    },
  ])
  expect(node.log()).toContain('model failed, and will be loaded again: fetch failed')

  library.set('downloading', true)
  library.set('offline', false)
  await expect
    .poll(problems)
    .toMatchObject([{ summary: expect.stringMatching(/downloading .* of /) as unknown, selfHealing: true }])
  expect(node.log()).toMatch(/downloading a model: .+ of /)

  library.set('downloading', false)
  const memory = memoryOf(client)
  await memory.add('prefers letters', { about: 'customers/bob' })
  await expect.poll(() => memory.search('mail')).toHaveLength(1)
  await expect.poll(problems).toEqual([])
})

test('only an administrator sees why a model has failed', async () => {
  installFakeLibrary().set('offline', true)
  await using node = await openNode({ memory: true, plugins: [memoryPlugin({ embeddings: { model: name } })] })
  const service = new Service(node, await Sessions.open(node))
  const problemsFor = async (permission: 'read' | 'admin'): Promise<unknown> => {
    const caller = { id: 'token', agent: 'ada', grants: [{ permissions: [permission], space: '*', prefix: '' }] }
    return (await memoryHealth.inspect(service, caller, { spaces: [], isIsolated: false })).problems
  }
  await expect
    .poll(() => problemsFor('admin'))
    .toMatchObject([{ detail: expect.stringContaining('fetch failed') as unknown }])
  expect(await problemsFor('read')).toMatchObject([
    { detail: 'Search falls back to keyword matching, and a local conflict model compares no memories.' },
  ])
})

test.each([
  ['SIGTERM', 0],
  ['SIGKILL', null],
] as const)('a node that gets %s while it embeds leaves no process', async (stopSignal, code) => {
  const library = installFakeLibrary()
  library.set('busy', true)
  await using node = await daemon(['--embeddings-model', name], { cwd: library.home })
  await using client = await connect({ node: node.ready.http })
  await memoryOf(client).add('prefers letters', { about: 'customers/bob' })
  await expect.poll(() => library.journal().at(-1)).toHaveProperty('embed')
  const { pid } = library.journal().at(-1)!
  expect(pid).not.toBe(node.child.pid)
  expect(await node.stop(stopSignal)).toBe(code)
  await expect.poll(() => isProcessRunning(pid)).toBe(false)
})

test('a killed process fails its calls, and is replaced', async () => {
  const library = installFakeLibrary()
  library.set('busy', true)
  const model = startModel()
  const calls = Promise.allSettled([model.call(['running'], signal), model.call(['waiting'], signal)])
  await expect.poll(() => library.journal().at(-1)).toHaveProperty('embed')
  process.kill(library.journal().at(-1)!.pid, 'SIGKILL')
  const failed = { reason: { message: expect.stringContaining('its process ended') as unknown } }
  expect(await calls).toMatchObject([failed, failed])
  library.set('busy', false)
  expect(await model.call(['mail'], signal)).toHaveLength(1)
  expect(model.failure).toBeUndefined()
})

test('an abandoned call is not run, and the output of one that was running goes to no other', async () => {
  const library = installFakeLibrary()
  library.set('busy', true)
  const model = startModel()
  const timeout = new AbortController()
  const abandoned = Promise.allSettled(['running', 'waiting'].map((text) => model.call([text], timeout.signal)))
  const wanted = model.call(['mail', 'letters'], signal)
  await expect.poll(() => library.journal().at(-1)).toHaveProperty('embed')
  timeout.abort()
  expect(await abandoned).toMatchObject([{ status: 'rejected' }, { status: 'rejected' }])
  library.set('busy', false)
  expect(await wanted).toHaveLength(2)
  expect(library.journal().flatMap(({ embed = [] }) => embed)).toEqual(['running', 'mail', 'letters'])
})

test('the file of an interrupted download is removed, unless it is still growing', async () => {
  installFakeLibrary()
  const folder = join(modelsDir(), name, 'onnx')
  const files = ['model.onnx.tmp.1.a', 'model.onnx.tmp.2.b', 'model.onnx'].map((file) => join(folder, file))
  mkdirSync(folder, { recursive: true })
  for (const file of files) writeFileSync(file, '')
  for (const file of [files[0]!, files[2]!]) utimesSync(file, 0, 0)
  await startModel().call([], signal)
  expect(files.map((file) => existsSync(file))).toEqual([false, true, true])
})

test('a stream that the library opens while it loads does not go on to fill the memory', async () => {
  const library = installFakeLibrary()
  await startModel().call(['mail'], signal)
  expect(library.journal().at(-1)).toMatchObject({ hasOpenStream: false })
})

test('an embedded node ends the process of its model when it closes', async () => {
  const library = installFakeLibrary()
  const node = await openNode({ memory: true, plugins: [memoryPlugin({ embeddings: { model: name } })] })
  await expect.poll(() => library.journal()).toHaveLength(1)
  await node.close()
  await expect.poll(() => isProcessRunning(library.journal()[0]!.pid)).toBe(false)
})

test.each(['--embeddings-model', '--conflict-model'])(
  'without the library, `skein up %s` says how to install it',
  async (flag) => {
    const { code, err } = await skein(['up', flag, 'acme/nli', '--listen', '127.0.0.1:0'], { cwd: emptyHome() })
    expect(code).not.toBe(0)
    expect(err).toMatch(/Run: npm install --prefix .*models'? --ignore-scripts @huggingface\/transformers/)
  },
)
