/** The ownership of files that commands write for a node, and concurrent writes to them. */
import { once } from 'node:events'
import { chown, mkdir, readFile, readdir, rename, stat, utimes, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { replaceSecretFile } from './secret-file.ts'
import { TokenStore } from '../../service/auth/tokens.ts'

const isRoot = process.getuid?.() === 0

test.runIf(isRoot)('a file that root writes belongs to the owner of the directory or of the old file', async () => {
  await using folder = await temporaryDir()
  await chown(folder.path('.'), 4321, 8765)
  new TokenStore(folder.path('tokens.json')).create({ agent: 'a' })
  expect(await stat(folder.path('tokens.json'))).toMatchObject({ uid: 4321, gid: 8765, mode: 0o100600 })
  const key = folder.path('fleet.key')
  await writeFile(key, 'old', { mode: 0o644 })
  await chown(key, 1234, 5678)
  replaceSecretFile(key, 'new', key)
  expect(await readFile(key, 'utf8')).toBe('new')
  expect(await stat(key)).toMatchObject({ uid: 1234, gid: 5678, mode: 0o100640 })
})

test('the error for an unreadable token file says what to do', async () => {
  await using folder = await temporaryDir()
  await mkdir(folder.path('tokens.json'))
  expect(() => new TokenStore(folder.path('tokens.json'))).toThrow('must belong to the user that the node runs as')
})

test('creating a token does not restore one that another process revokes at the same time', async () => {
  await using folder = await temporaryDir()
  const path = folder.path('tokens.json')
  new TokenStore(path).create({ agent: 'leaked' })
  const code = `const { TokenStore } = await import(${JSON.stringify(join(import.meta.dirname, '../../service/auth/tokens.ts'))})
    const store = new TokenStore(${JSON.stringify(path)})
    const { parentPort } = require('node:worker_threads')
    parentPort.once('message', () => {
      store.create({ agent: 'fresh' })
      parentPort.unref()
    })
    parentPort.postMessage('loaded')`
  const maker = new Worker(`(async () => { ${code} })()`, { eval: true })
  const ended = once(maker, 'exit')
  await once(maker, 'message')
  await writeFile(`${path}.new`, '{"version":1,"tokens":[]}')
  maker.postMessage('create')
  await sleep(100)
  await rename(`${path}.new`, path)
  await ended
  expect(new TokenStore(path).list()).toMatchObject([{ agent: 'fresh' }])
})

test('a killed or failed writer does not block others', async () => {
  await using folder = await temporaryDir()
  const path = folder.path('tokens.json')
  await writeFile(`${path}.new`, 'half')
  await utimes(`${path}.new`, 1, 1)
  new TokenStore(path).create({ agent: 'a' })
  const failing = (): string => {
    throw new Error('no text')
  }
  expect(() => replaceSecretFile(path, failing, path)).toThrow('cannot be written')
  expect(await readdir(folder.dir)).toEqual(['tokens.json'])
})
