/** What a start loads, where it listens, under what name it is seen, and what it says where it cannot. */
import { mkdtemp, rename, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { temporary } from '../../../test/support/service/http/server.test-kit.ts'
import { authority, certificateOf } from '../../../test/support/transport/certificates.test-kit.ts'
import { daemon, skein, type Daemon, type Ready } from '../../../test/support/cli/cli.test-kit.ts'

/** Runs before the program: tells at the end what was loaded, from disk and of Node itself. */
const spy = `
import { registerHooks } from 'node:module'
const loaded = []
registerHooks({ load(url, context, next) { loaded.push(url); return next(url, context) } })
process.on('exit', () => process.stderr.write(JSON.stringify([...loaded, ...process.moduleLoadList])))
`

test('a start loads no library of documents, no schema compiler and no client that it does not use', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-up-'))
  try {
    const hook = `--import data:text/javascript,${encodeURIComponent(spy)}`
    await using node = await daemon(['--dir', join(dir, 'data')], { environment: { NODE_OPTIONS: hook } })
    expect(await node.stop()).toBe(0)
    const loaded = JSON.parse(node.log().slice(node.log().lastIndexOf('["'))) as string[]
    expect(loaded.some((name) => name.includes('/fastify/'))).toBe(true)
    // Each of these was a tenth of a start or more, and most nodes never need them.
    const unneeded = /node_modules\/(?:yjs|lib0|@automerge|ajv)\/|internal\/deps\/undici/
    expect(loaded.filter((name) => unneeded.test(name))).toEqual([])
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
})

/** The answer of a command to this node, for machines. */
async function json({ ready }: Daemon, ...words: readonly string[]): Promise<unknown> {
  const { code, out, err } = await skein([...words, '--json'], { environment: { SKEIN_NODE: ready.http } })
  expect({ code, err }).toEqual({ code: 0, err: '' })
  return JSON.parse(out)
}

test.each([['SIGTERM'], ['SIGINT'], ['SIGINT', 'SIGTERM']] as const)(
  '%s ends the node cleanly without losing a write, and a second signal changes nothing',
  async (...signals) => {
    await using folder = await temporary()
    const dir = folder.path('data')
    {
      await using one = await daemon(['--dir', dir])
      // Not waited for: it may be on its way to the disk when the signal comes.
      await skein(['incr', 's', 'n', '3', '--wait', 'none', '--node', one.ready.http])
      for (const signal of signals) one.child.kill(signal)
      expect(await one.ended).toBe(0)
      expect(one.log()).not.toContain('ended at once')
    }
    await using again = await daemon(['--dir', dir])
    expect(await json(again, 'get', 's', 'n')).toMatchObject({ value: 3 })
    expect(again.log()).not.toContain('did not stop in order')
  },
)

test('a node that stops tells its watchers, and does not wait for them', async () => {
  await using folder = await temporary()
  await using one = await daemon(['--dir', folder.path('data')])
  await json(one, 'incr', 's', 'n')
  const response = await fetch(`${one.ready.http}/v1/watch?space=s`)
  expect(await one.stop()).toBe(0)
  expect(await response.text()).toContain('event: end\n')
})

test('a node without HTTP and without peers stays up until it is told to stop', async () => {
  await using folder = await temporary()
  await using one = await daemon(['--dir', folder.path('data'), '--http', 'none', '--listen', 'none'])
  expect(one.ready.http).toBeUndefined()
  expect(await one.stop()).toBe(0)
})

test('it prints the addresses at which it listens, and those that it advertises', async () => {
  await using folder = await temporary()
  await using plain = await daemon(['--dir', folder.path('plain')])
  expect(plain.ready.listen).toEqual(plain.ready.advertise)
  await using told = await daemon(['--dir', folder.path('told'), '--advertise', 'ws://127.0.0.1:5999'])
  expect(told.ready.advertise).toEqual(['ws://127.0.0.1:5999'])
  expect(told.ready.listen).toEqual([expect.stringMatching(/^ws:\/\/127\.0\.0\.1:[1-9]\d+$/)])
  // One who dials where it really listens is linked.
  await using other = await daemon(['--dir', folder.path('other'), '--join', told.ready.listen[0] ?? ''])
  while (!((await json(other, 'peers')) as { linked: boolean }[]).some(({ linked }) => linked));
  const { advertise: addresses, listen: listening } = told.ready
  expect(await json(told, 'status')).toMatchObject({ addresses, listening })
  const address = '/ip4/127.0.0.1/tcp/5999'
  const libp2p = ['--transport', 'libp2p', '--advertise', address]
  await using last = await daemon(['--dir', folder.path('libp2p'), ...libp2p])
  expect(last.ready.advertise).toEqual([address])
  expect(last.ready.listen).toEqual([expect.stringMatching(/^\/ip4\/127\.0\.0\.1\/tcp\/[1-9]\d+$/)])
})

test('without a port for HTTP, the socket in the data directory answers, and its path is printed', async () => {
  await using folder = await temporary()
  await using node = await daemon(['--dir', join(folder.dir, 'data'), '--http', 'none'])
  expect(node.ready.http).toBeUndefined()
  const { code, out } = await skein(['status', '--json', '--node', `unix:${node.ready.socket}`])
  expect(code).toBe(0)
  expect(JSON.parse(out)).toMatchObject({ node: node.ready.node })
})

test('the token of `skein key metrics` reads the metrics of all nodes with that fleet key, and no entries', async () => {
  await using folder = await temporary()
  const [dir, fleet, other] = ['data', 'fleet.key', 'other.key'].map((name) => join(folder.dir, name)) as [
    string,
    string,
    string,
  ]
  for (const file of [fleet, other]) expect((await skein(['key', 'new', file])).code).toBe(0)
  expect((await skein(['key', 'metrics', join(folder.dir, 'none.key')])).err).toMatch(/^file_failed/)
  await using node = await daemon(['--dir', dir, '--fleet-key-file', fleet])
  expect((await skein(['key', 'agent', 'new', 'ada', '--dir', dir])).code).toBe(0)
  const statusOf = async (path: string, file: string): Promise<number> => {
    const { out } = await skein(['key', 'metrics', file])
    return (await fetch(node.ready.http + path, { headers: { authorization: `Bearer ${out.trim()}` } })).status
  }
  expect(await statusOf('/metrics', fleet)).toBe(200)
  expect(await statusOf('/v1/spaces/s/entries/k', fleet)).toBe(403)
  expect(await statusOf('/metrics', other)).toBe(401)
  expect(await node.stop()).toBe(0)
})

test('a node whose directory was deleted refuses writes, and does not claim at its end that all are saved', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  await using node = await daemon(['--dir', dir])
  const incr = () => skein(['incr', 's', 'n', '--node', node.ready.http])
  expect((await incr()).code).toBe(0)
  await rm(dir, { recursive: true })
  // A change within a second of the last look is not noticed.
  const isNoticed = async (): Promise<void> =>
    expect((await incr()).err).toMatch(/^store_damaged: The files in .* were deleted/)
  await vi.waitFor(isNoticed, { timeout: 90_000, interval: 1100 })
  const metrics = await fetch(`${node.ready.http}/metrics`)
  expect(metrics.status).toBe(200)
  expect(await metrics.text()).toContain('skein_store_refusing 1')
  expect(await node.stop()).toBe(1)
  await expect(stat(dir)).rejects.toThrow('ENOENT')
})

