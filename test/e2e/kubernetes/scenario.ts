/** Installs the Helm chart, and operates the fleet while agents write to it. Every step ends with `checkFleet`. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdir, readFile, readdir, symlink, writeFile } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import { get, type RequestOptions } from 'node:https'
import { join } from 'node:path'
import { connect } from 'node:tls'
import { parse, stringify } from 'yaml'
import { newJoinToken } from '../../../src/node/security/join-token.ts'
import { scriptsInGuide } from '../../support/containers/guide.ts'
import { root, run, step, until } from '../../support/containers/private-host.ts'
import {
  checkReplicas,
  keysInAgentLog,
  statusOn,
  untilMembershipIs,
  type Peers,
  type SkeinOn,
} from '../../support/containers/replicas.ts'
import { createAuthority, issueCertificate } from './certificates.ts'
import { create, kubectl, zone } from './cluster.ts'
import { Writers } from './writers.ts'

const namespace = 'fleet'
const serviceHost = `skein.${namespace}.svc.cluster.local`
const podHost = (pod: string): string => `${pod}.skein-peers.${namespace}.svc.cluster.local`
const serviceUrl = `https://${serviceHost}:7401`
const podUrl = (pod: string): string => `https://${podHost(pod)}:7401`
/** The name that the guide requires, and those by which this process reaches the Service and each pod. */
const certifiedNames = [`skein.${namespace}.svc`, serviceHost, podHost('*')]
const podsOf = (replicas: number): string[] => Array.from({ length: replicas }, (_, ordinal) => `skein-${ordinal}`)
const skein: SkeinOn = (pod, ...args) => kubectl('exec', pod, '--', 'skein', ...args)

/** The last line that a node prints, depending on how it stopped. */
const hasLeft = /stopped: this node has left its fleet/
const isStillMember = /stopped: all writes are on disk/

const [rotateJoinToken = '', updateSecret = ''] = scriptsInGuide('kubernetes.md', 'Change the join token')
const [evictSkein2 = ''] = scriptsInGuide('kubernetes.md', 'Evict a node')
const [revokeBilling = '', admitBilling = ''] = scriptsInGuide('kubernetes.md', 'Revoke an agent')
const [backUp = '', restore = ''] = scriptsInGuide('kubernetes.md', 'Back up and restore')
const shell = (script: string, dir = root): Promise<string> => run('sh', ['-ec', `cd "$0"\n${script}`, dir])
/** The first YAML example of a section of the guide, with the image of this cluster. */
const yamlIn = (heading: string): string =>
  (scriptsInGuide('kubernetes.md', heading, 'yaml')[0] ?? '').replaceAll('registry.example/', '')

const chartValues = {
  examples: { client: { replicas: 1 }, sidecar: { replicas: 1 } },
  serviceMonitor: { enabled: true },
  tls: { existingSecret: 'skein-tls' },
}

const writers = new Writers()
const exampleAgents = ['skein-client-', 'skein-sidecar-']
const exampleKeys = new Set<string>()

