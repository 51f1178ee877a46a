/** Runs every example, and compares its output with the comment at its end. */
import { spawn, spawnSync } from 'node:child_process'
import { globSync } from 'node:fs'
import { mkdtemp, readFile, readdir, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { daemon } from '../support/cli/cli.test-kit.ts'

const folder = join(import.meta.dirname, '../../examples')
// readme.test.ts runs `refund.ts`.
const names = globSync('{data,tasks,operations}/*.ts', { cwd: folder }).filter((name) => !name.endsWith('refund.ts'))
const inPython = await readdir(join(folder, 'python'))
const hasPython = spawnSync('python3', ['--version']).status === 0

/** Returns the comment lines after the last `// prints:` or `# prints:`, which must end the file. */
function expectedOutput(source: string): string {
  const [, , block = ''] = /\n(\/\/|#) prints:\n((?:\1.*\n)+)$/.exec(source) ?? []
  return block.replaceAll(/^(?:\/\/|#) ?/gm, '')
}

function run(
  program: string,
  file: string,
  more: Readonly<Record<string, string>>,
): Promise<{ code: number | null; output: string; stderrText: string }> {
  return new Promise((resolve, reject) => {
    const env = { ...process.env, NO_COLOR: '1', NODE_OPTIONS: '', ...more }
    const child = spawn(program, [file], { env, stdio: ['ignore', 'pipe', 'pipe'] })
    let output = ''
    let stderrText = ''
    child.stdout.setEncoding('utf8').on('data', (text: string) => (output += text))
    child.stderr.setEncoding('utf8').on('data', (text: string) => (stderrText += text))
    child.on('error', reject)
    child.on('close', (code) => resolve({ code, output, stderrText }))
  })
}

test('there are examples', () => {
  expect(names.length).toBeGreaterThan(10)
})

test.concurrent.each(names)('%s prints the output in its last comment, and leaves nothing behind', async (name) => {
  const file = join(folder, name)
  const expected = expectedOutput(await readFile(file, 'utf8'))
  expect(expected, `${name} ends with a comment block "// prints:"`).not.toBe('')
  const temporary = await mkdtemp(join(tmpdir(), 'skein-example-'))
  try {
    const { code, output, stderrText } = await run(process.execPath, file, { TMPDIR: temporary, TEMP: temporary })
    expect(stderrText).toBe('')
    expect(output).toBe(expected)
    expect(code).toBe(0)
    // Node keeps its shared compile cache there.
    expect((await readdir(temporary)).filter((item) => item !== 'node-compile-cache')).toEqual([])
  } finally {
    // A node that the example started may still be writing there.
    await rm(temporary, { recursive: true, force: true, maxRetries: 10, retryDelay: 200 })
  }
})

test('testing/partition.test.ts passes, and the guide shows it', async () => {
  const file = join(folder, 'testing', 'partition.test.ts')
  expect(await run(process.execPath, file, {})).toMatchObject({ code: 0, stderrText: '' })
  expect(await readFile(join(folder, '../docs/guide/cluster-tests.md'), 'utf8')).toContain(await readFile(file, 'utf8'))
})

test('multi-framework/start.ts: three agents share their work, one is killed, and nothing is lost or done twice', async ({
  skip,
}) => {
  skip(!hasPython, 'there is no python3 here')
  const temporary = await mkdtemp(join(tmpdir(), 'skein-example-'))
  const start = (more: Readonly<Record<string, string>>) =>
    run(process.execPath, join(folder, 'multi-framework', 'start.ts'), { TMPDIR: temporary, CHAT_URL: '', ...more })
  try {
    const { code, output, stderrText } = await start({})
    // On a busy machine, two workers may start the same task, and one of them is then told to stop.
    expect(stderrText.replaceAll(/^.* no longer holds .*\n?/gm, '')).toBe('')
    const notes = [...output.matchAll(/^ {3}\| (.*)$/gm)].map(([, line]) => line)
    expect(new Set(notes)).toEqual(
      new Set([
        '# Orders Made Easier',
        '- You can now export orders as CSV.',
        '- You can now print several labels at once.',
        '- You can now search for orders by phone number.',
        '- You can now sign in with a passkey.',
        '- You can now undo a refund.',
      ]),
    )
    expect(notes).toHaveLength(6)
    expect(output).toContain('6 of 6 tasks were done once')
    expect(output).toContain('6 of 8 lines were spent')
    // The second reviewer continued the work of the first one.
    expect(output.match(/kill -9|has read the notes|continues the graph at "name"|is rejected, and reviews/g)).toEqual([
      'has read the notes',
      'kill -9',
      'continues the graph at "name"',
      'is rejected, and reviews',
      'has read the notes',
    ])
    expect(code).toBe(0)
    expect((await readdir(temporary)).filter((name) => name.startsWith('skein'))).toEqual([])
    expect(await start({ PYTHON: 'no-python' })).toMatchObject({
      code: 1,
      stderrText: expect.stringContaining('needs Python 3.10') as string,
    })
  } finally {
    await rm(temporary, { recursive: true, force: true, maxRetries: 10, retryDelay: 200 })
  }
})

test('the agents use a real model if one is configured, and none of them gets its key', async () => {
  const requests: unknown[] = []
  await using server = createServer((request, response) => {
    request
      .setEncoding('utf8')
      .on('data', (body: string) => requests.push(request.headers.authorization, JSON.parse(body)))
    request.on('end', () => response.writeHead(429).end('too many'))
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  vi.stubEnv('CHAT_URL', `http://127.0.0.1:${(server.address() as AddressInfo).port}`)
  vi.stubEnv('CHAT_KEY', 'k1')
  vi.stubEnv('CHAT_MODEL', 'm1')
  const { openModel } = await import('../../examples/multi-framework/model.ts')
  const questions: unknown[] = []
  await using model = await openModel(async (...question) => void questions.push(question))
  const answer = await fetch(`${model.url}/agent-7`, { method: 'POST', body: JSON.stringify({ messages: [] }) })
  expect([answer.status, await answer.text()]).toEqual([429, 'too many'])
  expect(requests).toEqual(['Bearer k1', { messages: [], model: 'm1' }])
  expect(questions).toEqual([['agent-7', 1]])
})

test.for(inPython)('python/%s prints the output in its last comment', async (name, { skip }) => {
  skip(!hasPython, 'there is no python3 here')
  const file = join(folder, 'python', name)
  const temporary = await mkdtemp(join(tmpdir(), 'skein-example-'))
  try {
    await using node = await daemon(['--dir', join(temporary, 'data')])
    const { code, output, stderrText } = await run('python3', file, { SKEIN_NODE: node.ready.http, SKEIN_TOKEN: '' })
    expect(stderrText).toBe('')
    expect(output).toBe(expectedOutput(await readFile(file, 'utf8')))
    expect(code).toBe(0)
    await node.stop()
  } finally {
    await rm(temporary, { recursive: true, force: true, maxRetries: 10, retryDelay: 200 })
  }
})
