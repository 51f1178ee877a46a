/** Two real nodes that work: on tasks, on a thing outside, and with a backup and a certificate. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../packages/client/index.ts'
import { authority, certificateOf } from '../transport/certificates.test-kit.ts'
import { openWorld } from '../../../packages/world/index.ts'
import { daemon, skein, type Daemon } from './cli.test-kit.ts'

export interface WorkingFleet extends AsyncDisposable {
  readonly one: Daemon
  readonly two: Daemon
  /** Another task is done through the first node, and a write is made at the second. */
  work(): Promise<void>
}

/** The answer of a node as text. With a body, it is posted. */
export async function asked(node: Daemon, path: string, body?: unknown): Promise<string> {
  const answer = await fetch(`${node.ready.http}${path}`, {
    method: body === undefined ? 'GET' : 'POST',
    headers: { 'content-type': 'application/json' },
    ...(body !== undefined && { body: JSON.stringify(body) }),
  })
  return answer.text()
}

/** `dir` is an empty folder. */
export async function workingFleet(dir: string): Promise<WorkingFleet> {
  const issuer = authority('a fleet')
  const { cert, key } = certificateOf(issuer, 'one')
  const files = { ca: join(dir, 'ca.pem'), cert: join(dir, 'one.pem'), key: join(dir, 'one.key') }
  await writeFile(files.ca, issuer.cert)
  await writeFile(files.cert, cert)
  await writeFile(files.key, key, { mode: 0o600 })
  const one = await daemon(['--dir', join(dir, 'one'), '--tls-cert', files.cert, '--tls-key', files.key])
  const { code, err } = await skein(['backup', join(dir, 'monday.skein'), '--node', one.ready.http])
  if (code !== 0) throw new Error(err)
  const write = (node: Daemon): Promise<string> =>
    asked(node, '/v1/spaces/tasks/entries/t-1/ops', { type: 'counter', op: 'incr', by: 1 })
  // Written before the other is there: it catches up, which is a session.
  await write(one)
  const two = await daemon(['--dir', join(dir, 'two'), '--tls-ca', files.ca, '--join', one.ready.listen[0] ?? ''])
  await asked(one, '/v1/spaces/tasks/entries/refunds/ops', { type: 'budget', op: 'grant', amount: 100 })
  let tasks = 0
  const add = (): Promise<string> => asked(one, '/v1/tasks/tasks', { task: `review/${++tasks}`, input: null })
  // One more than are done: it stays open.
  await add()
  const work = async (): Promise<void> => {
    await add()
    const next = await asked(one, '/v1/tasks/tasks/next', { names: ['review'], waitMs: 20_000 })
    const { task } = JSON.parse(next) as { readonly task: { readonly id: string; readonly attempt: string } }
    await asked(one, '/v1/tasks/tasks/finish', { task: task.id, attempt: task.attempt })
    await write(two)
  }
  await work()
  await asked(one, '/v1/tasks/tasks', { task: 'close/1', input: null, ask: { question: 'Close it?' } })
  await asked(one, '/v1/tasks/tasks/answer', { task: 'close/1', answer: 'yes' })
  await repaired(one)
  return {
    one,
    two,
    work,
    [Symbol.asyncDispose]: async () => {
      await Promise.all([one, two].map((node) => node.stop('SIGKILL')))
    },
  }
}

/** A thing outside is missing. It is found and made through this node. */
async function repaired(node: Daemon): Promise<void> {
  await using client = await connect({ node: node.ready.http, agent: 'keeper' })
  const made: string[] = []
  const world = openWorld(client.space('tasks'))
  const machine = world.reconciler('machine', {
    graceMs: 0,
    repair: ['missing'],
    systems: {
      cloud: {
        findAfterMs: 0,
        async *list() {
          // Nobody wants this one, so a difference remains after the repair.
          yield { id: 'vm-old', fields: {} }
          for (const of of made) yield { id: `vm-${of}`, of, fields: {} }
        },
        async create(of) {
          made.push(of)
          return { id: `vm-${of}`, of, fields: {} }
        },
      },
    },
  })
  await machine.want('t-1')
  // Workers may be stopped before they sweep: this task is sometimes offered to the other node first.
  await machine.plan()
  const stop = new AbortController()
  const working = world.work({ atOnce: 2, signal: stop.signal })
  while (!(await asked(node, '/metrics')).includes('skein_drift_repaired_total{')) await sleep(20)
  stop.abort()
  await working
}