export async function runScenario(work: string): Promise<void> {
  await step('install', async () => {
    await prepareNamespace()
    await helmUpgrade(3, '--set=tls.existingSecret=')
    await untilPodsAreReady(3)
    await untilAgentsWrite(exampleAgents)
    return checkReplicas(skein, podsOf(3), await acknowledgedKeys())
  })

  await step('serve HTTPS', async () => {
    await createAuthority(work)
    await issueCertificate(work, 'skein-tls', certifiedNames)
    await helmUpgrade(3, '--set=tokens.intern={read}')
    await kubectl('rollout', 'status', 'statefulset/skein', '--timeout=5m')
    await kubectl('rollout', 'status', 'deployment/skein-client', '--timeout=5m')
    await assert.rejects(fetch(`http://${serviceHost}:7401/healthz`))
    assert.match(await skein('skein-0', 'ui'), /^https:\/\/127\.0\.0\.1:7401\/#code=/)
    const token = await tokenOf('agent')
    void writers.run('service', serviceUrl, token)
    for (const pod of podsOf(5)) void writers.run(pod, podUrl(pod), token)
    return checkFleet(3)
  })

  const internToken = await tokenOf('intern')
  await step('tokens, metrics, zones and the disruption budget', async () => {
    assert.equal(await statusOf(`${serviceUrl}/v1/spaces`), 401)
    assert.equal(await statusOf(`${serviceUrl}/v1/spaces`, internToken), 200)
    assert.equal(await statusOf(`${serviceUrl}/v1/leave`, await tokenOf('agent'), 'POST'), 403)
    await scrapeAsServiceMonitor()
    const peers = JSON.parse(await skein('skein-0', 'peers', '--json')) as Peers
    assert.deepEqual(new Set(peers.map((peer) => peer.zone)), new Set([zone]))
    await evict('skein-1')
    await assert.rejects(evict('skein-2'), /disruption budget/)
    return checkFleet(3)
  })

  await step('renew the certificate: no node restarts', async () => {
    const before = await containerIds(podsOf(3))
    const serial = await issueCertificate(work, 'skein-tls', certifiedNames)
    for (const pod of podsOf(3))
      await until(`${pod} has the new certificate`, async () => (await serialOn(pod)) === serial)
    await scrapeAsServiceMonitor()
    assert.equal(await containerIds(podsOf(3)), before)
  })

  await step('scale from 3 to 5, and revoke a token', async () => {
    const before = await containerIds(podsOf(3))
    await helmUpgrade(5)
    const result = await checkFleet(5)
    assert.equal(await containerIds(podsOf(3)), before, 'scaling restarted pods')
    await untilPodsAnswer(401, internToken, 5)
    return result
  })

  await step('scale from 5 to 3: both nodes leave', async () => {
    for (const log of await logsUntilExit(['skein-3', 'skein-4'], () => helmUpgrade(3))) assert.match(log, hasLeft)
    return checkFleet(3)
  })

  await step('rotate the join token, and update the Secret only after pods have started with the old one', async () => {
    await kubectl('delete', 'pvc', 'data-skein-3', 'data-skein-4')
    await shell(rotateJoinToken)
    await restartAsMember('skein-1')
    await kubectl('delete', 'pod', '--selector=app.kubernetes.io/name=skein-sidecar')
    // These two have the same token, and must not found a fleet of their own.
    const newPods = ['skein-3', 'skein-4']
    await helmUpgrade(5)
    for (const pod of newPods) await untilUnready(pod, 'refused')
    const before = await containerIds(newPods)
    await shell(updateSecret)
    const result = await checkFleet(5)
    assert.equal(await containerIds(newPods), before)
    return result
  })

  await step('upgrade, and roll back to before the rotation: the Secret keeps the new join token', async () => {
    const current = await skein('skein-0', 'join-token', 'export', '-')
    const revision = await run('helm', ['status', 'skein', '--output=json'])
    await helmUpgrade(5)
    await run('helm', ['rollback', 'skein', `${(JSON.parse(revision) as { readonly version: number }).version - 1}`])
    assert.equal(await secretValue('skein-join-token', 'join.token'), current)
    return checkFleet(3)
  })

  await step('update the Secret, and rotate the join token only after pods have started with the new one', async () => {
    const token = newJoinToken()
    await kubectl('patch', 'secret', 'skein-join-token', `--patch=stringData: { join.token: ${token} }`)
    await restartAsMember('skein-1')
    await kubectl('delete', 'pvc', 'data-skein-2', '--wait=false')
    await kubectl('delete', 'pod', 'skein-2')
    await untilUnready('skein-2', 'refused')
    const rotate = ['skein', 'join-token', 'rotate', '--token-file', '/dev/stdin']
    await run('kubectl', ['exec', '--stdin', 'skein-0', '--', ...rotate], token)
    return checkFleet(3)
  })

  await step('rolling restart: no node leaves', async () => {
    const before = await nodeIds()
    const logs = await logsUntilExit(podsOf(3), () => kubectl('rollout', 'restart', 'statefulset/skein'))
    for (const log of logs) assert.match(log, isStillMember)
    const result = await checkFleet(3)
    assert.deepEqual(await nodeIds(), before)
    return result
  })

  await step('replace a volume: its node leaves first', async () => {
    const [, before] = await nodeIds()
    await kubectl('delete', 'pvc', 'data-skein-1', '--wait=false')
    const [log = ''] = await logsUntilExit(['skein-1'], () => kubectl('delete', 'pod', 'skein-1'))
    assert.match(log, hasLeft)
    const result = await checkFleet(3)
    assert.notEqual((await nodeIds())[1], before)
    return result
  })

  await step('uninstall, and install again: the same fleet resumes', async () => {
    const before = await nodeIds()
    const logs = await logsUntilExit(podsOf(3), () => run('helm', ['uninstall', 'skein']))
    for (const log of logs) assert.match(log, isStillMember)
    await kubectl('wait', '--for=delete', 'pods', '--all', '--timeout=5m')
    await helmUpgrade(3)
    const result = await checkFleet(3)
    assert.deepEqual(await nodeIds(), before)
    return result
  })

  // The remaining steps lose a disk without warning, which only replicated writes are promised to survive.
  writers.waitsForPeer = true

  await step('scale to 4: a node that has left rejoins from its old volume', async () => {
    await kubectl('scale', 'statefulset/skein', '--replicas=4')
    return checkFleet(4)
  })

  await step('scale to 3 while a node is frozen, so that its hook fails: the janitor forgets it', async () => {
    await killDuring('skein-3', () => kubectl('scale', 'statefulset/skein', '--replicas=3'))
    const result = await checkFleet(3)
    const janitors = await Promise.all(podsOf(3).map((pod) => kubectl('logs', pod, '--container=janitor')))
    assert.match(janitors.join('\n'), /forgot skein-3/)
    return result
  })

  await step('lose a node together with its volume', async () => {
    const [before] = await nodeIds()
    await killDuring('skein-0', async () => {
      await kubectl('delete', 'pvc', 'data-skein-0', '--wait=false')
      await kubectl('delete', 'pod', 'skein-0', '--force', '--grace-period=0')
    })
    const result = await checkFleet(3)
    assert.notEqual((await nodeIds())[0], before)
    return result
  })

  await step('evict a node: it becomes unready, and its replacement joins', async () => {
    const [, , before] = await nodeIds()
    const [evictNode = '', ...deletePod] = evictSkein2.split('\n')
    await shell(evictNode)
    await untilUnready('skein-2', 'evicted')
    await shell(deletePod.join('\n'))
    await untilUnready('skein-2', 'refused')
    await shell(updateSecret)
    const result = await checkFleet(3)
    assert.notEqual((await nodeIds())[2], before)
    return result
  })

  await step('run a Job: its write arrives, and it leaves no member behind', async () => {
    await run('kubectl', ['create', '--filename=-'], yamlIn('Run a Job'))
    await kubectl('wait', '--for=condition=Complete', 'job/build', '--timeout=5m')
    await kubectl('delete', 'job/build', '--cascade=foreground')
    const result = await checkFleet(3)
    assert.match(await skein('skein-0', 'get', 'builds', 'b-1'), /green/)
    return result
  })

  const operatorDir = await prepareOperatorDir(work)
  const upgradeWithValues = (): Promise<string> =>
    shell('helm upgrade skein deploy/helm/skein --values values.yaml', operatorDir)
  await upgradeWithValues()
  const revokedToken = await tokenOf('billing')

  await step('revoke an agent, and admit it again: the old token stays invalid', async () => {
    const otherToken = await tokenOf('support')
    await untilPodsAnswer(200, revokedToken)
    await shell(revokeBilling)
    await untilPodsAnswer(401, revokedToken)
    const lineOf = async (agent: string): Promise<string | undefined> =>
      (await secretValue('skein', 'tokens')).split('\n').find((line) => line.startsWith(`${agent} `))
    const [revokedLine, otherLine] = [await lineOf('billing'), await lineOf('support')]
    await upgradeWithValues()
    assert.equal(await lineOf('billing'), revokedLine, 'an upgrade gave the revoked token a new time')

    await shell(admitBilling, operatorDir)
    await untilPodsAnswer(200, await tokenOf('billing'))
    await untilPodsAnswer(401, revokedToken)
    await untilPodsAnswer(200, otherToken)
    const admittedLine = await lineOf('billing')
    await upgradeWithValues()
    assert.deepEqual([await lineOf('billing'), await lineOf('support')], [admittedLine, otherLine])
    return checkFleet(3)
  })

  await step('status exits with 0 on every node', async () => {
    for (const pod of podsOf(3)) await until(`status exits with 0 on ${pod}`, () => skein(pod, 'status'))
    const peaks = await Promise.all(podsOf(3).map((pod) => peakMegabytes(pod)))
    return `peak memory ${peaks.join(', ')} MB; failed writes ${JSON.stringify(writers.failures)}`
  })

  await step('a backup that does not fit into /tmp is refused before it is written', async () => {
    await kubectl('exec', 'skein-0', '--', 'fallocate', '--length=65400KiB', '/tmp/ballast')
    await assert.rejects(skein('skein-0', 'backup', '/tmp/monday.skein'), /the backup would have about .* has only/)
    await kubectl('exec', 'skein-0', '--', 'rm', '/tmp/ballast')
  })

  await step('back up, lose all volumes, and restore', async () => {
    const saved = await acknowledgedKeys()
    await checkReplicas(skein, podsOf(3), saved)
    await shell(backUp, operatorDir)
    await run('helm', ['uninstall', 'skein'])
    await kubectl('wait', '--for=delete', 'pods', '--all', '--timeout=5m')
    await kubectl('delete', 'pvc', '--all')
    await shell(restore, operatorDir)
    await untilPodsAreReady(3)
    // The guide says to restart the agents: a client whose writes are lost fails with `replica_behind`.
    void writers.run('restarted', serviceUrl, await tokenOf('agent'))
    await untilAgentsWrite([...exampleAgents, 'writer-restarted/'])
    await untilPodsAnswer(200, await tokenOf('billing'))
    for (const pod of podsOf(3)) await until(`status exits with 0 on ${pod}`, () => skein(pod, 'status'))
    assert.match(await skein('skein-2', 'ls', 'skein.revocations'), /billing/)
    return checkReplicas(skein, podsOf(3), saved)
  })
}

/** Creates the directory in which the guide's commands run, with the files that they name. */
async function prepareOperatorDir(work: string): Promise<string> {
  const dir = join(work, 'operator')
  await mkdir(dir)
  await symlink(join(root, 'deploy'), join(dir, 'deploy'))
  const { tokens } = parse(yamlIn('Tokens')) as { readonly tokens: object }
  // The writers and the example agents still use the default token, which the guide removes.
  await writeFile(join(dir, 'values.yaml'), stringify({ ...chartValues, tokens: { ...tokens, agent: undefined } }))
  await writeFile(join(dir, 'restore.yaml'), yamlIn('Back up and restore'))
  return dir
}

async function untilPodsAnswer(status: number, token: string, replicas = 3): Promise<void> {
  for (const pod of podsOf(replicas)) {
    await until(`${pod} answers the token with ${status}`, async () =>
      assert.equal(await statusOf(`${podUrl(pod)}/v1/spaces`, token), status),
    )
  }
}

/** Waits until the pods are ready and every agent has written again, and then checks the replicas. */
async function checkFleet(replicas: number): Promise<string> {
  await untilPodsAreReady(replicas)
  await untilAgentsWrite([...exampleAgents, ...['service', ...podsOf(replicas)].map((name) => `writer-${name}/`)])
  return checkReplicas(skein, podsOf(replicas), await acknowledgedKeys())
}

function untilPodsAreReady(replicas: number): Promise<void> {
  return until('the pods are ready', async () => {
    const counts = '{.status.replicas} {.status.readyReplicas} {.status.updatedReplicas}'
    const status = await kubectl('get', 'statefulset/skein', `--output=jsonpath=${counts}`)
    assert.equal(status, `${replicas} ${replicas} ${replicas}`)
  })
}

/** An agent is named by the prefix of its keys. */
async function untilAgentsWrite(agents: readonly string[]): Promise<void> {
  const earlier = new Set(await acknowledgedKeys())
  await until('every agent has written', async () => {
    const recent = (await acknowledgedKeys()).filter((key) => !earlier.has(key))
    const stalled = agents.filter((agent) => !recent.some((key) => key.startsWith(agent)))
    assert.deepEqual(stalled, [], 'agents without a new write')
  })
}

async function acknowledgedKeys(): Promise<string[]> {
  const examples = '--selector=app.kubernetes.io/name in (skein-client, skein-sidecar)'
  // This fails while an agent has not started.
  const log = await kubectl('logs', examples, '--container=agent', '--tail=-1').catch(() => '')
  for (const key of keysInAgentLog(log)) exampleKeys.add(key)
  return [...exampleKeys, ...writers.acknowledged]
}

async function prepareNamespace(): Promise<void> {
  const labels = { 'pod-security.kubernetes.io/enforce': 'restricted' }
  // The Prometheus operator does not run here, so its resource is declared without a schema.
  const anything = { openAPIV3Schema: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true } }
  await create(
    { apiVersion: 'v1', kind: 'Namespace', metadata: { name: namespace, labels } },
    {
      apiVersion: 'apiextensions.k8s.io/v1',
      kind: 'CustomResourceDefinition',
      metadata: { name: 'servicemonitors.monitoring.coreos.com' },
      spec: {
        group: 'monitoring.coreos.com',
        scope: 'Namespaced',
        names: { kind: 'ServiceMonitor', plural: 'servicemonitors' },
        versions: [{ name: 'v1', served: true, storage: true, schema: anything }],
      },
    },
  )
  await kubectl('wait', '--for=condition=Established', 'crd', '--all')
  await kubectl('config', 'set-context', '--current', `--namespace=${namespace}`)
}

