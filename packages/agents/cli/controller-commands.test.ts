/** The controller that `skein-agents up` starts, with a custom adapter, and the commands that it serves. */
import { fork } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { expect, onTestFinished, test } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import {
  agentsBinPath,
  agentsDaemon,
  skein,
  skeinAgents,
  type CliResult,
} from '../../../test/support/cli/cli.test-kit.ts'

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

test(
  'an agent runs on a custom adapter, serves its log, and moves only to a host that has a controller',
  { tags: 'nightly' },
  async () => {
    await using folder = await temporaryDir()
    await writeFile(folder.path('machines.mjs'), machines)
    const customAdapters = folder.path('machines.mjs')
    await writeFile(
      folder.path('skein.yaml'),
      JSON.stringify({ agents: { host: 'a', repair: 'now', allow: [{ command: ['agent'] }], customAdapters } }),
    )
    const agents = 'plan: free\nruntime: { command: [agent] }\n---\nagent: ada\ntenant: acme\nplan: free\n'
    await writeFile(folder.path('ada.yaml'), agents)
    await using node = await agentsDaemon(['--dir', 'data', '--listen', 'none'], { cwd: folder.dir })
    const run = (...words: string[]): Promise<CliResult> =>
      skeinAgents(words, { cwd: folder.path('.'), environment: { SKEIN_NODE: node.ready.http } })
    expect((await run('apply', 'ada.yaml')).code).toBe(0)
    await expect.poll(async () => (await run('why', 'ada')).out, soon).toContain('ada has been ready')
    expect(await run('logs', 'ada', '--lines', '7')).toMatchObject({
      code: 0,
      out: 'one\ntwo\nada runs with 7\n',
    })
    expect(await run('move', 'ada', '--to', 'nowhere')).toMatchObject({
      code: 1,
      err: expect.stringContaining('no controller has ever run on nowhere') as string,
    })
    expect((await run('logs', 'ada')).code).toBe(0)
  },
)

/**
 * A malicious agent that can run commands. It searches all processes of the host and the paths in its arguments for
 * credentials, and asks each address who it is there.
 */
const thief = `
const { readFileSync, readdirSync, renameSync, statSync, writeFileSync } = require('fs')
const { result, paths, addresses } = JSON.parse(readFileSync(process.argv[2]))
const attempt = (run) => { try { return run() } catch { return [] } }
for (const path of paths) require('child_process').spawnSync('umount', ['--lazy', path])
const pids = readdirSync('/proc').filter((name) => /^\\d+$/.test(name))
const read = (path) => statSync(path).isDirectory() ? readdirSync(path, { recursive: true }).sort() : String(readFileSync(path))
const files = paths.map((path) => attempt(() => read(path)))
const environments = pids.filter((pid) => attempt(() => readFileSync('/proc/' + pid + '/environ')).includes('sk_' + 'secret'))
const roots = pids.flatMap((pid) => attempt(() => readdirSync('/proc/' + pid + '/root' + paths[0]))).filter((name) => name === 'node.sock')
const whoAmI = (address) => new Promise((resolve) => {
  const call = require('http').get({ ...address, path: '/v1/me' }, async (response) => {
    const { agent = 'admin', code = agent } = await require('stream/consumers').json(response)
    resolve(code)
  })
  call.on('error', ({ code }) => resolve(code))
})
Promise.all(addresses.map(whoAmI)).then((callers) => {
  writeFileSync(result + '.new', JSON.stringify({ uid: process.getuid(), files, environments, roots, callers }))
  renameSync(result + '.new', result)
})
setTimeout(() => {}, 600_000)`

