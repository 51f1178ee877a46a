/** `skein run` with SKEIN_DIR, which the container image always sets. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { skein } from '../../../test/support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'

const command = ['--', process.execPath, join(import.meta.dirname, '../../../bin/skein.js')]
const write = [...command, 'set', 'builds', 'b-1', 'state=green']

test('with peers, a job is diskless unless it has --dir', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  await using host = await openNodeWithPlugins({ dir: folder.path('host'), listen: 'ws://127.0.0.1:0' })
  const run = ['run', '--join', host.status().addresses[0] ?? '']
  const options = { environment: { SKEIN_DIR: folder.path('image') } }
  expect(await skein([...run, ...write], options)).toMatchObject({ code: 0 })
  expect(host.space('builds').record('b-1').get().value).toEqual({ state: 'green' })
  expect([host.peers.hasKnownHosts, existsSync(folder.path('image'))]).toEqual([false, false])

  expect(await skein([...run, '--dir', folder.path('own'), ...write], options)).toMatchObject({ code: 0 })
  expect([host.peers.hasKnownHosts, existsSync(folder.path('own'))]).toEqual([true, true])
})

test('without peers, a job keeps its writes in SKEIN_DIR, unless they are meant for SKEIN_NODE', async () => {
  await using folder = await temporaryDir()
  const environment = { SKEIN_DIR: folder.path('image') }
  const named = await skein(['run', ...write], { environment: { ...environment, SKEIN_NODE: 'http://127.0.0.1:1' } })
  expect(named).toMatchObject({ code: 2, err: expect.stringContaining('instead of SKEIN_NODE') as string })

  expect(await skein(['run', ...write], { environment })).toMatchObject({ code: 0 })
  expect((await skein(['run', ...command, 'get', 'builds', 'b-1'], { environment })).out).toContain('green')
})
