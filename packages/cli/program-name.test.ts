// @module-tag nightly
/** The commands that `skein up` prints must work verbatim in a shell, from the user's working directory. */
import { execFile, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdtemp, mkdtempDisposable, open, readFile, rm, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { skein } from '../../test/support/cli/cli.test-kit.ts'
import { programOf, type Invocation } from './program-name.ts'

const checkout = join(import.meta.dirname, '../..')
const older = 'data:text/javascript,Object.defineProperty(process,"versions",{value:{node:"20.0.0"}})'

describe('the program name in hints works from the working directory of the user', () => {
  const started: Invocation = {
    name: 'skein',
    script: '/home/me/skein/bin/skein.js',
    checkout: '/home/me/skein',
    cwd: '/home/me/skein',
    environment: {},
    platform: 'linux',
  }
  const cases: readonly [where: string, called: Partial<Invocation>, program: string][] = [
    ['in the checkout', {}, 'bin/skein.js'],
    ['by npm, from a subfolder', { environment: { INIT_CWD: '/home/me/skein/docs' } }, '../bin/skein.js'],
    ['by npm, from the folder of the script', { environment: { INIT_CWD: '/home/me/skein/bin' } }, './skein.js'],
    [
      'by npm, from an unrelated folder',
      { environment: { INIT_CWD: '/var/lib/x/y/z' } },
      '/home/me/skein/bin/skein.js',
    ],
    [
      'from the working directory, ignoring an inherited INIT_CWD',
      { cwd: '/home/me', environment: { INIT_CWD: '/tmp' } },
      'skein/bin/skein.js',
    ],
    ['under a name with a space', { cwd: '/home', checkout: '/home/a b' }, "'a b/bin/skein.js'"],
    ['by a link in the PATH', { script: '/usr/local/bin/skein' }, 'skein'],
    ['another executable, beside a link', { script: '/usr/local/bin/skein-agents' }, 'skein'],
    ['another executable, in the checkout', { name: 'skein-agents' }, 'bin/skein-agents.js'],
    ['installed', { checkout: undefined }, 'skein'],
    [
      'installed in a project',
      { checkout: undefined, cwd: '/app', script: '/app/node_modules/.bin/skein' },
      'node_modules/.bin/skein',
    ],
  ]
  test.each(cases)('%s', (_, invocation, program) => {
    expect(programOf({ ...started, ...invocation })).toBe(program)
  })
})

test('hints use the symlink in the PATH', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'skein-link-'))
  const link = join(folder.path, 'skein')
  await symlink(join(checkout, 'bin', 'skein.js'), link)
  // Under `npx vitest`, the command would take itself for one that npx has started.
  const env = { ...process.env, npm_command: undefined }
  const { stdout } = await promisify(execFile)(process.execPath, [link, 'help'], { env })
  expect(stdout).toContain('`skein help all`')
})

test('an older Node.js is rejected with one sentence', async () => {
  const started = promisify(execFile)(process.execPath, ['--import', older, join(checkout, 'bin', 'skein.js')])
  await expect(started).rejects.toMatchObject({
    code: 2,
    stderr: expect.stringMatching(/^Skein requires Node \d+ or newer; this is Node \S+\n$/) as unknown,
  })
})

test('--version prints the versions of the package and of Node', async () => {
  const { version } = JSON.parse(await readFile(join(checkout, 'package.json'), 'utf8')) as { version: string }
  expect((await skein(['--version'])).out).toBe(`skein ${version} on Node ${process.versions.node}\n`)
})

test('a short command loads few modules, since each of them delays it', async () => {
  const count = `
    import { registerHooks } from 'node:module'
    let modules = 0
    registerHooks({ load: (url, context, next) => ((modules += url.startsWith('file:')), next(url, context)) })
    process.on('exit', () => console.error(modules))
  `
  const NODE_OPTIONS = `--import=data:text/javascript,${encodeURIComponent(count)}`
  const { err } = await skein(['get', 'space', 'key', '--node', 'http://127.0.0.1:1'], {
    environment: { NODE_OPTIONS },
  })
  expect(err).toContain('connection refused')
  expect(Number(err.trim().split('\n').at(-1))).toBeLessThanOrEqual(25)
})

test.runIf(existsSync('/dev/full'))(
  'if the output cannot be written because the disk is full, a one-line error is printed',
  async () => {
    const full = await open('/dev/full', 'w')
    try {
      const child = spawn(process.execPath, [join(checkout, 'bin', 'skein.js'), '--version'], {
        stdio: ['ignore', full.fd, 'pipe'],
      })
      let stderr = ''
      child.stderr?.setEncoding('utf8').on('data', (text: string) => (stderr += text))
      const code = await new Promise((resolve) => child.on('close', resolve))
      expect([code, stderr]).toEqual([1, 'cannot write the output: ENOSPC: no space left on device, write\n'])
    } finally {
      await full.close()
    }
  },
)

describe('npm start', () => {
  let dir: string
  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'skein-start-'))
  })
  afterAll(() => rm(dir, { recursive: true, force: true }))

  /** The environment of a new user: no Skein variables, and no `skein` in the PATH. */
  function plain(more: Readonly<Record<string, string>> = {}): Record<string, string | undefined> {
    const own = Object.entries(process.env).filter(([name]) => !/^(?:SKEIN_|npm_|INIT_CWD)/.test(name))
    return { ...Object.fromEntries(own), NODE_OPTIONS: '', NO_COLOR: '1', ...more }
  }

  function typed(line: string, cwd: string): Promise<{ code: number | null; said: string }> {
    return new Promise((resolve, reject) => {
      const child = spawn(line, { cwd, shell: true, env: plain(), stdio: ['ignore', 'pipe', 'pipe'] })
      let output = ''
      for (const stream of [child.stdout, child.stderr]) {
        stream.setEncoding('utf8').on('data', (text: string) => (output += text))
      }
      child.on('error', reject)
      child.on('close', (code) => resolve({ code, said: output }))
    })
  }

  test.each([
    ['the checkout', checkout],
    ['a subfolder', join(checkout, 'docs')],
  ])('from %s, the commands that it prints work verbatim', async (_, userDir) => {
    // Mimic npm, which runs the script in the checkout and passes the user's directory in INIT_CWD.
    const words = ['up', '--dir', join(dir, 'data'), '--listen', '127.0.0.1:0', '--http', '127.0.0.1:0']
    const node = spawn(process.execPath, [join('bin', 'skein.js'), ...words], {
      cwd: checkout,
      env: plain({ INIT_CWD: userDir }),
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    const ended = new Promise((resolve) => node.on('close', resolve))
    let output = ''
    node.stderr.setEncoding('utf8').on('data', (text: string) => (output += text))
    try {
      await new Promise<void>((resolve, reject) => {
        node.stdout.setEncoding('utf8').on('data', (text: string) => {
          output += text
          if (output.includes('Ctrl-C stops it.')) resolve()
        })
        void ended.then(() => reject(new Error(output)))
      })
      const [, block = ''] = /in another terminal:\n([\s\S]*?)\n\n/.exec(output) ?? []
      const [write = '', ui = '', second = ''] = block.split('\n').map((line) => line.trim())
      expect((await typed(write, userDir)).said).toMatch(/written|nothing to change/)
      expect((await typed(ui, userDir)).said).toMatch(/^http:/m)
      expect(second).toContain(' up --dir second ') // test/repo/readme.test.ts runs it
    } finally {
      node.kill('SIGTERM')
      await ended
    }
  })
})
