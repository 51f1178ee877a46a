import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { writeOwner, socketPath } from '../../../src/node/storage/data-dir-files.ts'
import { findNodes } from './discover.ts'

test('a command that waits for `skein up` to start uses its socket, which needs no token', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'skein-reach-'))
  const { path: dir } = folder
  const owner = { pid: process.pid, since: new Date().toISOString() }
  writeOwner(dir, { ...owner, isOpening: true })
  const found = findNodes({ environment: { SKEIN_DIR: dir }, text: () => undefined })
  writeOwner(dir, { ...owner, http: 'http://127.0.0.1:1' })
  const server = createServer().listen(socketPath(dir))
  await once(server, 'listening')
  expect(await found).toEqual([`unix:${socketPath(dir)}`])
  server.close()
})
