/** Data of another format is refused by its version alone, so these tests relabel the fixture of 0.7.0. */
import { readFileSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { openOrConnect } from '../../packages/client/local/index.ts'
import { openNode, restore } from '../../src/index.ts'
import { formatVersion, parseFormatVersion, withFormatVersion } from '../../src/store/format-version.ts'
import { skein } from '../support/cli/cli.test-kit.ts'
import { temporaryDir } from '../support/service/http/server.test-kit.ts'
import { readFixture, unpackDirectory } from './frozen-files.ts'

const laterVersion = formatVersion + 1
const fixture = readFixture('0.7.0')
const format = btoa(withFormatVersion(atob(fixture.files['format'] as string), laterVersion))
const files = { ...fixture.files, format }
const reason = `has format version ${laterVersion}`
const rejection = { code: 'store_newer', message: expect.stringContaining(reason) as string }

/** Returns everything under `dir`. The times of directories also reveal a file that was created and removed again. */
function snapshot(dir: string): unknown {
  return ['', ...readdirSync(dir, { recursive: true, encoding: 'utf8' }).toSorted()].map((name) => {
    const stats = statSync(join(dir, name))
    return [name, stats.mode, stats.mtimeMs, stats.isFile() && readFileSync(join(dir, name), 'base64')]
  })
}

test.each<readonly [string, (dir: string) => Promise<unknown>]>([
  ['openNode', (dir) => openNode({ dir })],
  ['openNode with quarantine', (dir) => openNode({ dir, onCorruption: 'quarantine', listen: 'ws://127.0.0.1:0' })],
  ['openOrConnect', (dir) => openOrConnect({ dir })],
])('[B5] %s rejects a data directory of a later format, and changes nothing', async (_, open) => {
  await using folder = await temporaryDir()
  unpackDirectory(files, folder.path('data'))
  const before = snapshot(folder.dir)
  await expect(open(folder.path('data'))).rejects.toMatchObject(rejection)
  expect(snapshot(folder.dir)).toEqual(before)
})

test.each(['up --quarantine', 'doctor --quarantine', 'key agent new bob'])(
  '[B5] `skein %s` rejects a data directory of a later format, and changes nothing',
  async (command) => {
    await using folder = await temporaryDir()
    unpackDirectory(files, folder.path('data'))
    const before = snapshot(folder.dir)
    const { code, err } = await skein([...command.split(' '), '--dir', folder.path('data')])
    expect(code).not.toBe(0)
    expect(err).toMatch(reason)
    expect(snapshot(folder.dir)).toEqual(before)
  },
)

test('[B5] a backup of another format is rejected, and nothing is created', async () => {
  await using folder = await temporaryDir()
  const backupOf = (version: number): string =>
    atob(fixture.backup).replace('skein-backup 4', `skein-backup ${version}`)
  const backupFile = folder.path('later')
  writeFileSync(backupFile, backupOf(laterVersion), 'latin1')
  writeFileSync(folder.path('unknown'), backupOf(3), 'latin1')
  const before = snapshot(folder.dir)
  await expect(restore(backupFile, folder.path('data'))).rejects.toMatchObject(rejection)
  await expect(restore(folder.path('unknown'), folder.path('data'))).rejects.toMatchObject({ code: 'store_foreign' })
  const { code, err } = await skein(['restore', backupFile, '--dir', folder.path('data')])
  expect(code).not.toBe(0)
  expect(err).toMatch(reason)
  expect(snapshot(folder.dir)).toEqual(before)
})

test('[B5] a directory of format 4 gets the present number, and its log counts as lacking replaced values', async () => {
  await using folder = await temporaryDir()
  unpackDirectory(readFixture('0.8.0').files, folder.path('data'))
  const version = (): number | undefined => parseFormatVersion(readFileSync(folder.path('data/format'), 'utf8'))
  expect(version()).toBe(4)
  await using node = await openNode({ dir: folder.path('data'), log: { retentionMs: Number.MAX_SAFE_INTEGER } })
  expect(version()).toBe(formatVersion)
  expect(node.replica.spaces.some(({ history }) => history.completeSinceMs > 0)).toBe(true)
})