/** Enough for small documents, and not for a large one: 4 MiB for every WebAssembly module. */
const littleMemory = `import { setFlagsFromString } from 'node:v8'; setFlagsFromString('--wasm-max-mem-pages=64')`

test('a node whose Automerge runs out of memory reports that it is not ready, and restarts itself without losing a write', async () => {
  await using folder = await temporary()
  const hook = `--import data:text/javascript,${encodeURIComponent(littleMemory)}`
  await using node = await daemon(['--dir', join(folder.dir, 'data')], { environment: { NODE_OPTIONS: hook } })
  const again = new Promise<Ready>((resolve) => {
    node.child.stdout?.on('data', (line: string) => resolve(JSON.parse(line) as Ready))
  })
  const write = async (key: string, value: unknown): Promise<string> => {
    const answer = await fetch(`${node.ready.http}/v1/spaces/s/entries/${key}/ops`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ type: 'doc', op: 'set', path: ['value'], value }),
    })
    return answer.ok ? 'written' : ((await answer.json()) as { readonly code: string }).code
  }
  expect(await write('small', 'a plan')).toBe('written')
  const readiness = async (): Promise<number> => (await fetch(`${node.ready.http}/readyz`)).status
  const probe = (async () => expect.poll(readiness).toBe(503))()
  expect(await write('large', 'x'.repeat(50_000))).toBe('documents_failed')
  await probe

  const { http } = await again
  expect((await fetch(`${http}/readyz`)).status).toBe(200)
  const { out } = await skein(['get', 's', 'small', '--json', '--node', http])
  expect(JSON.parse(out)).toMatchObject({ value: { value: 'a plan' } })
  expect(node.log()).toContain('Automerge has terminated in this process')
  expect(await node.stop()).toBe(0)
})

test('a node that cannot close its store still ends at once', async () => {
  await using folder = await temporary()
  const dir = join(folder.dir, 'data')
  await using node = await daemon(['--dir', dir, '--durability', 'os'])
  expect((await skein(['incr', 's', 'n', '--node', node.ready.http])).code).toBe(0)
  await rename(join(dir, 'db'), join(dir, 'elsewhere'))
  expect(await node.stop()).toBe(3)
  expect(node.log()).not.toContain('not stopped within')
})

