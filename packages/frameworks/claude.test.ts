/** The files of Claude's memory tool: what its commands answer, and what several agents leave behind. */
import { afterAll, expect, test } from 'vitest'
import { connect } from '../client/index.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { memoryFiles } from './claude.ts'
import { memoryOf } from '../memory/client.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

const it = await serveNode(await openNodeWithPlugins({ memory: true }))
const client = await connect({ node: it.server.url, agent: 'claude' })
afterAll(async () => {
  await client.close()
  await it[Symbol.asyncDispose]()
})

test('a rename loses no simultaneous edit, and two renames do not double a file', async () => {
  const files = memoryFiles(client.space('renames'))
  const view = (path: string): Promise<string> => files.view({ path }).catch(() => '')
  const [draft, final, other] = ['/memories/draft', '/memories/final', '/memories/other']
  await files.create({ path: draft, file_text: 'Status: open\n' })
  await Promise.all([
    files.str_replace({ path: draft, old_str: 'open', new_str: 'paid' }),
    files.rename({ old_path: draft, new_path: final }),
  ])
  expect(await view(final)).toContain('paid')
  await Promise.allSettled([draft, other].map((to) => files.rename({ old_path: final, new_path: to })))
  expect((await Promise.all([draft, other].map(view))).filter(Boolean)).toHaveLength(1)
})

test('a directory with more files than a write has premises is renamed', async () => {
  const files = memoryFiles(client.space('many'))
  const names = Array.from({ length: 100 }, (_, at) => `${at}.md`)
  await Promise.all(names.map((name) => files.create({ path: `/memories/a/${name}`, file_text: name })))
  await files.rename({ old_path: '/memories/a', new_path: '/memories/b' })
  expect(await files.view({ path: '/memories/b/99.md' })).toContain('99.md')
})

test('files are created, viewed, edited, renamed and deleted', async () => {
  const files = memoryFiles(client.space('memory'))
  const heading =
    "Here're the files and directories up to 2 levels deep in /memories, excluding hidden items and node_modules:"
  expect(await files.view({ path: '/memories' })).toBe(`${heading}\n0B\t/memories`)
  await files.create({ path: '/memories/notes/a.md', file_text: 'one\ntwo\nthree' })
  await files.create({ path: '/memories/.hidden', file_text: 'x' })
  expect(await files.view({ path: '/memories' })).toBe(
    `${heading}\n13B\t/memories\n13B\t/memories/notes\n13B\t/memories/notes/a.md`,
  )
  expect(await files.str_replace({ path: '/memories/notes/a.md', old_str: 'two', new_str: '2' })).toBe(
    'The memory file has been edited. Here is the snippet showing the change (with line numbers):\n     1\tone\n     2\t2\n     3\tthree',
  )
  await files.insert({ path: '/memories/notes/a.md', insert_line: 0, insert_text: 'zero' })
  await files.insert({ path: '/memories/notes/a.md', insert_line: 4, insert_text: 'four\n' })
  expect(await files.view({ path: '/memories/notes/a.md', view_range: [2, -1] })).toBe(
    "Here's the content of /memories/notes/a.md with line numbers:\n     2\tone\n     3\t2\n     4\tthree\n     5\tfour",
  )
  await files.rename({ old_path: '/memories/notes', new_path: '/memories/old' })
  expect(await files.view({ path: '/memories/old/a.md', view_range: [1, 1] })).toContain('     1\tzero')
  await files.create({ path: '/memories/old/empty', file_text: '' })
  await files.insert({ path: '/memories/old/empty', insert_line: 0, insert_text: 'first' })
  await files.delete({ path: '/memories/old' })
  await expect(files.view({ path: '/memories/old' })).rejects.toThrow('does not exist')
})

test('eight agents insert a line each into one file at once, and all lines are there', async () => {
  const path = '/memories/progress.md'
  await memoryFiles(client.space('memory')).create({ path, file_text: '# Progress\n' })
  const lines = Array.from({ length: 8 }, (_, at) => `- agent ${at}`)
  await Promise.all(
    lines.map((insert_text) => memoryFiles(client.space('memory')).insert({ path, insert_line: 1, insert_text })),
  )
  const { value } = await client.space('memory').text('file/progress.md').get()
  expect(value.split('\n').sort()).toEqual(['', '# Progress', ...lines])
  const [found] = await memoryOf(client).search('agent 5')
  expect(found).toMatchObject({ about: 'progress.md', value: { text: '- agent 5' }, by: 'claude' })
  await memoryFiles(client.space('memory')).delete({ path })
  expect(await memoryOf(client).search('agent 5')).toEqual([])
})

test('what others remember is a file for each subject, which cannot be written', async () => {
  const files = memoryFiles(client.space('shared'))
  await memoryOf(client.space('shared')).add('prefers letters', { about: 'customers/bob' })
  expect(await files.view({ path: '/memories' })).toContain('/memories/known')
  expect(await files.view({ path: '/memories/known' })).toContain('/memories/known/customers/bob')
  expect(await files.view({ path: '/memories/known/customers/bob' })).toContain('     1\tprefers letters')
  await expect(files.view({ path: '/memories/known/customers/eve' })).rejects.toThrow('does not exist')
  for (const path of ['/memories/known', '/memories/known/customers/bob']) {
    await expect(files.create({ path, file_text: 'x' })).rejects.toThrow('cannot be written')
    await expect(files.str_replace({ path, old_str: 'letters' })).rejects.toThrow('cannot be written')
    await expect(files.insert({ path, insert_line: 0, insert_text: 'x' })).rejects.toThrow('cannot be written')
    await expect(files.delete({ path })).rejects.toThrow('cannot be written')
    await expect(files.rename({ old_path: path, new_path: '/memories/a' })).rejects.toThrow('cannot be written')
  }
})

test('paths outside of the folder, ambiguous passages and long files do no harm', async () => {
  const files = memoryFiles(client.space('memory'))
  for (const path of ['/etc/passwd', '/memories/../a', 'memories/a', '/memories//a', '/memoriesa', '/memories']) {
    await expect(files.create({ path, file_text: 'x' }), path).rejects.toThrow()
  }
  await files.create({ path: '/memories/twice', file_text: 'a a' })
  await expect(files.create({ path: '/memories/twice', file_text: 'b' })).rejects.toThrow('already exists')
  await expect(files.str_replace({ path: '/memories/twice', old_str: 'a', new_str: 'b' })).rejects.toThrow(
    'more than once',
  )
  await expect(files.insert({ path: '/memories/twice', insert_line: 9, insert_text: 'b' })).rejects.toThrow(
    'insert_line',
  )
  await expect(files.rename({ old_path: '/memories/twice', new_path: '/memories/twice/b' })).rejects.toThrow('inside')
  await expect(files.delete({ path: '/memories/' })).rejects.toThrow('cannot be deleted')
  await files.create({ path: '/memories/long', file_text: 'a line\n'.repeat(10_000) })
  expect((await files.view({ path: '/memories/long' })).length).toBeLessThan(17_000)
})
