/** Tasks over HTTP, for workers in any language. */
import { spawn, spawnSync } from 'node:child_process'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, test, vi } from 'vitest'
import type { TaskPage } from '../task-queue-interface.ts'
import { TokenStore } from '../../service/auth/tokens.ts'
import { serveNode, temporaryDir, type Requester } from '../../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { Service } from '../../service/service.ts'

const tasks = '/v1/tasks/fleet'

test('a task goes through `add`, `next`, `heartbeat` and `finish`, which writes in the same transaction', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
  const post: Requester = (_, path, request) => it.request('POST', tasks + path, request)
  const first = { task: 'review/40', input: { pr: 40 }, priority: 1 }
  expect((await post('', '', { body: first })).body).toMatchObject({ task: 'review/40', added: true })
  expect((await post('', '', { body: first })).body).toMatchObject({ task: 'review/40', added: false })
  expect((await post('', '', { body: { ...first, input: 1 } })).body).toMatchObject({ code: 'idempotency_conflict' })
  const taking = { body: { names: ['review'], request: 'r1', agent: 'bob' } }
  const { task } = (await post('', '/next', taking)).body as { readonly task: { readonly attempt: string } }
  expect(task).toMatchObject({ id: 'review/40', input: { pr: 40 }, fence: 1, previousAttempts: [] })
  expect((await post('', '/next', taking)).body).toEqual({ task })
  expect((await post('', '/next', { body: { names: ['review'] } })).body).toEqual({})
  const held = { task: 'review/40', attempt: task.attempt }
  expect((await post('', '/heartbeat', { body: { ...held, note: 'read it' } })).status).toBe(200)
  const operations = [{ key: 'pr/40', type: 'record', op: 'set', fields: { state: 'approved' } }]
  const ending = { body: { ...held, result: 'merge', operations } }
  expect((await post('', '/finish', ending)).body).toMatchObject({ finished: true })
  expect((await post('', '/finish', ending)).body).toMatchObject({ finished: true })
  expect((await post('', '/finish', { body: { ...held, error: 'late' } })).body).toMatchObject({ code: 'stale_fence' })
  expect((await it.request('GET', `${tasks}/review%2F40`)).body).toMatchObject({ state: 'done', result: 'merge' })
  expect((await it.request('GET', `${tasks}?state=done&name=review`)).body).toMatchObject({
    tasks: [{ id: 'review/40' }],
  })
  expect(it.node.space('fleet').record('pr/40').get().value).toEqual({ state: 'approved' })
})

/** Begins a task, and returns a function that adds to the counter `n` on behalf of its attempt. */
async function incrementsOf({ request }: { readonly request: Requester }, task: string) {
  const { body } = await request('POST', `${tasks}/begin`, { body: { task, input: null, leaseMs: 600_000 } })
  const held = { task, attempt: (body['task'] as { readonly attempt: string }).attempt }
  const increment = async (id: string, by: number, more = {}, via = request): Promise<unknown> => {
    const operations = [{ key: 'n', type: 'counter', op: 'incr', by }]
    const response = await via('POST', `${tasks}/write`, { body: { ...held, operations, request: id, ...more } })
    return response.body['code'] ?? response.body['written']
  }
  return { held, increment }
}

test('[TA15] a write is applied once, although later writes, the end of its attempt or a restart precede its retry', async () => {
  await using folder = await temporaryDir()
  await using before = await serveNode(await openNodeWithPlugins({ dir: folder.dir }))
  const { held, increment } = await incrementsOf(before, 'job/1')
  const both = (via?: Requester) => [increment('a', 1, {}, via), increment('b', 10, {}, via)]
  expect(await Promise.all([...both(), ...both()])).toEqual([true, true, true, true])
  await before[Symbol.asyncDispose]()
  await using it = await serveNode(await openNodeWithPlugins({ dir: folder.dir }))
  expect(await Promise.all(both(it.request))).toEqual([true, true])
  await it.request('POST', `${tasks}/finish`, { body: { ...held, result: null } })
  expect(await Promise.all(both(it.request))).toEqual([true, true])
  expect(await increment('c', 100, {}, it.request)).toBe('stale_fence')
  expect(it.node.space('fleet').counter('n').get().value).toBe(11)
})

