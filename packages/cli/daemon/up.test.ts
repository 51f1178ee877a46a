// @module-tag nightly
/** `skein up`: what it loads, where it listens, what it advertises, and how it reports failures. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { expect, test, vi } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { Terminals } from '../../../test/support/terminals.test-kit.ts'
import { authority, certificateOf } from '../../../test/support/transport/certificates.test-kit.ts'
import { binPath, daemon, skein, type Daemon, type Ready } from '../../../test/support/cli/cli.test-kit.ts'

/** A preload script that prints, on exit, every module that was loaded, including Node.js internals. */
const spy = `
import { registerHooks } from 'node:module'
const loaded = []
registerHooks({ load(url, context, next) { loaded.push(url); return next(url, context) } })
process.on('exit', () => process.stderr.write(JSON.stringify([...loaded, ...process.moduleLoadList])))
`

test('startup loads no document library, schema compiler or unused client', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-up-'))
  try {
    const hook = `--import data:text/javascript,${encodeURIComponent(spy)}`
    await using node = await daemon(['--dir', join(dir, 'data')], { environment: { NODE_OPTIONS: hook } })
    expect(await node.stop()).toBe(0)
    const loaded = JSON.parse(node.log().slice(node.log().lastIndexOf('["'))) as string[]
    expect(loaded.some((name) => name.includes('/level/'))).toBe(true)
    // Each of these took a tenth of the startup time or more, and most nodes never need them.
    const unneeded = /node_modules\/(?:yjs|lib0|@automerge|ajv)\/|internal\/deps\/undici/
    expect(loaded.filter((name) => unneeded.test(name))).toEqual([])
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
})

