/** `skein bench` as a process, against node processes. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposable, readdir, readFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { wordsOf } from '../../../test/repo/docs-session.ts'
import { skein } from '../../../test/support/cli/cli.test-kit.ts'
import type { SkeinClient } from '../../client/index.ts'
import { cluster, type SizedCluster } from '../../testing/cluster/index.ts'
import type { Report } from './report.ts'

const root = join(import.meta.dirname, '../../..')
let fleet: SizedCluster<SkeinClient, 3>

beforeAll(async () => {
  fleet = await cluster(3, { processes: true })
  // Without this delay, a p99 could be below any limit.
  await fleet.delay(5)
})
afterAll(() => fleet.close())

function bench(...words: string[]) {
  const duration = words.includes('--duration') ? [] : ['--duration', '500ms']
  return skein(['bench', '--node', fleet.url(0), ...duration, ...words], {
    environment: { SKEIN_TOKEN: fleet.token(0) },
  })
}

async function benchSpaces(): Promise<string[]> {
  const lists = await Promise.all(fleet.nodes.map((client) => client.call('spaces', {})))
  return lists.flatMap(({ spaces }) => spaces.map(({ name }) => name)).filter((name) => name.startsWith('skein-bench'))
}

/** Starts a long run, and resolves once it is measuring. */
async function startLongRun() {
  const words = [join(root, 'bin/skein.js'), 'bench', '--node', fleet.url(0), '--duration', '10m', '--json']
  const env = { ...process.env, SKEIN_TOKEN: fleet.token(0) }
  const child = spawn(process.execPath, words, { env, stdio: ['ignore', 'pipe', 'ignore'] })
  const ended = Promise.all([text(child.stdout), once(child, 'close')])
  await expect.poll(async () => (await fleet.nodes[0].call('benchProgress', {})).progress?.converged).toBeGreaterThan(0)
  return { child, ended }
}

test('the commands in docs/guide/benchmarking.md run, and leave only their report behind', async () => {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'skein-bench-'))
  const guide = await readFile(join(root, 'docs/guide/benchmarking.md'), 'utf8')
  const commands = Array.from(guide.matchAll(/^(?:\$ )?skein (bench.*)$/gm), ([, line = '']) => {
    // Shorten the run, and raise any limit beyond what a busy machine needs.
    const adapted = line.replace(/ --duration \S+/, '').replace(/--max-p99 \S+/, '--max-p99 1m')
    return wordsOf(`${adapted} --duration 1s --timeout 1m`)
  })
  expect(commands.length).toBeGreaterThan(3)
  for (const words of commands) {
    const environment = { SKEIN_NODE: fleet.url(0), SKEIN_TOKEN: fleet.token(0), TMPDIR: dir.path }
    const { code, out, err } = await skein(words, { cwd: dir.path, environment })
    expect(code, `${words.join(' ')}: ${out}${err}`).toBe(0)
    if (words.includes('--json')) expect(JSON.parse(out)).toMatchObject({ ok: true, lag: { count: 100 } })
    else expect(out).toMatch(/^all .* ms[\s\S]*█[\s\S]*Converged: .* writes\/s/m)
    if (words.includes('--local')) expect(out).toMatch(/Converged .*s after a 2\|2 partition/)
  }
  expect((await readdir(dir.path)).filter((name) => !name.startsWith('.'))).toEqual(['lag.html'])
  await expect.poll(benchSpaces).toEqual([])
})

test('exits with 1 beyond --max-p99', async () => {
  expect(await bench('--max-p99', '1ms')).toMatchObject({
    code: 1,
    out: expect.stringContaining('FAIL: p99 is') as string,
  })
})

test.each([
  [['--max-p99', '250'], 2, 'must have a unit'],
  [['--size', '1'], 2, '--size must be from 8 to 128KiB'],
  [['--delay', '5ms'], 2, 'requires --local'],
  [['--html', '/no/such/directory/lag.html'], 1, 'file_failed'],
  [['--peer', 'nobody'], 1, 'no peer has the name or id nobody'],
  [['--rate', '100000', '--duration', '1m'], 1, 'a run must stay within'],
])('rejects %j', async (words, code, message) => {
  expect(await bench(...words)).toMatchObject({ code, err: expect.stringContaining(message) as string })
})

test('Ctrl-C prints the result so far and removes the data; a second run is rejected meanwhile', async () => {
  const { child, ended } = await startLongRun()
  expect(await bench()).toMatchObject({ code: 1, err: expect.stringContaining('already running') as string })
  child.kill('SIGINT')
  expect(JSON.parse((await ended)[0])).toMatchObject({ ok: true, interrupted: true })
  await expect.poll(benchSpaces).toEqual([])
})

test('the node removes the data if the command is killed', async () => {
  const { child, ended } = await startLongRun()
  child.kill('SIGKILL')
  await ended
  await expect.poll(benchSpaces).toEqual([])
})

test('the next run removes the data if the node is killed', async () => {
  const { ended } = await startLongRun()
  await fleet.kill(0)
  expect((await ended)[1][0]).toBe(3)
  await fleet.restart(0)
  await fleet.nodes[0].synced()
  expect(await benchSpaces()).toHaveLength(3)
  expect((await bench()).code).toBe(0)
  await expect.poll(benchSpaces).toEqual([])
})

test('a peer that is cut off during a run fails it, and the next run names the peer as unreachable', async () => {
  const running = bench('--duration', '5s', '--timeout', '3s', '--json')
  await expect.poll(async () => (await fleet.nodes[0].call('benchProgress', {})).progress?.converged).toBeGreaterThan(0)
  await fleet.partition([2])
  const { code, out } = await running
  expect([code, (JSON.parse(out) as Report).failures]).toEqual([
    1,
    [expect.stringContaining('node-2 did not acknowledge')],
  ])
  expect(await bench('--timeout', '3s')).toMatchObject({
    code: 0,
    out: expect.stringContaining('node-2 was not measured') as string,
  })
  await fleet.heal()
  await expect.poll(benchSpaces).toEqual([])
})
