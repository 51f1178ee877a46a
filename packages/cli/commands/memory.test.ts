/** The commands of the memory, run as an operator or an agent would run them. */
import { readFile, writeFile } from 'node:fs/promises'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { daemon, skein, type Daemon, type CliResult } from '../../../test/support/cli/cli.test-kit.ts'

let folder: Awaited<ReturnType<typeof temporaryDir>>
let node: Daemon

beforeAll(async () => {
  folder = await temporaryDir()
  node = await daemon(['--dir', folder.path('data')])
})

afterAll(async () => {
  await node.stop()
  await folder[Symbol.asyncDispose]()
})

const run = (...words: string[]): Promise<CliResult> =>
  skein(['memory', ...words], { environment: { SKEIN_NODE: node.ready.http, SKEIN_AGENT: 'ada' } })

test('a fact is added, found, corrected and removed', async () => {
  expect(await run('add', 'customers/bob', 'prefers', 'e-mail')).toEqual({ code: 0, out: 'remembered\n', err: '' })
  expect((await run('add', 'customers/bob', 'prefers e-mail')).out).toBe('already stored\n')
  const [, , by, id = ''] = (await run('search', 'how do we mail to bob?')).out.trim().split('\t')
  expect(by).toBe('ada')
  await run('add', 'customers/bob', 'prefers letters', '--replaces', id, '--reason', 'he called')
  await run('add', 'customers/bob', '{"language":"en"}', '--key', 'profile')
  expect((await run('add', 'customers/bob', 'en', '--key', 'profile')).code).toBe(2)
  const listed = (await run('list', 'customers')).out
  expect(listed).toContain('prefers letters')
  expect(listed).toContain('profile: {"language":"en"}')
  expect(listed).not.toContain('e-mail')
  expect(await run('remove', id)).toMatchObject({ code: 1, out: '0 memories removed\n' })
  expect((await run('remove', 'memory/customers/bob//profile')).out).toBe('1 memory removed\n')
})

test(
  'the file of the official server is imported once, and export gives everything back',
  { tags: 'nightly' },
  async () => {
    const lines = [
      { type: 'entity', name: 'Ada', entityType: 'person', observations: ['wrote notes', 'knows Charles'] },
      { type: 'relation', from: 'Ada', to: 'Charles', relationType: 'knows' },
      { type: 'item', about: 'users/ada', key: 'profile', value: { language: 'en' } },
    ]
    const name = folder.path('memory.json')
    await writeFile(name, lines.map((line) => JSON.stringify(line)).join('\n'))
    expect(await run('import', name, '--space', 'copy')).toMatchObject({ code: 0, out: '5 memories added\n' })
    expect((await run('import', name, '--space', 'copy')).out).toContain('0 memories added')
    const back = folder.path('back.json')
    expect(await run('export', back, '--space', 'copy')).toMatchObject({ code: 0, out: `5 memories in ${back}\n` })
    const read = (await readFile(back, 'utf8')).trim().split('\n')
    const observations = expect.arrayContaining(['wrote notes', 'knows Charles']) as unknown
    expect(read.map((line) => JSON.parse(line) as unknown)).toEqual([{ ...lines[0], observations }, lines[1], lines[2]])
    await writeFile(name, `${JSON.stringify(lines[0])}\n{"type":"entity"}\n`)
    expect(await run('import', name, '--space', 'other')).toMatchObject({ code: 2 })
    expect((await run('list', '--space', 'other')).out).toBe('')
  },
)

test('a fact that expires does so after an export and an import too', { tags: 'nightly' }, async () => {
  const [name, again] = [folder.path('expiring.json'), folder.path('again.json')]
  await run('add', 'Ada', 'is on holiday', '--ttl', '1h', '--space', 'one')
  await run('export', name, '--space', 'one')
  expect((await run('import', name, '--space', 'two')).out).toBe('1 memory added\n')
  await run('export', again, '--space', 'two')
  const text = await readFile(name, 'utf8')
  const { expires } = JSON.parse(text) as { readonly expires: number }
  expect(Math.abs(expires - Date.now() - 3_600_000)).toBeLessThan(60_000)
  // An entry is written with the time that it has left, so some milliseconds may come in between.
  const timeless = (file: string): string => file.replace(/"expires":\d+/, '')
  expect(timeless(await readFile(again, 'utf8'))).toBe(timeless(text))
  await writeFile(name, text.replace(`${expires}`, '1000'))
  expect((await run('import', name, '--space', 'three')).out).toContain('0 memories added')
  expect((await run('list', '--space', 'three')).out).toBe('')
})