test('[TA15] a `request` is used up only by a write that was applied, and only for its attempt', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const [{ increment }, other] = [await incrementsOf(it, 'job/1'), await incrementsOf(it, 'job/2')]
  const ifAbsent = { basedOn: { n: '' } }
  expect([await increment('a', 1, ifAbsent), await increment('b', 10, ifAbsent)]).toEqual([true, 'version_mismatch'])
  expect([await increment('b', 10), await increment('a', 1, ifAbsent)]).toEqual([true, true])
  await other.increment('a', 100)
  expect(it.node.space('fleet').counter('n').get().value).toBe(111)
})

test('a worker that disconnects while waiting is not assigned a task', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const gone = new AbortController()
  using whenKnown = vi.spyOn(Service.prototype, 'whenKnown')
  const waiting = fetch(`${it.server.url}${tasks}/next`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ names: ['review'], waitMs: 20_000 }),
    signal: gone.signal,
  })
  await expect.poll(() => whenKnown).toHaveBeenCalled()
  gone.abort()
  await expect(waiting).rejects.toThrow()
  const [, , signal] = whenKnown.mock.calls[0] ?? []
  await expect.poll(() => signal?.aborted).toBe(true)
  await it.request('POST', tasks, { body: { task: 'review/1', input: 1 } })
  expect((await it.request('GET', `${tasks}/review%2F1`)).body).toMatchObject({ state: 'ready' })
})

test('polling a nonexistent space does not create it, and gets the first task that is added there', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const next = (space: string, waitMs = 0) =>
    it.request('POST', `/v1/tasks/${space}/next`, { body: { names: ['review'], waitMs } })
  expect(await next('none')).toMatchObject({ status: 200, body: {} })
  const attempt = { body: { task: 'review/1', attempt: '1-x' } }
  expect(await it.request('POST', '/v1/tasks/none/heartbeat', attempt)).toMatchObject({ body: { code: 'not_found' } })
  expect(it.node.status().spaces).toEqual([])
  using whenKnown = vi.spyOn(Service.prototype, 'whenKnown')
  const taken = next('fleet', 20_000)
  await expect.poll(() => whenKnown).toHaveBeenCalled()
  await it.request('POST', tasks, { body: { task: 'review/1', input: 1 } })
  expect((await taken).body).toMatchObject({ task: { id: 'review/1' } })
})

test('[TA24] an agent whose tasks fail is paused, while other agents still get tasks', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const post = async (path: string, body: object) => (await it.request('POST', tasks + path, { body })).body
  for (const id of ['refund/1', 'refund/2']) await post('', { task: id, input: id })
  for (let count = 0; count < 5; count++) {
    const task = `refund/eve-${count}`
    const begun = (await post('/begin', { task, input: 1, agent: 'eve' })) as { readonly task: { attempt: string } }
    await post('/finish', { task, attempt: begun.task.attempt, error: 'failed', agent: 'eve' })
  }
  expect(await post('/next', { names: ['refund'], agent: 'eve' })).toEqual({})
  expect(await post('/next', { names: ['refund'], agent: 'ann' })).toMatchObject({ task: { id: 'refund/1' } })
  // The breaker is visible.
  const { breakers } = (await it.request('GET', tasks)).body as unknown as TaskPage
  expect(breakers).toMatchObject([{ name: 'refund', agent: 'eve', state: 'open' }])
  expect(breakers?.[0]?.leftMs).toBeGreaterThan(20_000)
})

test('[TA22] tokens need `write` to add tasks, `work` to take them, and `approve` to decide them', async () => {
  await using folder = await temporaryDir()
  const store = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: store })
  const tokenFor = (right: 'write' | 'work' | 'approve'): string =>
    store.create({ agent: right, grants: [{ space: 'fleet', prefix: '.skein/task/review/', permissions: [right] }] })
      .token
  const [adds, works, decides] = [tokenFor('write'), tokenFor('work'), tokenFor('approve')]
  const asked = async (token: string, path: string, body: object): Promise<number> => {
    const headers = { authorization: `Bearer ${token}` }
    return (await it.request('POST', tasks + path, { body, headers })).status
  }
  const [add, next, drop] = [
    { task: 'review/1', input: 1 },
    { names: ['review'] },
    { task: 'review/1', choice: 'drop' },
  ]
  expect([await asked(works, '', add), await asked(decides, '', add), await asked(adds, '', add)]).toEqual([
    403, 403, 200,
  ])
  expect([await asked(adds, '/next', next), await asked(works, '/next', { names: ['pay'] })]).toEqual([403, 403])
  expect(await asked(works, '/next', { ...next, task: 'pay/1' })).toBe(403)
  const operations = [
    { key: '.skein/task/review/1', type: 'record', op: 'set', fields: { decision: [{ choice: 'drop' }] } },
  ]
  const forged = { body: { operations }, headers: { authorization: `Bearer ${adds}` } }
  expect((await it.request('POST', '/v1/spaces/fleet/transact', forged)).status).toBe(403)
  expect(await asked(works, '/next', next)).toBe(200)
  const end = { task: 'review/1', attempt: '1-x', laterMs: 0 }
  expect(await asked(works, '/finish', { ...end, settings: { approve: true } })).toBe(409)
  expect(await asked(works, '/finish', { ...end, settings: { spend: { budget: 'money', amount: 1 } } })).toBe(403)
  expect([await asked(works, '/decide', drop), await asked(decides, '/decide', drop)]).toEqual([403, 200])
})

