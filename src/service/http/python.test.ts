/** The Python client in `clients/python`, installed from its wheel, against a real node. */
import { execFileSync, spawn } from 'node:child_process'
import { readFile, writeFile } from 'node:fs/promises'
import { connect, createServer, type AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { beforeAll, describe, expect, test } from 'vitest'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { racedPoints } from '../../../test/support/node/conflicts/raced-points.ts'
import { hasPython, pythonClientDir, pythonCommand, pythonEnvironment } from '../../../test/support/python.test-kit.ts'
import { authority, certificateOf } from '../../../test/support/transport/certificates.test-kit.ts'

const root = join(import.meta.dirname, '..', '..', '..')

interface Outcome {
  readonly code: unknown
  readonly out: string
  readonly err: string
}

async function run(args: readonly string[], variables: Readonly<Record<string, string>>, cwd = root): Promise<Outcome> {
  const env = { ...pythonEnvironment, ...variables }
  const child = spawn(pythonCommand, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] })
  const closed = new Promise((resolve) => child.on('close', resolve))
  const [code, out, err] = await Promise.all([closed, text(child.stdout), text(child.stderr)])
  return { code, out, err }
}

describe.runIf(hasPython)('the Python client', () => {
  const installed = { PYTHONPATH: '', PYTHONWARNINGS: 'error' }

  beforeAll(async () => {
    const folder = await temporaryDir()
    const build = `
import sys, zipfile, flit_core.buildapi
zipfile.ZipFile(f"{sys.argv[1]}/{flit_core.buildapi.build_wheel(sys.argv[1])}").extractall(sys.argv[1])`
    execFileSync(pythonCommand, ['-c', build, folder.dir], { cwd: pythonClientDir, env: pythonEnvironment })
    installed.PYTHONPATH = folder.dir
    return () => folder[Symbol.asyncDispose]()
  })

  /** unittest also exits with 0 if it has skipped tests, so its summary must be a plain OK. */
  async function expectTestsToPass(name: string, variables: Readonly<Record<string, string>> = {}): Promise<void> {
    const file = join(pythonClientDir, 'tests', `${name}_test.py`)
    const { code, err, out } = await run([file], { ...installed, ...variables })
    expect(code, err + out).toBe(0)
    expect(err).toMatch(/^Ran [1-9].*\n\nOK$/m)
  }

  test('[M92] shows what each side did to a number, and combines it', async () => {
    await using it = await serveNode(await racedPoints(['a', 'b']))
    const program = `
from skein_client import connect
with connect() as client:
    choice = {"kind": "combine", "fields": ["points"]}
    [conflict] = client.conflicts.list(prefix="a")
    print(conflict.disputed_key, [change.by for change in conflict.numbers[0].changes])
    client.conflicts.resolve(conflict.id, revision=conflict.revision, choice=choice)
    client.conflicts.resolve_all("s", choice=choice)
    print([entry.value["points"] for entry in client.space("s").entries()])`
    const { out, err } = await run(['-c', program], { ...installed, SKEIN_NODE: it.server.url })
    expect(out, err).toBe('a [3, 2]\n[15, 15]\n')
  })

  test.each(['client', 'transactions', 'tasks', 'effects'])(
    'passes its tests, although every third response to a write is lost: %s',
    { tags: 'nightly' },
    async (name) => {
      await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
      let writes = 0
      await using proxy = createServer({ noDelay: true }, (client) => {
        const node = connect({ port: it.server.port, host: '127.0.0.1', noDelay: true })
        client.on('error', () => undefined).on('close', () => node.destroy())
        node.on('error', () => undefined).on('close', () => client.destroy())
        client.pipe(node).on('data', (data: Buffer) => {
          const isWrite = /"(?:durable|attempt|ok":\{"version|problem)"/.test(data.toString())
          if (isWrite && ++writes % 3 === 0) node.destroy()
          else client.write(data)
        })
      })
      await new Promise<void>((resolve) => proxy.listen(0, '127.0.0.1', resolve))
      const LOSSY_NODE = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`
      await expectTestsToPass(name, { SKEIN_NODE: it.server.url, LOSSY_NODE })
      expect(writes).toBeGreaterThan(5)
    },
  )

  test('stores logs, snapshots and turns, with either client', { tags: 'nightly' }, async () => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    await expectTestsToPass('conversations', { SKEIN_NODE: it.server.url })
  })

  test(
    'gives pytest a cluster, in which the test of the guide partitions two nodes',
    { tags: 'nightly', timeout: 300_000 },
    async () => {
      await using folder = await temporaryDir()
      const command = `#!/bin/sh\nexec '${process.execPath}' '${root}/bin/skein.js' "$@"`
      await writeFile(folder.path('skein'), command, { mode: 0o755 })
      const file = join(root, 'examples/testing/test_partition.py')
      const variables = { ...installed, PATH: folder.dir, HOME: folder.dir }
      const { code, err, out } = await run(['-m', 'pytest', '-p', 'no:cacheprovider', file], variables)
      expect(code, err + out).toBe(0)
      expect(await readFile(join(root, 'docs/guide/cluster-tests.md'), 'utf8')).toContain(await readFile(file, 'utf8'))
    },
  )

  test(
    'gives no wrong answer to a condition, and points from a wrong call to the right one',
    { tags: 'nightly' },
    async () => {
      await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
      await expectTestsToPass('results', { SKEIN_NODE: it.server.url })
    },
  )

  test('keeps the rules of the stream against a scripted node', async () => {
    await expectTestsToPass('protocol')
  })

  test.each([
    ['pyright', ['--pythonpath', pythonCommand]],
    ['mypy', ['--cache-dir', '/dev/null']],
  ])('and a program that uses it pass %s in strict mode', { tags: 'nightly' }, async (checker, options) => {
    const offline = { PYTHONPATH: '', PYRIGHT_PYTHON_IGNORE_WARNINGS: '1' }
    const { code, err, out } = await run(['-m', checker, ...options], offline, pythonClientDir)
    expect(code, err + out).toBe(0)
  })

  test('connects over HTTPS, if SSL_CERT_FILE has the private CA that signed the certificate', async () => {
    await using folder = await temporaryDir()
    const issuer = authority('a fleet')
    await writeFile(folder.path('ca.pem'), issuer.cert)
    const tls = certificateOf(issuer, 'a node')
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tls })
    const program = `
import os, sys
from skein_client import UnavailableError, connect
reason = ""
while "certificate verify failed" not in reason:
    try:
        connect(timeout_ms=250)
        sys.exit("the client has trusted an unknown CA")
    except UnavailableError as error:
        reason = str(error)
os.environ["SSL_CERT_FILE"] = sys.argv[1]
connect().space("fleet").counter("visits").incr()`
    const outcome = await run(['-c', program, folder.path('ca.pem')], { ...installed, SKEIN_NODE: it.server.url })
    expect(outcome).toEqual({ code: 0, out: '', err: '' })
    expect(it.node.space('fleet').counter('visits').get().value).toBe(1)
  })
})