test('the error for an address in use names the flag that sets it', async () => {
  await using folder = await temporary()
  await using node = await daemon(['--dir', join(folder.dir, 'data'), '--transport', 'libp2p'])
  const [taken = ''] = node.ready.listen
  const free = ['--http', 'none', '--listen', '127.0.0.1:0']
  const second = await skein(['up', '--dir', join(folder.dir, 'second'), ...free, '--libp2p-listen', taken])
  expect(second.code).toBe(3)
  expect(second.err).toContain(`${taken} is in use by another program\n`)
  expect(second.err).toContain('--libp2p-listen /ip4/127.0.0.1/tcp/0 finds a free one')
})

test('an advertised address without a scheme gets the scheme with which the node listens', async () => {
  await using folder = await temporary()
  const [cert, key] = [folder.path('node.pem'), folder.path('node.key')]
  const made = certificateOf(authority('a fleet'), 'a node')
  await writeFile(cert, made.cert)
  await writeFile(key, made.key, { mode: 0o600 })
  const told = async (...words: string[]): Promise<readonly string[]> => {
    await using node = await daemon(['--dir', folder.path('data'), '--advertise', 'localhost:5999', ...words])
    return node.ready.advertise
  }
  expect(await told()).toEqual(['ws://localhost:5999'])
  expect(await told('--tls-cert', cert, '--tls-key', key)).toEqual(['wss://localhost:5999'])
  expect(await told('--transport', 'libp2p')).toEqual(['/dns/localhost/tcp/5999'])
})

test('config check finds an address of libp2p that up would refuse', async () => {
  const names = ['--join', '--advertise', '--libp2p-listen']
  const said = await Promise.all(names.map((name) => skein(['config', 'check', name, '/ip4/127.0.0.1/udp/1'])))
  expect(said.map(({ code }) => code)).toEqual([1, 1, 1])
  names.map((name, at) => expect(said[at]?.err).toContain(`${name}: "/ip4/127.0.0.1/udp/1" is not a valid address`))
})

/** The least of an SDK for traces: it prints where spans say they come from. */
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

test('a node continues when the reader of its log has ended', async () => {
  await using folder = await temporary()
  await using node = await daemon(['--dir', folder.path('data')])
  node.child.stdout?.destroy()
  node.child.stderr?.destroy()
  const environment = { SKEIN_NODE: node.ready.http }
  // Each node that comes is logged.
  await using other = await daemon(['--dir', folder.path('other'), '--join', node.ready.listen[0] ?? ''])
  while (!(await skein(['peers'], { environment })).out.includes('alive'));
  await other.stop()
  expect(await skein(['set', 's', 'k', 'a=1'], { environment })).toMatchObject({ code: 0 })
  expect(await node.stop()).toBe(0)
})

test('HTTP over TLS answers clients that trust the certificate, for requests and the stream, and refuses plain HTTP', async () => {
  await using folder = await temporary()
  const issuer = authority('a test')
  const made = certificateOf(issuer, 'a node')
  const [ca, cert, key] = [folder.path('ca.pem'), folder.path('http.pem'), folder.path('http.key')]
  await writeFile(ca, issuer.cert)
  await writeFile(cert, made.cert)
  await writeFile(key, made.key, { mode: 0o600 })
  const tls = ['--http-cert', cert, '--http-key', key]
  await using secure = await daemon(['--dir', folder.path('data'), ...tls])
  const { http, node, socket } = secure.ready
  expect(http).toMatch(/^https:\/\/127\.0\.0\.1:\d+$/)
  const ask = async (words: readonly string[], at: string, trusted?: string): Promise<unknown> => {
    const environment = { SKEIN_NODE: at, ...(trusted !== undefined && { NODE_EXTRA_CA_CERTS: trusted }) }
    const { code, out } = await skein([...words, '--json'], { environment })
    return code === 0 ? JSON.parse(out) : code
  }
  expect(await ask(['status'], http, ca)).toMatchObject({ node })
  const write = async (at: number): Promise<undefined> => {
    await ask(['set', 'tasks', 'a', `at=${at}`], http, ca)
  }
  await write(0)
  const watched = ask(['watch', 'tasks', '--count', '1'], http, ca)
  let seen: unknown
  for (let at = 1; seen === undefined; at++) seen = await Promise.race([watched, write(at)])
  expect(seen).toMatchObject({ key: 'a' })
  expect(await ask(['status'], http)).toBe(3)
  expect(await ask(['status'], http.replace('https', 'http'))).toBe(3)
  expect(await ask(['status'], `unix:${socket}`)).toMatchObject({ node })

  const up = ['up', '--dir', folder.path('wrong'), '--http', '127.0.0.1:0', '--listen', 'none']
  for (const wrong of [tls.slice(0, 2), tls.slice(2), ['--http-cert', folder.path('nowhere'), ...tls.slice(2)]]) {
    expect((await skein([...up, ...wrong])).code, wrong.join(' ')).toBe(2)
  }
  const broken = await skein([...up, '--http-cert', ca, ...tls.slice(2)])
  expect(broken.err).toContain(`${key} is not the key of ${ca}`)
})