function helmUpgrade(replicas: number, ...options: string[]): Promise<string> {
  const settings = ['--values=-', `--set=replicas=${replicas}`, ...options]
  return run('helm', ['upgrade', '--install', 'skein', 'deploy/helm/skein', ...settings], stringify(chartValues))
}

async function secretValue(secret: string, key: string): Promise<string> {
  return kubectl('get', 'secret', secret, `--output=go-template={{ index .data "${key}" | base64decode }}`)
}

function tokenOf(agent: string): Promise<string> {
  return secretValue('skein', `${agent}.token`)
}

async function statusOf(url: string, token?: string, method = 'GET'): Promise<number> {
  const response = await fetch(url, {
    method,
    headers: token === undefined ? {} : { authorization: `Bearer ${token}` },
  })
  await response.body?.cancel()
  return response.status
}

/** Follows the ServiceMonitor's selector, port, credentials and TLS settings, as the Prometheus operator would. */
async function scrapeAsServiceMonitor(): Promise<void> {
  const monitor = async (path: string): Promise<string> =>
    kubectl('get', 'servicemonitor/skein', `--output=jsonpath={.spec.${path}}`)
  const labels = Object.entries(JSON.parse(await monitor('selector.matchLabels')) as Record<string, string>)
  const selector = `--selector=${labels.map((label) => label.join('=')).join()}`
  const slices = (path: string): Promise<string> =>
    kubectl('get', 'endpointslices', selector, `--output=jsonpath={.items[*].${path}}`)
  const port = await slices(`ports[?(@.name=="${await monitor('endpoints[0].port')}")].port`)
  const addresses = (await slices('endpoints[*].addresses[0]')).split(' ')
  const credentials = 'endpoints[0].authorization.credentials'
  const token = await secretValue(await monitor(`${credentials}.name`), await monitor(`${credentials}.key`))
  const tls = (path: string): Promise<string> => monitor(`endpoints[0].tlsConfig.${path}`)
  const options: RequestOptions = {
    protocol: `${await monitor('endpoints[0].scheme')}:`,
    port,
    path: '/metrics',
    headers: { authorization: `Bearer ${token}` },
    servername: await tls('serverName'),
    ca: await secretValue(await tls('ca.secret.name'), await tls('ca.secret.key')),
    agent: false,
  }
  const scrape = async (host: string): Promise<number | undefined> => {
    const [response] = (await once(get({ ...options, host }), 'response')) as [IncomingMessage]
    return response.resume().statusCode
  }
  assert.deepEqual(await Promise.all(addresses.map(scrape)), [200, 200, 200])
}