test('[TA29] a worker cannot forge the refill of a budget period', async () => {
  await using folder = await temporaryDir()
  const store = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: store })
  const { token } = store.create({ agent: 'mallory', grants: [{ permissions: ['read', 'write', 'work', 'resolve'] }] })
  const headers = { authorization: `Bearer ${token}` }
  const body = { task: 'skein:refill/money@2027-01-01', input: null }
  expect((await it.request('POST', tasks, { body, headers })).status).toBe(403)
  expect((await it.request('POST', `${tasks}/begin`, { body, headers })).status).toBe(403)
  const operations = [{ key: `.skein/task/${body.task}`, type: 'task', op: 'add', input: null }]
  expect((await it.request('POST', '/v1/spaces/fleet/transact', { headers, body: { operations } })).status).toBe(403)
})

test('[TA22] a token with only `write` cannot add a compensation task', async () => {
  await using folder = await temporaryDir()
  const store = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: store })
  const { token } = store.create({ agent: 'mallory', grants: [{ permissions: ['read', 'write'] }] })
  const headers = { authorization: `Bearer ${token}` }
  const forged = { input: { of: 'pay/1', isDone: true, input: 1, result: null, receipt: 'ch_1', steps: [] } }
  const task = 'pay:undo/1/1-a'
  expect((await it.request('POST', tasks, { headers, body: { task: 'pay/2', input: 1 } })).status).toBe(200)
  expect((await it.request('POST', tasks, { headers, body: { task, ...forged } })).status).toBe(403)
  const operations = [{ key: `.skein/task/${task}`, type: 'task', op: 'add', ...forged }]
  expect((await it.request('POST', '/v1/spaces/fleet/transact', { headers, body: { operations } })).status).toBe(403)
})

test('[TA23] an agent cannot propose an approval that it requested itself, even if a policy would accept it', async () => {
  await using folder = await temporaryDir()
  const store = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: store })
  const headersOf = (agent: string) => {
    return {
      authorization: `Bearer ${store.create({ agent, grants: [{ permissions: ['read', 'write', 'admin'] }] }).token}`,
    }
  }
  const [ann, bob] = [headersOf('agent-ann'), headersOf('agent-bob')]
  const policies = [{ name: 'four eyes', resolution: 'accept', rules: ['question'], from: ['agent-*'] }]
  const declared = { rules: [{ rule: 'field' }], version: 1, policies }
  expect((await it.request('PUT', '/v1/spaces/fleet', { headers: ann, body: declared })).status).toBe(201)
  await it.request('POST', tasks, { headers: ann, body: { task: 'pay/1', input: 1, approve: true } })
  const seen = async () =>
    (await it.request('GET', `${tasks}/pay%2F1`, { headers: ann })).body as Record<string, unknown>
  const { conflict } = (await seen())['escalation'] as { readonly conflict: string }
  const { revision } = (await it.request('GET', `/v1/conflicts/${conflict}`, { headers: ann })).body
  const body = { revision, choice: { kind: 'write', value: 'yes' } }
  const propose = (headers: Record<string, string>) =>
    it.request('POST', `/v1/conflicts/${conflict}/propose`, { headers, body })
  expect((await propose(ann)).body).toMatchObject({ code: 'not_permitted' })
  expect(await seen()).toMatchObject({ state: 'escalated' })
  expect((await propose(bob)).status).toBe(200)
  await expect.poll(async () => (await seen())['state']).toBe('ready')
})

