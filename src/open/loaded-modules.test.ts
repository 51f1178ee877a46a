// @module-tag nightly
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { openNode } from './open.ts'

const src = new URL('..', import.meta.url).href

async function run(program: string): Promise<unknown> {
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', program])
  return JSON.parse(stdout)
}

/** Runs `use` on a node in a new process, and returns the files of `src` that the process loaded. */
async function filesLoadedBy(use: string): Promise<string[]> {
  const program = `
    import { registerHooks } from 'node:module'
    const urls = []
    registerHooks({ load: (url, context, next) => (urls.push(url), next(url, context)) })
    const { openNode } = await import('${src}index.ts')
    const node = await openNode({ memory: true })
    const space = node.space('s')
    ${use}
    await node.close()
    console.log(JSON.stringify(urls))`
  return ((await run(program)) as string[]).filter((url) => url.startsWith(src)).map((url) => url.slice(src.length))
}

const loadedOnDemand = {
  'the service layer': /^service\//,
  'the task runtime': /^tasks\/(?:driver\/task-runtime|dispatcher\/task-dispatcher)/,
  'the files of a data directory': /^node\/storage\/data-dir-files|^store\/level/,
  'the implementation of texts': /^crdt\/types\/text\/(?!text\.ts|text-sidecars)|^rich-text\/(?!libraries)/,
  'the implementation of docs': /^crdt\/types\/doc\/(?!doc\.ts|automerge-library)|materialized-document/,
  'the rooms and feeds of editors': /^documents\/driver\/(?:room|text-feed)\.ts/,
  'name resolution': /^transport\/dns/,
}

test('a node that only holds records in memory loads nothing that it does not use', async () => {
  const files = await filesLoadedBy(`await space.record('k').set({ n: 1 })`)
  expect(files).toContain('node/node.ts')
  for (const [part, pattern] of Object.entries(loadedOnDemand)) {
    const loaded = files.filter((file) => pattern.test(file))
    expect(loaded, part).toEqual([])
  }
})

test('a process that first meets documents through its peers, or in a restored directory, serves them at once', async () => {
  await using temporary = await temporaryDir()
  await using ada = await openNode({ memory: true, agent: 'ada', listen: 'ws://127.0.0.1:0' })
  await using bob = await openNode({ memory: true, agent: 'bob', listen: 'ws://127.0.0.1:0' })
  await ada.space('s').text('note').insert(0, 'yes')
  await bob.space('s').text('note').insert(0, 'no')
  await ada.space('s').doc('plan').set(['title'], 'Launch')
  const seeds = JSON.stringify([ada, bob].flatMap((node) => node.status().addresses))
  const file = JSON.stringify(temporary.path('backup'))
  const dir = JSON.stringify(temporary.path('restored'))

  const joined = await run(`
    const { backup, openNode } = await import('${src}index.ts')
    const node = await openNode({ dir: ${JSON.stringify(temporary.path('joined'))}, join: ${seeds} })
    const space = node.space('s')
    while ((await Array.fromAsync(node.conflicts.list())).length === 0) await new Promise((done) => setTimeout(done, 20))
    await node.synced()
    console.log(JSON.stringify([space.text('note').get().value.length, space.doc('plan').get().value]))
    await backup(node, ${file})
    await node.close()`)
  expect(joined).toEqual([5, { title: 'Launch' }])

  const restored = await run(`
    const { openNode, restore } = await import('${src}index.ts')
    await restore(${file}, ${dir})
    const node = await openNode({ dir: ${dir} })
    const space = node.space('s')
    const [{ id, revision }] = await Array.fromAsync(node.conflicts.list())
    await node.conflicts.resolve(id, { revision, choice: { kind: 'pick', side: 'ada' }, reason: 'agreed' })
    console.log(JSON.stringify([space.text('note').get().value, space.doc('plan').get().value]))
    await node.close()`)
  expect(restored).toEqual(['yes', { title: 'Launch' }])
})

test.each(['yjs', 'hocuspocus'])('a node serves its first text while the endpoint %s is loading', async (endpoint) => {
  const value = await run(`
    const { openNode } = await import('${src}index.ts')
    const { allEndpoints } = await import('${src}documents/operations/sync/all-endpoints.ts')
    const node = await openNode({ memory: true })
    const loading = allEndpoints.${endpoint}()
    node.space('s').text('note').insert(0, 'yes')
    await loading
    console.log(JSON.stringify(node.space('s').text('note').get().value))
    await node.close()`)
  expect(value).toBe('yes')
})

test('a conflict is not missed because Yjs failed to load when its edits arrived', async () => {
  await using ada = await openNode({ memory: true, agent: 'ada', listen: 'ws://127.0.0.1:0' })
  await using bob = await openNode({ memory: true, agent: 'bob', listen: 'ws://127.0.0.1:0' })
  await ada.space('s').text('note').insert(0, 'yes')
  await bob.space('s').text('note').insert(0, 'no')
  const seeds = JSON.stringify([ada, bob].flatMap((node) => node.status().addresses))
  const count = await run(`
    import { registerHooks } from 'node:module'
    let failures = 0
    const hooks = registerHooks({
      resolve(specifier, context, next) {
        if (specifier === 'yjs') throw new Error('failure ' + ++failures)
        return next(specifier, context)
      },
    })
    const { openNode } = await import('${src}index.ts')
    const node = await openNode({ memory: true, join: ${seeds} })
    while (failures === 0) await new Promise((done) => setTimeout(done, 20))
    hooks.deregister()
    await node.synced()
    console.log((await Array.fromAsync(node.conflicts.list())).length)
    await node.close()`)
  expect(count).toBe(1)
})