test('piped output is all text, or with --json all JSON', async () => {
  await using folder = await temporaryDir()
  const words = ['--dir', folder.path('data'), '--listen', 'none', '--http', 'none']
  const child = spawn(process.execPath, [binPath, 'up', ...words], { env: { HOME: folder.path('home') } })
  let log = ''
  child.stderr.on('data', (part) => (log += String(part)))
  child.stdout.once('data', () => child.kill())
  await once(child, 'close')
  expect(log).toMatch(/^\S+ INFO +node: ready/m)
  expect(log).not.toMatch(/^\{/m)

  await using node = await daemon(words)
  await node.stop()
  const lines = node.log().trimEnd().split('\n')
  expect(lines.map((line): unknown => JSON.parse(line))).toContainEqual(expect.objectContaining({ msg: 'ready' }))
  expect(lines.at(-1)).toContain('stopped: all writes are on disk')
})

/** Runs a command against this node, and returns its JSON output. */
async function json({ ready }: Daemon, ...words: readonly string[]): Promise<unknown> {
  const { code, out, err } = await skein([...words, '--json'], { environment: { SKEIN_NODE: ready.http } })
  expect({ code, err }).toEqual({ code: 0, err: '' })
  return JSON.parse(out)
}

test.each([['SIGTERM'], ['SIGINT'], ['SIGINT', 'SIGTERM']] as const)(
  '%s stops the node cleanly without losing a write, and a second signal changes nothing',
  async (...signals) => {
    await using folder = await temporaryDir()
    const dir = folder.path('data')
    {
      await using node = await daemon(['--dir', dir])
      // The write is not awaited, so it may still be in flight to the disk when the signal arrives.
      await skein(['incr', 's', 'n', '3', '--wait', 'none', '--node', node.ready.http])
      for (const signal of signals) node.child.kill(signal)
      expect(await node.ended).toBe(0)
      expect(node.log()).not.toContain('exiting immediately')
    }
    await using again = await daemon(['--dir', dir])
    expect(await json(again, 'get', 's', 'n')).toMatchObject({ value: 3 })
    expect(again.log()).not.toContain('shutdown was unclean')
  },
)

test('a stopping node notifies its watchers, and does not wait for them', async () => {
  await using folder = await temporaryDir()
  await using node = await daemon(['--dir', folder.path('data')])
  await json(node, 'incr', 's', 'n')
  const response = await fetch(`${node.ready.http}/v1/watch?space=s`)
  expect(await node.stop()).toBe(0)
  expect(await response.text()).toContain('event: end\n')
})

test('a node without HTTP and without peers keeps running until it is stopped', async () => {
  await using folder = await temporaryDir()
  await using node = await daemon(['--dir', folder.path('data'), '--http', 'none', '--listen', 'none'])
  expect(node.ready.http).toBeUndefined()
  expect(await node.stop()).toBe(0)
})

test('up prints its listen addresses and its advertised addresses', async () => {
  await using folder = await temporaryDir()
  await using plain = await daemon(['--dir', folder.path('plain')])
  expect(plain.ready.listen).toEqual(plain.ready.advertise)
  await using advertising = await daemon(['--dir', folder.path('told'), '--advertise', 'ws://127.0.0.1:5999'])
  expect(advertising.ready.advertise).toEqual(['ws://127.0.0.1:5999'])
  expect(advertising.ready.listen).toEqual([expect.stringMatching(/^ws:\/\/127\.0\.0\.1:[1-9]\d+$/)])
  // A peer that dials the actual listen address still connects.
  await using other = await daemon(['--dir', folder.path('other'), '--join', advertising.ready.listen[0] ?? ''])
  while (!((await json(other, 'peers')) as { linked: boolean }[]).some(({ linked }) => linked));
  const { advertise: addresses, listen: listening } = advertising.ready
  expect(await json(advertising, 'status')).toMatchObject({ addresses, listening })
  const address = '/ip4/127.0.0.1/tcp/5999'
  const libp2p = ['--transport', 'libp2p', '--advertise', address]
  await using last = await daemon(['--dir', folder.path('libp2p'), ...libp2p])
  expect(last.ready.advertise).toEqual([address])
  expect(last.ready.listen).toEqual([expect.stringMatching(/^\/ip4\/127\.0\.0\.1\/tcp\/[1-9]\d+$/)])
})

test('without an HTTP port, the socket in the data directory serves requests, and its path is printed', async () => {
  await using folder = await temporaryDir()
  await using node = await daemon(['--dir', join(folder.dir, 'data'), '--http', 'none'])
  expect(node.ready.http).toBeUndefined()
  const { code, out } = await skein(['status', '--json', '--node', `unix:${node.ready.socket}`])
  expect(code).toBe(0)
  expect(JSON.parse(out)).toMatchObject({ node: node.ready.node })
})

test('in a directory that is too deep for a socket, the first write works as up describes it', async ({ skip }) => {
  skip(process.platform === 'win32', 'a named pipe serves every directory')
  await using folder = await temporaryDir()
  await using terminals = new Terminals(folder.dir, { PATH: process.env['PATH'], HOME: folder.dir })
  const ports = '--listen none --http 127.0.0.1:0'
  const banner = await terminals.up(`'${process.execPath}' '${binPath}' up ${ports} --dir ${'d'.repeat(100)}`)
  const [, tokenFile = ''] = /token +(\S+) \(.*SKEIN_TOKEN/.exec(banner) ?? expect.unreachable(banner)
  const [write = ''] = /set tasks .*/.exec(banner) ?? []
  const environment = { SKEIN_TOKEN: await readFile(resolve(folder.dir, tokenFile), 'utf8') }
  expect(await skein(write.replace(/ +#.*/, '').split(' '), { environment })).toMatchObject({ out: 'written\n' })
})

test('the token of `skein join-token metrics` reads the metrics of all nodes with that join token, and no entries', async () => {
  await using folder = await temporaryDir()
  const [dir, fleet, other] = ['data', 'join.token', 'other.key'].map((name) => join(folder.dir, name)) as [
    string,
    string,
    string,
  ]
  for (const file of [fleet, other]) expect((await skein(['join-token', 'new', file])).code).toBe(0)
  expect((await skein(['join-token', 'metrics', join(folder.dir, 'none.key')])).err).toMatch(/^file_failed/)
  await using node = await daemon(['--dir', dir, '--join-token-file', fleet])
  expect((await skein(['key', 'agent', 'new', 'ada', '--dir', dir])).code).toBe(0)
  const statusOf = async (path: string, file: string): Promise<number> => {
    const { out } = await skein(['join-token', 'metrics', file])
    return (await fetch(node.ready.http + path, { headers: { authorization: `Bearer ${out.trim()}` } })).status
  }
  expect(await statusOf('/metrics', fleet)).toBe(200)
  expect(await statusOf('/v1/spaces/s/entries/k', fleet)).toBe(403)
  expect(await statusOf('/metrics', other)).toBe(401)
  expect(await node.stop()).toBe(0)
})

test('a refused node joins once its file has the current join token, but an evicted one stays out', async () => {
  await using folder = await temporaryDir()
  const file = folder.path('join.token')
  const on = (name: string, ...words: string[]) =>
    skein([...words, '--node', `unix:${join(folder.path(name), 'node.sock')}`])
  const start = (name: string, ...words: string[]): Promise<Daemon> =>
    daemon(['--dir', folder.path(name), '--name', name, '--join-token-file', file, ...words])
  const expectState = (name: string, state: string): Promise<void> =>
    vi.waitFor(
      async () => expect(JSON.parse((await on(name, 'status', '--json')).out)).toMatchObject({ membership: { state } }),
      { timeout: 90_000, interval: 500 },
    )
  await skein(['join-token', 'new', file])
  await using seed = await start('seed')
  const toSeed = ['--join', seed.ready.listen[0] ?? '']
  await using evicted = await start('evicted', ...toSeed)
  await expectState('evicted', 'member')
  expect((await on('seed', 'peers', 'evict', 'evicted')).code).toBe(0)
  await expectState('evicted', 'evicted')
  await using late = await start('late', ...toSeed)
  await expectState('late', 'refused')

  await writeFile(file, (await on('seed', 'join-token', 'export', '-')).out)
  await expectState('late', 'member')
  await expectState('evicted', 'evicted')
  expect([seed, evicted, late].map((node) => node.log().includes('has a new join token'))).toEqual([false, false, true])
})

test('a node whose directory was deleted rejects writes, and does not claim on exit that all were saved', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  await using node = await daemon(['--dir', dir])
  const incr = () => skein(['incr', 's', 'n', '--node', node.ready.http])
  expect((await incr()).code).toBe(0)
  await rm(dir, { recursive: true })
  // The node checks its files at most once a second.
  const isNoticed = async (): Promise<void> =>
    expect((await incr()).err).toMatch(/^store_corrupt: The files in .* were deleted/)
  await vi.waitFor(isNoticed, { timeout: 90_000, interval: 1100 })
  const metrics = await fetch(`${node.ready.http}/metrics`)
  expect(metrics.status).toBe(200)
  expect(await metrics.text()).toContain('skein_store_rejecting_writes 1')
  expect(await node.stop()).toBe(1)
  await expect(stat(dir)).rejects.toThrow('ENOENT')
})

/** Enough for small documents, and not for a large one: 4 MiB for every WebAssembly module. */
const littleMemory = `import { setFlagsFromString } from 'node:v8'; setFlagsFromString('--wasm-max-mem-pages=64')`

test('a node whose Automerge runs out of memory reports that it is not ready, and restarts itself without losing a write', async () => {
  await using folder = await temporaryDir()
  const hook = `--import data:text/javascript,${encodeURIComponent(littleMemory)}`
  await using node = await daemon(['--dir', join(folder.dir, 'data')], { environment: { NODE_OPTIONS: hook } })
  const again = new Promise<Ready>((resolve) => {
    node.child.stdout?.on('data', (line: string) => resolve(JSON.parse(line) as Ready))
  })
  const write = async (key: string, value: unknown): Promise<string> => {
    const response = await fetch(`${node.ready.http}/v1/spaces/s/entries/${key}/ops`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ type: 'doc', op: 'set', path: ['value'], value }),
    })
    return response.ok ? 'written' : ((await response.json()) as { readonly code: string }).code
  }
  expect(await write('small', 'a plan')).toBe('written')
  const readiness = async (): Promise<number> => (await fetch(`${node.ready.http}/readyz`)).status
  const probe = (async () => expect.poll(readiness).toBe(503))()
  expect(await write('large', 'x'.repeat(50_000))).toBe('dependency_failed')
  await probe

  const { http } = await again
  expect((await fetch(`${http}/readyz`)).status).toBe(200)
  const { out } = await skein(['get', 's', 'small', '--json', '--node', http])
  expect(JSON.parse(out)).toMatchObject({ value: { value: 'a plan' } })
  expect(node.log()).toContain('Automerge has terminated in this process')
  expect(await node.stop()).toBe(0)
})

test('a node that cannot close its store still exits immediately', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  const fault = `import { LevelStore } from '${import.meta.resolve('../../../src/store/level.ts')}'
    import { SkeinError } from '${import.meta.resolve('../../../src/base/errors.ts')}'
    LevelStore.prototype.close = () => Promise.reject(new SkeinError('store_failed', 'the disk failed'))`
  const environment = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(fault)}` }
  await using node = await daemon(['--dir', dir], { environment })
  expect((await skein(['incr', 's', 'n', '--node', node.ready.http])).code).toBe(0)
  expect(await node.stop()).toBe(3)
  expect(node.log()).not.toContain('shutdown timed out')
})

test('the error for an address in use names the flag that sets it', async () => {
  await using folder = await temporaryDir()
  await using node = await daemon(['--dir', join(folder.dir, 'data'), '--transport', 'libp2p'])
  const [taken = ''] = node.ready.listen
  const free = ['--http', 'none', '--listen', '127.0.0.1:0']
  const second = await skein(['up', '--dir', join(folder.dir, 'second'), ...free, '--libp2p-listen', taken])
  expect(second.code).toBe(3)
  expect(second.err).toContain(`${taken} is in use by another process\n`)
  expect(second.err).toContain('--libp2p-listen /ip4/127.0.0.1/tcp/0 picks a free one')
})

test('an advertised address without a scheme gets the scheme with which the node listens', async () => {
  await using folder = await temporaryDir()
  const advertised = async (...words: string[]): Promise<readonly string[]> => {
    await using node = await daemon(['--dir', folder.path('data'), '--advertise', 'localhost:5999', ...words])
    return node.ready.advertise
  }
  expect(await advertised()).toEqual(['ws://localhost:5999'])
  expect(await advertised('--transport', 'libp2p')).toEqual(['/dns/localhost/tcp/5999'])
})

test('config check reports a libp2p address that up would reject', async () => {
  const names = ['--join', '--advertise', '--libp2p-listen']
  const results = await Promise.all(names.map((name) => skein(['config', 'check', name, '/ip4/127.0.0.1/udp/1'])))
  expect(results.map(({ code }) => code)).toEqual([1, 1, 1])
  names.map((name, at) => expect(results[at]?.err).toContain(`${name}: "/ip4/127.0.0.1/udp/1" is not a valid address`))
})

/** A minimal tracing SDK that prints the node attribute of each span. */
const tracer = `
import { trace } from '${import.meta.resolve('@opentelemetry/api')}'
const startSpan = (name, { attributes }) => {
  process.stderr.write(name + ' of ' + attributes['skein.node'] + '\\n')
  return trace.wrapSpanContext({ traceId: '1'.repeat(32), spanId: '1'.repeat(16), traceFlags: 1 })
}
trace.setGlobalTracerProvider({ getTracer: () => ({ startSpan }) })
`

test('log lines and traces contain the id of the node, and no path of its files', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-up-'))
  try {
    const hook = `--import data:text/javascript,${encodeURIComponent(tracer)}`
    await using node = await daemon(['--dir', join(dir, 'data')], { environment: { NODE_OPTIONS: hook } })
    expect(await node.stop()).toBe(0)
    const lines = node.log().trim().split('\n')
    expect(lines).toContain(`skein.start of ${node.ready.node}`)
    const logged = lines.filter((line) => line.startsWith('{')).map((line) => JSON.parse(line) as { node?: string })
    expect(logged.length).toBeGreaterThan(2)
    expect(new Set(logged.map((line) => line.node))).toEqual(new Set([node.ready.node]))
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
})

test('a node keeps running after the reader of its log has exited', async () => {
  await using folder = await temporaryDir()
  await using node = await daemon(['--dir', folder.path('data')])
  node.child.stdout?.destroy()
  node.child.stderr?.destroy()
  const environment = { SKEIN_NODE: node.ready.http }
  // Each joining peer causes a log line.
  await using other = await daemon(['--dir', folder.path('other'), '--join', node.ready.listen[0] ?? ''])
  while (!(await skein(['peers'], { environment })).out.includes('alive'));
  await other.stop()
  expect(await skein(['set', 's', 'k', 'a=1'], { environment })).toMatchObject({ code: 0 })
  expect(await node.stop()).toBe(0)
})

test('HTTPS serves requests and the stream to clients that trust the certificate, and rejects plain HTTP', async () => {
  await using folder = await temporaryDir()
  const issuer = authority('a test')
  const issued = certificateOf(issuer, 'a node')
  const [ca, cert, key] = [folder.path('ca.pem'), folder.path('http.pem'), folder.path('http.key')]
  await writeFile(ca, issuer.cert)
  await writeFile(cert, issued.cert)
  await writeFile(key, issued.key, { mode: 0o600 })
  const tls = ['--http-cert', cert, '--http-key', key]
  await using secure = await daemon(['--dir', folder.path('data'), ...tls])
  const { http, node, socket } = secure.ready
  expect(http).toMatch(/^https:\/\/127\.0\.0\.1:\d+$/)
  const run = async (words: readonly string[], at: string, trusted?: string): Promise<unknown> => {
    // With the node's own home directory, the command would use the socket instead of the port.
    const environment = {
      HOME: folder.path('elsewhere'),
      SKEIN_NODE: at,
      ...(trusted !== undefined && { NODE_EXTRA_CA_CERTS: trusted }),
    }
    const { code, out } = await skein([...words, '--json'], { environment })
    return code === 0 ? JSON.parse(out) : code
  }
  expect(await run(['status'], http, ca)).toMatchObject({ node })
  const write = async (at: number): Promise<undefined> => {
    await run(['set', 'tasks', 'a', `at=${at}`], http, ca)
  }
  await write(0)
  const watched = run(['watch', 'tasks', '--count', '1'], http, ca)
  let seen: unknown
  for (let at = 1; seen === undefined; at++) seen = await Promise.race([watched, write(at)])
  expect(seen).toMatchObject({ key: 'a' })
  expect(await run(['status'], http)).toBe(3)
  expect(await run(['status'], http.replace('https', 'http'))).toBe(3)
  expect(await run(['status'], `unix:${socket}`)).toMatchObject({ node })

  const up = ['up', '--dir', folder.path('wrong'), '--http', '127.0.0.1:0', '--listen', 'none']
  for (const wrong of [tls.slice(0, 2), tls.slice(2), ['--http-cert', folder.path('nowhere'), ...tls.slice(2)]]) {
    expect((await skein([...up, ...wrong])).code, wrong.join(' ')).toBe(2)
  }
  const broken = await skein([...up, '--http-cert', ca, ...tls.slice(2)])
  expect(broken.err).toContain(`${key} is not the private key of ${ca}`)
})