test('an attempt has exactly one kind of outcome, and fields of other kinds are rejected', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
  const { tasks: there } = it.node.space('fleet')
  await there.add('pay/1', { input: 1, effect: { visibilityDelayMs: 0 } })
  const end = async (how: object): Promise<unknown> => {
    const { id = '', attempt = '' } = (await there.next(['pay'], { waitMs: 20_000 })) ?? {}
    for (const stray of [
      { isRejected: true },
      { result: 1, error: 'x' },
      { error: 'x', receipt: 're_1' },
      { blockedBy: 'a/b' },
    ]) {
      const { status } = await it.request('POST', `${tasks}/finish`, { body: { task: id, attempt, ...stray } })
      expect([stray, status]).toEqual([stray, 400])
    }
    await it.request('POST', `${tasks}/finish`, { body: { task: id, attempt, ...how } })
    return there.get(id)
  }
  const attempts = [{ end: 'unknown', error: 'reset' }]
  expect(await end({ error: 'reset', isUnknown: false, isAccepted: false })).toMatchObject({
    state: 'waiting',
    attempts,
  })
  const { id, attempt, isAccepted } = (await there.next(['pay'], { waitMs: 20_000 })) ?? {}
  expect(isAccepted).toBe(false)
  await it.request('POST', `${tasks}/finish`, { body: { task: id, attempt, error: 'reset', isUnknown: true } })
  expect(await there.get('pay/1')).toMatchObject({ escalation: { reason: 'unknown' } })
})

test('tasks can be filtered by kind and agent, and a workflow shows its steps', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
  const { tasks: all } = it.node.space('fleet')
  const idsOf = async (query: string): Promise<readonly string[]> => {
    const { body } = await it.request('GET', `${tasks}?${query}`)
    return (body['tasks'] as readonly { readonly id: string }[]).map(({ id }) => id)
  }
  it.node.space('fleet').budget('money').grant(100)
  await all.add('hire/1', { input: 1 })
  const hire = await all.next(['hire'])
  const step = { for: { id: 'hire/1', attempt: hire?.attempt ?? '' } }
  const effect = { idempotencyWindowMs: 86_400_000 }
  await all.add('pay/1', { input: 1, effect, spend: { budget: 'money', amount: 40 } }, step)
  await all.add('mail/1', { input: 1, notBefore: Date.now() + 3_600_000 }, step)
  await all.add('secret/1', { input: 1 }, step)
  expect((await it.request('GET', `${tasks}/pay%2F1`)).body).toMatchObject({ spend: { amount: 40, isReserved: false } })
  await it.node.space('fleet').as({ agent: 'bob' }).tasks.next(['pay'])
  expect((await it.request('GET', `${tasks}/pay%2F1`)).body).toMatchObject({
    kind: 'effect',
    spend: { budget: 'money', amount: 40, isReserved: true },
  })
  expect((await it.request('GET', `${tasks}/hire%2F1`)).body).toMatchObject({
    kind: 'workflow',
    progress: [
      { id: 'pay/1', state: 'running', summary: 'bob is running attempt 1.' },
      { id: 'mail/1', state: 'waiting' },
      { id: 'secret/1', state: 'ready' },
    ],
  })
  const { waitsUntil } = (await it.request('GET', `${tasks}/mail%2F1`)).body
  expect(Number(waitsUntil) - Date.now()).toBeGreaterThan(3_500_000)
  expect(await idsOf('kind=effect')).toEqual(['pay/1'])
  expect(await idsOf('kind=workflow')).toEqual(['hire/1'])
  expect(await idsOf('agent=bob')).toEqual(['pay/1'])
  expect(await idsOf('agent=bob&state=running&name=hire')).toEqual([])
  expect(await idsOf('state=running')).toEqual(['hire/1', 'pay/1'])
  const first = (await it.request('GET', `${tasks}?state=running&limit=1`)).body
  expect(await idsOf(`state=running&cursor=${String(first['cursor'])}`)).toEqual(['pay/1'])
})

