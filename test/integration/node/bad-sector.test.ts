/** A bad sector under real processes. The suite `crash` runs many more of the generated cases. */
import { randomBytes } from 'node:crypto'
import { existsSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { openNode } from '../../../src/index.ts'
import { overwriteBytes } from '../../fault/crash/harm.ts'
import { runSectors } from '../../fault/crash/sectors.ts'
import { daemon, skein } from '../../support/cli/cli.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'

const large = { environment: { NODE_OPTIONS: `--import ${import.meta.resolve('../../support/store/large-store.ts')}` } }

/** Returns the name of the store's only table. */
async function create(dir: string): Promise<string> {
  await using node = await openNode({ dir })
  const space = node.space('s')
  for (let at = 0; at < 3_000; at++) void space.record(`k/${at}`).set({ body: randomBytes(150).toString('base64') })
  await node.flush()
  await node.cleaner.run()
  return readdirSync(join(dir, 'db')).find((name) => name.endsWith('.ldb')) as string
}

/** The entries are in the first part of the table. */
function zeroEntries(dir: string, table: string): void {
  const path = join(dir, 'db', table)
  for (const share of [0.1, 0.15, 0.2])
    overwriteBytes(path, Math.floor(share * statSync(path).size), new Uint8Array(4096))
}

test('[N8] verify, a backup, health and the next start name a corrupt table and its remedy', async () => {
  await using folder = await temporaryDir()
  const [dir, file] = [join(folder.dir, 'data'), join(folder.dir, 'backup')]
  const table = await create(dir)
  const named = new RegExp(`${table}[^]*--quarantine`)
  await using node = await daemon(['--dir', dir], large)
  zeroEntries(dir, table)
  const run = (...words: string[]) => skein([...words, '--node', node.ready.http])
  for (const words of [['verify'], ['backup', file], ['health']]) {
    const { code, out, err } = await run(...words)
    expect(out + err).toMatch(named)
    expect(code).not.toBe(0)
  }
  expect(existsSync(file)).toBe(false)
  expect((await run('get', 's', 'k/999')).code).toBe(0)
  await node.stop()
  await using refused = await daemon(['--dir', dir], large)
  expect(JSON.stringify(refused.ready)).toMatch(named)
  expect(await refused.ended).not.toBe(0)
})

test(
  '[N8] after a crash, a large store starts without verifying its tables, and then names a corrupt one',
  { tags: 'nightly' },
  async () => {
    await using folder = await temporaryDir()
    const dir = join(folder.dir, 'data')
    const table = await create(dir)
    {
      await using _killed = await daemon(['--dir', dir], large)
      await vi.waitFor(() => expect(existsSync(join(dir, 'suspect'))).toBe(false), 40_000)
    }
    zeroEntries(dir, table)
    await using node = await daemon(['--dir', dir], large)
    // The first scrub would take a minute.
    await vi.waitFor(
      () => expect(node.log()).toMatch(new RegExp(`${table}.*--quarantine|--quarantine.*${table}`)),
      40_000,
    )
  },
)

test.each(['up', 'doctor'])(
  '[N8] %s --quarantine finds a corrupt table in a large store',
  { tags: 'nightly' },
  async (command) => {
    await using folder = await temporaryDir()
    const dir = join(folder.dir, 'data')
    zeroEntries(dir, await create(dir))
    const words = ['--dir', dir, '--quarantine']
    await (command === 'up' ? (await daemon(words, large)).stop() : skein([command, ...words], large))
    expect(readdirSync(folder.dir).filter((name) => name.startsWith('data.damaged-'))).toHaveLength(1)
  },
)

test('[N8] generated bad sectors end in a report and a quarantine', { tags: 'nightly', timeout: 300_000 }, async () => {
  await using folder = await temporaryDir()
  const job = { phase: 'sectors', number: 1, seed: 2, points: 3, dir: join(folder.dir, 'job') } as const
  expect((await runSectors(job, () => undefined)).violations).toEqual([])
})
