/** `npm run test:suite -- compose`: compose.yaml on a real Docker engine. */
import assert from 'node:assert/strict'
import { scriptsInGuide } from '../../support/containers/guide.ts'
import { imagePrograms, parseImageOptions, prepareImage } from '../../support/containers/image.ts'
import { enterPrivateHost, run, step, until } from '../../support/containers/private-host.ts'
import { checkReplicas, keysInAgentLog, untilMembershipIs, type SkeinOn } from '../../support/containers/replicas.ts'

const options = parseImageOptions(
  'compose',
  `Starts a Docker engine in private namespaces, and runs the commands of docs/guide/compose.md. After each step, no write
that the agent saw acknowledged may be missing, and \`skein verify\` must exit with 0.`,
)
const work = await enterPrivateHost([...imagePrograms, 'docker-compose'])

const nodes = ['node-1', 'node-2', 'node-3']
const compose = (...args: string[]): Promise<string> => run('docker-compose', args)
const skein: SkeinOn = (node, ...args) => compose('exec', node, 'skein', ...args)
const shell = (script: string): Promise<string> =>
  run('sh', ['-ec', script.replaceAll('docker compose', 'docker-compose')])
const acknowledged = new Set<string>()

async function readAgentLog(): Promise<number> {
  for (const key of keysInAgentLog(await compose('logs', '--no-log-prefix', 'agent'))) acknowledged.add(key)
  return acknowledged.size
}

async function agentWrites(): Promise<void> {
  const before = await readAgentLog()
  await until('the agent writes', async () => (await readAgentLog()) > before + 1)
}

async function upAndCheck(): Promise<string> {
  await compose('up', '--detach', '--wait')
  await agentWrites()
  return checkReplicas(skein, nodes, [...acknowledged])
}

async function removeWithVolume(node: string): Promise<void> {
  await compose('rm', '--stop', '--force', node)
  await run('docker', ['volume', 'rm', `skein_${node}`])
}

const readToken = (): Promise<string> => compose('exec', 'agent', 'cat', '/secrets/agent/token')

await step('prepare the image', () => prepareImage(work, options))
await step('up', upAndCheck)
const token = await readToken()

await step('the published port requires the token, and serves the console', async () => {
  const url = 'http://127.0.0.1:7401/v1/spaces'
  assert.equal((await fetch(url)).status, 401)
  assert.equal((await fetch(url, { headers: { authorization: `Bearer ${token}` } })).status, 200)
  assert.match(await skein('node-1', 'ui'), /^http:\/\/127\.0\.0\.1:7401\/#code=/)
})

await step('kill each node in turn: the agent carries on', async () => {
  for (const node of nodes) {
    await compose('kill', node)
    await agentWrites()
    await compose('up', '--detach', '--wait', node)
  }
  return upAndCheck()
})

await step('replace a volume', async () => {
  await removeWithVolume('node-3')
  return upAndCheck()
})

await step('rotate the join token while one node restarts and another gets a new volume', async () => {
  const [rotate = '', updateFile = ''] = scriptsInGuide('compose.md', 'Change the join token')
  await shell(rotate)
  await compose('restart', 'node-2')
  await untilMembershipIs('member', skein, 'node-2')
  await removeWithVolume('node-3')
  await compose('up', '--detach', 'node-3')
  await untilMembershipIs('refused', skein, 'node-3')
  await shell(updateFile)
  await untilMembershipIs('member', skein, 'node-3')
  return upAndCheck()
})

await step('down and up: the data and the token remain', async () => {
  await compose('down')
  const result = await upAndCheck()
  assert.equal(await readToken(), token)
  return result
})

await step('revoke the agent, and admit it again: the old token stays invalid', async () => {
  const [revoke = '', admit = ''] = scriptsInGuide('compose.md', 'Revoke the agent')
  const statusWith = async (bearer: string): Promise<number> =>
    (await fetch('http://127.0.0.1:7401/v1/spaces', { headers: { authorization: `Bearer ${bearer}` } })).status
  await shell(revoke)
  await compose('run', '--rm', 'secrets')
  await compose('restart', 'node-1')
  await compose('up', '--detach', '--wait')
  assert.equal(await statusWith(token), 401)
  await shell(admit)
  const result = await upAndCheck()
  assert.deepEqual([await statusWith(token), await statusWith(await readToken())], [401, 200])
  return result
})

await step('down with volumes, and up: the token is new', async () => {
  const before = await readToken()
  await compose('down', '--volumes')
  acknowledged.clear()
  const result = await upAndCheck()
  assert.notEqual(await readToken(), before)
  return result
})