test('the tasks of all spaces that the caller may read are counted by state', async () => {
  await using folder = await temporaryDir()
  const store = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: store })
  const fleet = it.node.space('fleet')
  it.node.space('empty').register('k').set(1)
  await fleet.tasks.add('review/1', { input: 1 })
  await fleet.tasks.add('pay/1', { input: 1, effect: {}, approve: true })
  await fleet.tasks.add('pay/2', { input: 1, effect: {} })
  await fleet.tasks.next(['pay'])
  await it.node.space('shop').tasks.add('pay/3', { input: 1, after: ['pay/4'] })
  const countsFor = async (prefix: string): Promise<unknown> => {
    const { token } = store.create({ agent: 'ann', grants: [{ space: 'fleet', prefix, permissions: ['read'] }] })
    const headers = { authorization: `Bearer ${token}` }
    expect((await it.request('GET', '/v1/tasks?space=shop', { headers })).status).toBe(403)
    return (await it.request('GET', '/v1/tasks', { headers })).body['spaces']
  }
  const none = { ready: 0, waiting: 0, running: 0, escalated: 0, stuck: 0 }
  const pays = { ...none, running: 1, escalated: 1 }
  expect(await countsFor('')).toEqual([{ space: 'fleet', all: { ...pays, ready: 1 }, effect: pays, workflow: none }])
  expect(await countsFor('.skein/task/pay/')).toEqual([{ space: 'fleet', all: pays, effect: pays, workflow: none }])
  expect(await countsFor('.skein/task/review/')).toMatchObject([{ all: { ready: 1, running: 0 }, effect: none }])
  const { token } = store.create({ agent: 'all', grants: [{ permissions: ['read'] }] })
  const headers = { authorization: `Bearer ${token}` }
  expect((await it.request('GET', '/v1/tasks', { headers })).body).toMatchObject({
    spaces: [{ space: 'fleet' }, { space: 'shop', all: { waiting: 1 } }],
  })
})

test('the Python workers in docs/reference/http.md run a task, and an effect once', async ({ skip }) => {
  skip(spawnSync('python3', ['--version']).status !== 0, 'there is no python3 here')
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const space = it.node.space('fleet')
  /** The provider's refunds, by idempotency key. Its first response is lost, and order 2 is rejected. */
  const book = new Map<string, string>()
  let requests = 0
  await using provider = createServer((request, response) => {
    request.resume().on('end', () => {
      requests += 1
      const key = String(request.headers['idempotency-key'])
      if (requests > 2) return response.writeHead(402).end()
      book.set(key, book.get(key) ?? `re_${book.size + 1}`)
      return requests === 1 ? request.socket.destroy() : response.end(JSON.stringify({ id: book.get(key) }))
    })
  })
  await new Promise<void>((resolve) => provider.listen(0, '127.0.0.1', resolve))
  const page = await readFile(new URL('../../../docs/reference/http.md', import.meta.url), 'utf8')
  const blocks = [...page.matchAll(/^```python\n([\s\S]*?)^```$/gm)].map(([, block = '']) => block)
  const program = blocks
    .join('\n')
    .replace('http://127.0.0.1:7401', it.server.url)
    .replace('https://payments.example', `http://127.0.0.1:${(provider.address() as AddressInfo).port}`)
  const { token } = tokens.create({ agent: 'py-1', grants: [{ permissions: ['read', 'write', 'work'] }] })
  const env = { ...process.env, SKEIN_TOKEN: token }
  const start = (call: string) =>
    spawn('python3', ['-c', `${program}\n${call}`], { env, stdio: ['ignore', 'inherit', 'inherit'] })
  const workers = [start('work("review", review)'), start('work("refund", refund)')]
  try {
    await space.tasks.add('review/1', { input: 1 })
    await space.tasks.add('refund/1', { input: { order: 1 }, effect: { idempotencyWindowMs: 86_400_000 }, attempts: 2 })
    expect(await space.tasks.get('review/1', { waitMs: 20_000 })).toMatchObject({ result: { verdict: 'merge' } })
    expect(await space.tasks.get('refund/1', { waitMs: 20_000 })).toMatchObject({
      receipt: 're_1',
      attempts: [{ end: 'unknown' }, {}],
    })
    await space.tasks.add('refund/2', { input: { order: 2 }, effect: { idempotencyWindowMs: 86_400_000 }, attempts: 1 })
    expect(await space.tasks.get('refund/2', { waitMs: 20_000 })).toMatchObject({
      escalation: { reason: 'attempts_exhausted' },
    })
    expect([...book.values()]).toEqual(['re_1'])
  } finally {
    for (const worker of workers) worker.kill()
  }
})
