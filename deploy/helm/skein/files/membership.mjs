/**
 * Keeps the members of the fleet equal to the pods of the StatefulSet. See
 * docs/internals/decisions/fleet.md#kubernetes.
 *
 *   pre-stop   the preStop hook: runs `skein leave` if this pod's volume will not be used again
 *   janitor    runs beside every node: forgets pods that a scale-down removed before they could leave
 */
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { request as httpRequest } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { json } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'

const requestTimeoutMs = 5_000
/** With the request timeout and a second between attempts, the hook asks the API server for at most 20 s. */
const apiAttempts = 3
const janitorIntervalMs = 10_000

const pod = process.env.SKEIN_NAME
const statefulSet = pod.replace(/-\d+$/, '')

async function preStop() {
  const [replicas, claim] = await Promise.all([
    desiredReplicas(),
    readObject('api/v1', `persistentvolumeclaims/data-${pod}`),
  ])
  if (!isStopped(replicas) && (isScaledAway(pod, replicas) || claim?.metadata.deletionTimestamp !== undefined)) {
    // If this fails, Kubernetes records its output in a FailedPreStopHook event, and stops the node as for a restart.
    process.exitCode = spawnSync('skein', ['leave', '--timeout', '30s'], { stdio: 'inherit' }).status ?? 1
  }
}

async function janitor() {
  process.on('SIGTERM', () => process.exit())
  for (;;) {
    await sleep(janitorIntervalMs)
    await forgetRemovedPods().catch((error) => console.error(`could not check the members: ${error.message}`))
  }
}

async function forgetRemovedPods() {
  const { peers } = await callNode('GET', '/v1/peers')
  const absent = peers.filter(({ state, diskless }) => !diskless && state !== 'alive' && state !== 'suspect')
  if (absent.length === 0) return
  const replicas = await desiredReplicas()
  if (isStopped(replicas)) return
  for (const { node, name = '' } of absent) {
    // A name that several nodes have had is followed by a space and the start of the node id.
    const [podName] = name.split(' ')
    if (!isScaledAway(podName, replicas)) continue
    await callNode('DELETE', `/v1/peers/${node}`)
    console.log(
      `forgot ${podName} (${node}), which was removed without leaving the fleet. ` +
        `Its last writes and its budget rights may exist only on the volume data-${podName}: scale up to recover them.`,
    )
  }
}

/** Whether the whole fleet is being stopped or uninstalled. Its nodes then stay members, so that it can resume. */
function isStopped(replicas) {
  return replicas === 0
}

function isScaledAway(name, replicas) {
  const [, prefix, ordinal] = /^(.+)-(\d+)$/.exec(name) ?? []
  return prefix === statefulSet && Number(ordinal) >= replicas
}

/** Returns 0 if the StatefulSet is deleted. */
async function desiredReplicas() {
  const object = await readObject('apis/apps/v1', `statefulsets/${statefulSet}`)
  return object === undefined || object.metadata.deletionTimestamp !== undefined ? 0 : object.spec.replicas
}

/** Reads an object of this pod's namespace from the API server. Returns undefined if it does not exist. */
async function readObject(group, path) {
  const account = (file) => readFileSync(`/var/run/secrets/kubernetes.io/serviceaccount/${file}`, 'utf8')
  for (let attempt = 1; ; attempt++) {
    try {
      return await send(httpsRequest, {
        host: process.env.KUBERNETES_SERVICE_HOST,
        port: process.env.KUBERNETES_SERVICE_PORT,
        path: `/${group}/namespaces/${account('namespace')}/${path}`,
        ca: account('ca.crt'),
        headers: { authorization: `Bearer ${account('token')}` },
      })
    } catch (error) {
      if (error.status === 404) return undefined
      // `helm uninstall` deletes the service account and its role, so a denial is final.
      if (error.status === 401 || error.status === 403 || attempt === apiAttempts) throw error
      await sleep(1000)
    }
  }
}

function callNode(method, path) {
  return send(httpRequest, { method, path, socketPath: `${process.env.SKEIN_DIR}/node.sock` })
}

async function send(request, options) {
  const [response] = await once(
    request({ ...options, signal: AbortSignal.timeout(requestTimeoutMs) }).end(),
    'response',
  )
  const body = await json(response)
  const { statusCode: status } = response
  if (status === 200) return body
  throw Object.assign(new Error(`${options.path}: ${status} ${body.message ?? body.detail}`), { status })
}

await { 'pre-stop': preStop, janitor }[process.argv[2]]()
