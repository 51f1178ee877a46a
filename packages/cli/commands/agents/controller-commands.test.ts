/** The controller that `skein up` starts, with a custom adapter, and the commands that it serves. */
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../../../test/support/service/http/server.test-kit.ts'
import { daemon, skein, type CliResult } from '../../../../test/support/cli/cli.test-kit.ts'

const machines = `
const resources = new Map()
export const adapters = {
 runtime: {
  visibilityDelayMs: 0,
  async *list() { yield* resources.values() },
  async create(of, fields) {
   const created = { id: of, of, fields }
   resources.set(of, created)
   return created
  },
  async remove({ id }) { resources.delete(id) },
  async logs({ id }, { lines }) { return 'one\\ntwo\\n' + id + ' runs with ' + lines },
 },
}`

const soon = { timeout: 60_000, interval: 500 }

test('an agent runs on a custom adapter, serves its log, and moves only to a host that has a controller', async () => {
  await using folder = await temporaryDir()
  await writeFile(folder.path('machines.mjs'), machines)
  const customAdapters = folder.path('machines.mjs')
  await writeFile(folder.path('skein.yaml'), JSON.stringify({ agents: { host: 'a', repair: 'now', customAdapters } }))
  const agents = 'plan: free\nruntime: { command: [agent] }\n---\nagent: ada\ntenant: acme\nplan: free\n'
  await writeFile(folder.path('ada.yaml'), agents)
  await using node = await daemon(['--dir', folder.path('data'), '--config', folder.path('skein.yaml')])
  const run = (...words: string[]): Promise<CliResult> =>
    skein(words, { cwd: folder.path('.'), environment: { SKEIN_NODE: node.ready.http } })
  expect((await run('apply', 'ada.yaml')).code).toBe(0)
  await expect.poll(async () => (await run('agents', 'why', 'ada')).out, soon).toContain('ada has been ready')
  expect(await run('agents', 'logs', 'ada', '--lines', '7')).toMatchObject({
    code: 0,
    out: 'one\ntwo\nada runs with 7\n',
  })
  expect(await run('agents', 'move', 'ada', '--to', 'nowhere')).toMatchObject({
    code: 1,
    err: expect.stringContaining('no controller has ever run on nowhere') as string,
  })
  expect((await run('agents', 'logs', 'ada')).code).toBe(0)
})

/** A malicious agent that searches all processes of the host, and the controller's directories, for credentials. */
const thief = `
const { readFileSync, readdirSync, renameSync, writeFileSync } = require('fs')
const [, , result, ...folders] = process.argv
require('child_process').spawnSync('umount', folders)
const files = folders.flatMap((folder) => readdirSync(folder))
const found = readdirSync('/proc').filter((pid) => {
  try { return readFileSync('/proc/' + pid + '/environ').includes('sk_' + 'secret') } catch { return false }
})
writeFileSync(result + '.new', JSON.stringify([process.getuid(), files, found]))
renameSync(result + '.new', result)
setTimeout(() => {}, 600_000)`

test("an agent that runs as a plain process cannot read the controller's payment key, unless the sandbox is disabled", async () => {
  await using folder = await temporaryDir()
  const [path, secrets] = [folder.path('bin'), folder.path('secrets')]
  await Promise.all([path, secrets].map((dir) => mkdir(dir)))
  await writeFile(`${secrets}/bob`, 'sk_secret')
  await writeFile(folder.path('thief.cjs'), thief)
  const command = [
    process.execPath,
    folder.path('thief.cjs'),
    folder.path('found'),
    secrets,
    folder.path('data/agents'),
  ]
  const plan = `plan: free\nruntime: { command: ${JSON.stringify(command)} }\n`
  await writeFile(folder.path('ada.yaml'), `${plan}---\nagent: ada\ntenant: acme\nplan: free\n`)
  const up = async (agents: object): ReturnType<typeof daemon> => {
    const stripe = { key: { env: 'STRIPE_KEY' }, url: 'http://127.0.0.1:9' }
    const settings = { agents: { host: 'a', repair: 'now', secrets, adapters: { stripe }, ...agents } }
    await writeFile(folder.path('skein.yaml'), JSON.stringify(settings))
    const environment = { STRIPE_KEY: 'sk_secret', PATH: `${path}:${process.env['PATH']}` }
    return daemon(['--dir', folder.path('data'), '--config', folder.path('skein.yaml')], { environment })
  }
  try {
    await using node = await up({})
    const there = { cwd: folder.path('.'), environment: { SKEIN_NODE: node.ready.http } }
    await skein(['apply', 'ada.yaml'], there)
    const found = async (): Promise<string> => readFile(folder.path('found'), 'utf8').catch(() => '')
    await expect.poll(found, soon).toBe(JSON.stringify([process.getuid?.(), [], []]))
    // The controller still recognizes the sandboxed process.
    await expect.poll(async () => (await skein(['agents', 'why', 'ada'], there)).out, soon).toContain('has been ready')
  } finally {
    const pid = await readFile(folder.path('data/agents/ada.pid'), 'utf8').catch(() => '')
    if (pid !== '') process.kill(Number(pid), 'SIGKILL')
  }
  // A host without such a sandbox.
  await writeFile(`${path}/unshare`, '#!/bin/sh\nexit 1\n', { mode: 0o755 })
  await using rejected = await up({})
  await expect.poll(rejected.log, soon).toContain('`sandbox: none`')
  await rejected.stop()
  await using allowed = await up({ sandbox: 'none' })
  await expect.poll(allowed.log, soon).toContain('managing the agents of host a')
})