/** The serial number of the certificate that a pod presents to a new connection. */
async function serialOn(pod: string): Promise<string | undefined> {
  const socket = connect({ host: podHost(pod), port: 7401 })
  await once(socket, 'secureConnect')
  const serial = socket.getPeerX509Certificate()?.serialNumber
  socket.destroy()
  return serial
}

/** Changes when one of the pods, or a container in it, restarts. */
function containerIds(pods: readonly string[]): Promise<string> {
  return kubectl('get', 'pods', ...pods, '--output=jsonpath={..containerID}')
}

async function restartAsMember(pod: string): Promise<void> {
  const before = await statusOn(skein, pod)
  await kubectl('delete', 'pod', pod)
  await until(`verify exits with 0 on ${pod}`, () => skein(pod, 'verify'))
  await untilPodsAreReady(3)
  assert.equal((await statusOn(skein, pod)).node, before.node)
}

async function untilUnready(pod: string, membership: string): Promise<void> {
  await untilMembershipIs(membership, skein, pod)
  assert.equal(await statusOf(`${podUrl(pod)}/readyz`), 503)
  await kubectl('wait', '--for=condition=Ready=false', `pod/${pod}`, '--timeout=1m')
}

function evict(name: string): Promise<string> {
  const eviction = JSON.stringify({ apiVersion: 'policy/v1', kind: 'Eviction', metadata: { name } })
  return run(
    'kubectl',
    ['create', `--raw=/api/v1/namespaces/${namespace}/pods/${name}/eviction`, '--filename=-'],
    eviction,
  )
}