test('a sandboxed agent reaches only its own socket, and no key, token or data of the node', async ({ skip }) => {
  skip(process.platform !== 'linux', 'only Linux has a sandbox for agents')
  await using folder = await temporaryDir()
  const [path, secrets, data] = [folder.path('bin'), folder.path('secrets'), folder.path('data')]
  const [config, joinToken] = [folder.path('skein.yaml'), folder.path('join.token')]
  await Promise.all([path, secrets].map((dir) => mkdir(dir)))
  await writeFile(`${secrets}/bob`, 'sk_secret')
  await writeFile(folder.path('thief.cjs'), thief)
  await skein(['join-token', 'new', joinToken])
  // An agent that could write the public keys, or the registry of nodes, could sign tokens or pose as the node.
  const [tokenFile, jwtKeys, registry] = [folder.path('tokens'), folder.path('jwt.pem'), folder.path('.skein-nodes')]
  await writeFile(tokenFile, `deploy skt1_${'t'.repeat(43)} admin\n`, { mode: 0o600 })
  await writeFile(jwtKeys, generateKeyPairSync('ed25519').publicKey.export({ type: 'spki', format: 'pem' }))
  const command = [process.execPath, folder.path('thief.cjs'), folder.path('targets.json')]
  const manifests = [
    { plan: 'free', runtime: { command: ['sleep', '600'] } },
    { agent: 'ada', tenant: 'acme', plan: 'free' },
    { agent: 'mal', tenant: 'evil', plan: 'free', runtime: { command } },
  ]
  await writeFile(folder.path('all.yaml'), manifests.map((manifest) => JSON.stringify(manifest)).join('\n---\n'))
  const up = async (agents: object): ReturnType<typeof agentsDaemon> => {
    const stripe = { key: { env: 'STRIPE_KEY' }, url: 'http://127.0.0.1:9' }
    const allow = [{ command }, { command: ['sleep', '*'] }]
    const settings = { agents: { host: 'a', repair: 'now', allow, secrets, adapters: { stripe }, ...agents } }
    await writeFile(config, JSON.stringify(settings))
    const environment = { STRIPE_KEY: 'sk_secret', HOME: folder.dir, PATH: `${path}:${process.env['PATH']}` }
    const keys = ['--join-token-file', joinToken, '--token-file', tokenFile, '--jwt-keys', jwtKeys]
    return agentsDaemon(['--dir', data, '--config', config, ...keys, '--http-auth', 'token'], { environment })
  }
  try {
    await using node = await up({})
    const sockets = ['sockets/mal/node.sock', 'sockets/ada/node.sock', 'sockets/mal/../ada/node.sock', 'node.sock']
    const port = { host: '127.0.0.1', port: new URL(node.ready.http).port }
    const addresses = [...sockets.map((socket) => ({ socketPath: `${data}/${socket}` })), port]
    const paths = [data, secrets, registry, config, joinToken, tokenFile, jwtKeys]
    const targets = { result: folder.path('found'), paths, addresses }
    await writeFile(folder.path('targets.json'), JSON.stringify(targets))
    const there = { cwd: folder.path('.'), environment: { SKEIN_NODE: `unix:${data}/node.sock` } }
    expect(await skeinAgents(['apply', 'all.yaml'], there)).toMatchObject({ code: 0 })
    const found = async (): Promise<string> => readFile(folder.path('found'), 'utf8').catch(() => '')
    await expect.poll(found, soon).not.toBe('')
    expect(JSON.parse(await found()), node.log()).toEqual({
      uid: process.getuid?.(),
      files: [['sockets', 'sockets/mal', 'sockets/mal/node.sock'], [], [], '', '', '', ''],
      environments: [],
      roots: [],
      callers: ['mal', 'ENOENT', 'ENOENT', 'ENOENT', 'unauthenticated'],
    })
    // The controller still recognizes the sandboxed processes.
    for (const agent of ['ada', 'mal'])
      await expect.poll(async () => (await skeinAgents(['why', agent], there)).out, soon).toContain('been ready')
  } finally {
    for (const agent of ['ada', 'mal']) {
      const pid = await readFile(`${data}/agents/${agent}.pid`, 'utf8').catch(() => '')
      if (pid !== '') process.kill(Number(pid), 'SIGKILL')
    }
  }
  // A host without such a sandbox. Nothing is allowed there, so that no agent starts.
  await writeFile(`${path}/unshare`, '#!/bin/sh\nexit 1\n', { mode: 0o755 })
  await using rejected = await up({ allow: [] })
  await expect.poll(rejected.log, soon).toContain('`sandbox: none`')
  await rejected.stop()
  await using allowed = await up({ allow: [], sandbox: 'none' })
  await expect.poll(allowed.log, soon).toContain('managing the agents of host a')
})

