/** Two real nodes with a workload: tasks, an external resource, a backup and a certificate. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { connect } from '../../../packages/client/index.ts'
import { authority, certificateOf } from '../transport/certificates.test-kit.ts'
import { createWorker } from '../../../packages/worker/index.ts'
import { daemon, skein, type Daemon } from './cli.test-kit.ts'

export interface WorkingFleet extends AsyncDisposable {
  readonly one: Daemon
  readonly two: Daemon
  /** The file with the authority of their HTTPS certificate. This process trusts it while the fleet runs. */
  readonly caFile: string
  /** Completes another task through the first node, and writes on the second. */
  work(): Promise<void>
}

/** Sends a request and returns the response body. With a body, it is a POST. */
export async function requestText(node: Daemon, path: string, body?: unknown): Promise<string> {
  const response = await fetch(`${node.ready.http}${path}`, {
    method: body === undefined ? 'GET' : 'POST',
    headers: { 'content-type': 'application/json' },
    ...(body !== undefined && { body: JSON.stringify(body) }),
  })
  return response.text()
}

/** `dir` is an empty folder. */
export async function workingFleet(dir: string): Promise<WorkingFleet> {
  const issuer = authority('a fleet')
  const { cert, key } = certificateOf(issuer, 'one')
  const files = { ca: join(dir, 'ca.pem'), cert: join(dir, 'one.pem'), key: join(dir, 'one.key') }
  await writeFile(files.ca, issuer.cert)
  await writeFile(files.cert, cert)
  await writeFile(files.key, key, { mode: 0o600 })
  const trusted = getCACertificates()
  setDefaultCACertificates([issuer.cert])
  const https = ['--http-cert', files.cert, '--http-key', files.key]
  const one = await daemon(['--dir', join(dir, 'one'), ...https])
  const { code, err } = await skein(['backup', join(dir, 'monday.skein'), '--node', `unix:${one.ready.socket}`])
  if (code !== 0) throw new Error(err)
  const write = (node: Daemon): Promise<string> =>
    requestText(node, '/v1/spaces/tasks/entries/t-1/ops', { type: 'counter', op: 'incr', by: 1 })
  // Write before the second node starts, so that it catches up in an anti-entropy session.
  await write(one)
  const two = await daemon(['--dir', join(dir, 'two'), ...https, '--join', one.ready.listen[0] ?? ''])
  await requestText(one, '/v1/spaces/tasks/entries/refunds/ops', { type: 'budget', op: 'grant', amount: 100 })
  let tasks = 0
  const add = (): Promise<string> => requestText(one, '/v1/tasks/tasks', { task: `review/${++tasks}`, input: null })
  // Add one more task than will be completed, so that one stays open.
  await add()
  const work = async (): Promise<void> => {
    await add()
    const next = await requestText(one, '/v1/tasks/tasks/next', { names: ['review'], waitMs: 20_000 })
    const { task } = JSON.parse(next) as { readonly task: { readonly id: string; readonly attempt: string } }
    await requestText(one, '/v1/tasks/tasks/finish', { task: task.id, attempt: task.attempt })
    await write(two)
  }
  await work()
  await requestText(one, '/v1/tasks/tasks', { task: 'close/1', input: null, ask: { question: 'Close it?' } })
  await requestText(one, '/v1/tasks/tasks/decide', { task: 'close/1', choice: 'yes' })
  await repairDrift(one)
  return {
    one,
    two,
    caFile: files.ca,
    work,
    [Symbol.asyncDispose]: async () => {
      setDefaultCACertificates(trusted)
      await Promise.all([one, two].map((node) => node.stop('SIGKILL')))
    },
  }
}

/** Reconciles a missing external resource through this node. */
async function repairDrift(node: Daemon): Promise<void> {
  await using client = await connect({ node: node.ready.http, agent: 'controller' })
  const created: string[] = []
  const worker = createWorker(client.space('tasks'))
  const machine = worker.reconciler('machine', {
    graceMs: 0,
    repair: ['missing'],
    adapters: {
      cloud: {
        visibilityDelayMs: 0,
        async *list() {
          // This resource is not desired, so some drift remains after the repair.
          yield { id: 'vm-old', fields: {} }
          for (const desiredId of created) yield { id: `vm-${desiredId}`, desiredId, fields: {} }
        },
        async create(desiredId) {
          created.push(desiredId)
          return { id: `vm-${desiredId}`, desiredId, fields: {} }
        },
      },
    },
  })
  await machine.setDesired('t-1')
  // Sweep now: the scheduled sweep may be offered to the other node first, and the worker may stop before it runs.
  await machine.plan()
  const stop = new AbortController()
  const working = worker.work({ concurrency: 2, signal: stop.signal })
  while (!(await requestText(node, '/metrics')).includes('skein_drift_repaired_total{')) await sleep(20)
  stop.abort()
  await working
}