function nodeIds(): Promise<string[]> {
  return Promise.all(podsOf(3).map(async (pod) => (await statusOn(skein, pod)).node))
}

/** Runs `action`, which must stop the nodes of these pods, and returns what each has printed. */
async function logsUntilExit(pods: readonly string[], action: () => Promise<unknown>): Promise<string[]> {
  const logs = Promise.all(pods.map((pod) => kubectl('logs', '--follow', '--tail=1', pod)))
  // A later request ends after the earlier ones have attached to their containers.
  await skein(pods[0] ?? '', '--version')
  await action()
  return logs
}

/** Freezes the node of a pod, runs `action`, and kills the node. It can neither leave nor shut down. */
async function killDuring(pod: string, action: () => Promise<unknown>): Promise<void> {
  const pid = await pidOf(pod)
  process.kill(pid, 'SIGSTOP')
  await action()
  process.kill(pid, 'SIGKILL')
}

/** Only the processes of this private host are visible in /proc. */
async function pidOf(pod: string): Promise<number> {
  for (const pid of (await readdir('/proc')).filter((name) => /^\d+$/.test(name))) {
    const words = async (file: string): Promise<string[]> =>
      (await readFile(`/proc/${pid}/${file}`, 'utf8').catch(() => '')).split('\0')
    if ((await words('cmdline')).includes('up') && (await words('environ')).includes(`SKEIN_NAME=${pod}`))
      return Number(pid)
  }
  throw new Error(`${pod} runs no node`)
}

async function peakMegabytes(pod: string): Promise<number> {
  const [, kibibytes] = /^VmHWM:\s+(\d+)/m.exec(await readFile(`/proc/${await pidOf(pod)}/status`, 'utf8')) ?? []
  return Math.round((Number(kibibytes) * 1024) / 1e6)
}