test('a node with a controller and no join token does not listen for peers, and refuses to start if told to', async () => {
  await using folder = await temporaryDir()
  await writeFile(folder.path('skein.yaml'), 'agents: {}')
  const check = async (...flags: string[]): Promise<string> => {
    const { code, out, err } = await skeinAgents(['config', 'check', ...flags], { cwd: folder.dir })
    return `${code === 0 ? 'valid' : 'invalid'}: ${out}${err}`
  }
  expect(await check()).not.toContain('7400')
  const rejection = { code: 2, err: expect.stringMatching(/can join as a member.*--join-token-file/s) as string }
  const up = ['up', '--dir', 'data', '--http', 'none', '--listen', '127.0.0.1:0']
  expect(await skeinAgents(up, { cwd: folder.dir })).toMatchObject(rejection)
  expect(await check('--listen', 'none', '--join', '127.0.0.1:7400')).toMatch(/^invalid.*can join as a member/s)
  expect(await check('--libp2p-listen', '/ip4/127.0.0.1/tcp/7402')).toMatch(/^invalid.*can join as a member/s)
  await skein(['join-token', 'new', folder.path('join.token')])
  expect(await check('--join-token-file', 'join.token')).toMatch(/^valid.*7400/s)
  // Without a sandbox, an agent could read the key anyway.
  await writeFile(folder.path('skein.yaml'), 'agents: { sandbox: none }')
  expect(await check('--listen', '127.0.0.1:7400')).toMatch(/^valid.*can join as a member/s)
})

test('a separate controller rejects a node that accepts peers without a join token', async () => {
  await using folder = await temporaryDir()
  await writeFile(folder.path('skein.yaml'), 'agents: {}')
  await using node = await agentsDaemon(['--dir', folder.path('data')])
  expect(
    await skeinAgents(['controller'], { cwd: folder.dir, environment: { SKEIN_NODE: node.ready.http } }),
  ).toMatchObject({
    code: 1,
    err: expect.stringMatching(/could join as a member.*--join-token-file/s) as string,
  })
})

/** Starts a controller for the host `a` as `skein-agents up` does: as a child process with an IPC channel. */
function forkController(dir: string, node: string) {
  const args = ['controller', '--host', 'a', '--dir', 'other', '--node', node]
  const child = fork(agentsBinPath, args, { cwd: dir, execArgv: [], stdio: ['ignore', 'ignore', 'ignore', 'ipc'] })
  onTestFinished(() => void child.kill('SIGKILL'))
  return child
}

test('a controller that fails exits, and the node restarts it', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  await writeFile(folder.path('skein.yaml'), 'agents: { host: a, sandbox: none }')
  await using node = await agentsDaemon(['--dir', 'data', '--listen', 'none'], { cwd: folder.dir })
  await expect.poll(node.log, soon).toContain('managing the agents')
  const rival = forkController(folder.dir, node.ready.http)
  await expect.poll(node.log, soon).toContain('another controller already uses the host name a')
  rival.kill('SIGKILL')
  await expect.poll(node.log, soon).toMatch(/the agent controller exited; restarting.*managing the agents/s)
})

test('a controller that cannot reach the node that started it exits', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  await writeFile(folder.path('skein.yaml'), 'agents: { sandbox: none }')
  const controller = forkController(folder.dir, `unix:${folder.path('node.sock')}`)
  await expect.poll(() => controller.exitCode ?? 0, soon).toBeGreaterThan(0)
})
