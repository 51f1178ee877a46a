/** Compares the OpenAPI document with the server. */
import { Ajv } from 'ajv'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { expect, test } from 'vitest'
import type { ArbiterObject } from '../../tasks/exclusive/arbiter-identity.ts'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import { clash, type NodeOpener } from '../../../test/support/node/conflicts/clash.test-kit.ts'
import { allPermissions } from '../auth/authorize.ts'
import { TokenStore } from '../auth/tokens.ts'
import { serveNode, temporaryDir, type TestRequest } from '../../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { routes } from '../../../test/support/daemon-routes.ts'

interface Described {
  readonly responses: Readonly<Record<string, { readonly content?: Readonly<Record<string, { schema: object }>> }>>
  readonly parameters: readonly { readonly name: string; readonly in: string }[]
  readonly requestBody?: Described['responses'][string]
}

interface Document {
  readonly openapi: string
  readonly paths: Readonly<Record<string, Readonly<Record<string, Described>>>>
  readonly components: object
}

const embeddings = { model: 'm', embed: async (texts: readonly string[]) => texts.map(() => [1, 2]) }
const objects = new Map<string, ArbiterObject>()
const arbiter = memoryArbiter(() => objects)
const fleet: NodeOpener = (agent, join) =>
  openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join, arbiter, embeddings })

const counter = { type: 'counter', op: 'incr', by: 1 }
/** A successful request for each route. A route without one fails the test. */
const examples: Record<string, { readonly path: string; readonly init?: TestRequest }> = {
  'GET /v1/spaces': { path: '/v1/spaces' },
  'GET /v1/find': { path: '/v1/find?text=r' },
  'GET /v1/budgets': { path: '/v1/budgets?space=s' },
  'POST /v1/budgets/reclaim': { path: '/v1/budgets/reclaim', init: { body: { space: 's', dryRun: true } } },
  'GET /v1/budgets/{space}/{key}': { path: '/v1/budgets/s/eur' },
  'PUT /v1/spaces/{space}': {
    path: '/v1/spaces/fresh',
    init: { body: { rules: [{ rule: 'field', prefix: 't-' }], version: 1 } },
  },
  'GET /v1/spaces/{space}': { path: '/v1/spaces/s' },
  'DELETE /v1/spaces/{space}': { path: '/v1/spaces/obsolete' },
  'POST /v1/spaces/{space}/drop': { path: '/v1/spaces/elsewhere/drop' },
  'GET /v1/spaces/{space}/entries': { path: '/v1/spaces/s/entries?limit=2&prefix=r' },
  'POST /v1/spaces/{space}/query': { path: '/v1/spaces/s/query', init: { body: { orderBy: ['n'], limit: 1 } } },
  'POST /v1/spaces/{space}/count': { path: '/v1/spaces/s/count', init: { body: { where: { n: { gte: 1 } } } } },
  'POST /v1/spaces/{space}/last-write-wins': {
    path: '/v1/spaces/s/last-write-wins',
    init: { body: { add: ['seenAt', { prefix: 'cache/' }] } },
  },
  'PUT /v1/spaces/{space}/schemas': {
    path: '/v1/spaces/s/schemas',
    init: { body: { schemas: { 'card/': { record: { required: ['n'] } } } } },
  },
  'GET /v1/spaces/{space}/schemas': { path: '/v1/spaces/s/schemas' },
  'GET /v1/spaces/{space}/indexes': { path: '/v1/spaces/s/indexes' },
  'POST /v1/spaces/{space}/indexes': { path: '/v1/spaces/s/indexes', init: { body: { fields: ['n'] } } },
  'POST /v1/spaces/{space}/indexes/drop': { path: '/v1/spaces/s/indexes/drop', init: { body: { fields: ['n'] } } },
  'GET /v1/spaces/{space}/log': { path: '/v1/spaces/s/log?since=0' },
  'GET /v1/spaces/{space}/log/counts': { path: '/v1/spaces/s/log/counts' },
  'GET /v1/spaces/{space}/prefixes': { path: '/v1/spaces/s/prefixes?prefix=r' },
  'GET /v1/spaces/{space}/entries/{key}': { path: '/v1/spaces/s/entries/r?siblings=true' },
  'POST /v1/spaces/{space}/entries/{key}/ops': { path: '/v1/spaces/s/entries/n/ops', init: { body: counter } },
  'DELETE /v1/spaces/{space}/entries/{key}': { path: '/v1/spaces/s/entries/gone' },
  'POST /v1/spaces/{space}/transact': {
    path: '/v1/spaces/s/transact?wait=all',
    init: { body: { operations: [{ key: 'n', ...counter }] } },
  },
  'POST /v1/spaces/{space}/entries/{key}/preview': {
    path: '/v1/spaces/s/entries/n/preview?type=counter',
    init: { body: { operations: [{ key: 'n', ...counter }] } },
  },
  'GET /v1/spaces/{space}/entries/{key}/history': { path: '/v1/spaces/s/entries/r/history?limit=1' },
  'GET /v1/spaces/{space}/entries/{key}/authors': { path: '/v1/spaces/s/entries/text/authors' },
  'GET /v1/spaces/{space}/entries/{key}/text': { path: '/v1/spaces/s/entries/text/text?format=markdown' },
  'GET /v1/spaces/{space}/entries/{key}/versions': { path: '/v1/spaces/s/entries/text/versions' },
  'GET /v1/spaces/{space}/changes': { path: '/v1/spaces/s/changes?since=w0' },
  'GET /v1/watch': { path: '/v1/watch?space=s' },
  'GET /v1/conflicts': { path: '/v1/conflicts?space=s&prefix=t&rule=field&state=all&limit=1&sort=due' },
  'GET /v1/conflicts/groups': { path: '/v1/conflicts/groups?space=s' },
  'GET /v1/conflicts/stats': { path: '/v1/conflicts/stats?space=s&since=0' },
  'GET /v1/conflicts/actions': { path: '/v1/conflicts/actions' },
  'GET /v1/conflicts/{id}': { path: '/v1/conflicts/{id}' },
  'POST /v1/conflicts/{id}/resolve': {
    path: '/v1/conflicts/{id}/resolve',
    init: { body: { revision: '{revision}', choice: { kind: 'write', value: 'doing' }, reason: 'both' } },
  },
  'POST /v1/conflicts/resolve': {
    path: '/v1/conflicts/resolve',
    init: { body: { space: 's', prefix: 't-2', choice: { kind: 'pick', side: 'nobody' }, reason: 'none' } },
  },
  'POST /v1/conflicts': {
    path: '/v1/conflicts',
    init: { body: { space: 's', keys: ['t-3'], reason: 'out of date' } },
  },
  'POST /v1/conflicts/withdraw': { path: '/v1/conflicts/withdraw', init: { body: { space: 's', keys: ['t-3'] } } },
  'POST /v1/conflicts/{id}/ack': { path: '/v1/conflicts/{id2}/ack' },
  'POST /v1/conflicts/{id}/assign': { path: '/v1/conflicts/{id2}/assign', init: { body: { to: null } } },
  'POST /v1/conflicts/{id}/snooze': { path: '/v1/conflicts/{id2}/snooze', init: { body: { forMs: 1000 } } },
  'POST /v1/conflicts/{id}/propose': {
    path: '/v1/conflicts/{id2}/propose',
    init: { body: { revision: '{revision2}', choice: { kind: 'keep-both' }, confidence: 0.5 } },
  },
  'GET /v1/conflicts/watch': { path: '/v1/conflicts/watch?space=s' },
  'GET /v1/audit': { path: '/v1/audit?space=s&limit=1&after=0' },
  'GET /v1/audit/verify': { path: '/v1/audit/verify' },
  'POST /v1/tasks/{space}': { path: '/v1/tasks/s', init: { body: { task: 'new/1', input: [1], after: ['job/1'] } } },
  'POST /v1/tasks/{space}/next': { path: '/v1/tasks/s/next', init: { body: { names: ['job'], waitMs: 0 } } },
  'POST /v1/tasks/{space}/begin': {
    path: '/v1/tasks/s/begin',
    init: { body: { task: 'effect/1', input: 1, effect: { idempotencyWindowMs: 1_000 } } },
  },
  'POST /v1/tasks/{space}/compensate': {
    path: '/v1/tasks/s/compensate',
    init: { body: { task: 'job/1', for: 'new/1' } },
  },
  'POST /v1/tasks/{space}/release': {
    path: '/v1/tasks/s/release',
    init: { body: { task: 'release/1', from: '{node}' } },
  },
  'POST /v1/tasks/{space}/heartbeat': {
    path: '/v1/tasks/s/heartbeat',
    init: { body: { task: '{task}', attempt: '{attempt}', note: 'half' } },
  },
  'POST /v1/tasks/{space}/finish': {
    path: '/v1/tasks/s/finish',
    init: { body: { task: '{task}', attempt: '{attempt}', result: 1 } },
  },
  'POST /v1/tasks/{space}/write': {
    path: '/v1/tasks/s/write',
    init: { body: { task: '{task2}', attempt: '{attempt2}', operations: [{ key: 'n', ...counter }] } },
  },
  'POST /v1/tasks/{space}/verify': { path: '/v1/tasks/s/verify', init: { body: { task: '{task}' } } },
  'POST /v1/tasks/{space}/decide': {
    path: '/v1/tasks/s/decide',
    init: { body: { task: '{task3}', choice: 'drop' } },
  },
  'GET /v1/tasks': { path: '/v1/tasks?space=s' },
  'GET /v1/tasks/{space}': { path: '/v1/tasks/s?name=job&kind=effect&agent=a&limit=2' },
  'GET /v1/tasks/{space}/{task}': { path: '/v1/tasks/s/job%2F1' },
  'POST /v1/memory/{space}': {
    path: '/v1/memory/s',
    init: { body: { memories: [{ about: 'bob', text: 'prefers letters' }], remove: ['memory/bob//a'] } },
  },
  'GET /v1/memory/{space}': { path: '/v1/memory/s?about=bob&isExact=true' },
  'POST /v1/memory/{space}/search': { path: '/v1/memory/s/search', init: { body: { query: 'letters' } } },
  'POST /v1/memory/{space}/embed': { path: '/v1/memory/s/embed', init: { body: {} } },
  'GET /v1/drift/{space}': { path: '/v1/drift/s?all=true&limit=5' },
  'GET /v1/drift/{space}/{kind}/{id}': { path: '/v1/drift/s/vm/vm-1' },
  'GET /v1/activity': { path: '/v1/activity?state=working&name=a&limit=5' },
  'GET /v1/agents': { path: '/v1/agents?state=working&name=a&limit=5' },
  'POST /v1/agents/{space}': {
    path: '/v1/agents/s',
    init: {
      body: {
        manifests: [
          { plan: 'p', runtime: { image: 'i' } },
          { agent: 'ada', tenant: 'x', plan: 'p' },
        ],
      },
    },
  },
  'PUT /v1/agents/{space}/{id}': {
    path: '/v1/agents/s/ada?dryRun=true',
    init: { body: { tenant: 'y', plan: 'p' } },
  },
  'GET /v1/customers/{space}': { path: '/v1/customers/s' },
  'GET /v1/agents/{space}/{id}': { path: '/v1/agents/s/ada' },
  'GET /v1/agents/{space}/{id}/why': { path: '/v1/agents/s/ada/why' },
  'GET /v1/agents/{space}/{id}/history': { path: '/v1/agents/s/ada/history' },
  'POST /v1/agents/{space}/{id}/rollback': {
    path: '/v1/agents/s/ada/rollback',
    init: { body: { to: 1 } },
  },
  'PUT /v1/agents/{space}/{id}/holds/{hold}': {
    path: '/v1/agents/s/ada/holds/stop',
    init: { body: { reason: 'r' } },
  },
  'DELETE /v1/agents/{space}/{id}/holds/{hold}': { path: '/v1/agents/s/ada/holds/stop' },
  'DELETE /v1/agents/{space}/{id}': { path: '/v1/agents/s/ada' },
  'GET /v1/watch/presence': { path: '/v1/watch/presence?space=s' },
  'GET /v1/spaces/{space}/presence': { path: '/v1/spaces/s/presence' },
  'PUT /v1/peers/{node}/address': {
    path: '/v1/peers/0123456789abcdef/address',
    init: { body: { address: 'ws://127.0.0.1:1' } },
  },
  'PUT /v1/spaces/{space}/presence/{agent}': {
    path: '/v1/spaces/s/presence/agent-a',
    init: { body: { value: { doing: 't-1' }, ttlMs: 1000 } },
  },
  'DELETE /v1/spaces/{space}/presence/{agent}': { path: '/v1/spaces/s/presence/agent-a' },
  'POST /v1/spaces/{space}/entries/{key}/purge': { path: '/v1/spaces/s/entries/gone/purge?force=true' },
  'POST /v1/spaces/{space}/undo': {
    path: '/v1/spaces/s/undo',
    init: { body: { by: 'nobody', since: 0, dryRun: true } },
  },
  'POST /v1/spaces/{space}/purge': { path: '/v1/spaces/s/purge', init: { body: { prefixes: ['gone/'], force: true } } },
  'POST /v1/spaces/{space}/purge/status': {
    path: '/v1/spaces/s/purge/status',
    init: { body: { prefixes: ['gone/'] } },
  },
  'GET /v1/spaces/{space}/entries/{key}/purge': { path: '/v1/spaces/s/entries/gone/purge' },
  'GET /v1/me': { path: '/v1/me' },
  'POST /v1/call/{operation}': { path: '/v1/call/listTasks', init: { body: { space: 's' } } },
  'POST /v1/codes': { path: '/v1/codes' },
  'POST /v1/codes/redeem': { path: '/v1/codes/redeem', init: { body: { code: '{code}' } } },
  'GET /v1/status': { path: '/v1/status' },
  'GET /v1/timeline': { path: '/v1/timeline' },
  'GET /v1/health': { path: '/v1/health' },
  'GET /v1/peers': { path: '/v1/peers' },
  'GET /v1/replication': { path: '/v1/replication?space=s' },
  'POST /v1/sync': { path: '/v1/sync' },
  'GET /v1/verify': { path: '/v1/verify' },
  'POST /v1/synced': { path: '/v1/synced?wait=alive', init: { body: { spaces: ['s'] } } },
  'GET /v1/barrier': { path: '/v1/barrier?space=s' },
  'POST /v1/bench': {
    path: '/v1/bench',
    init: { body: { rate: 10, valueBytes: 8, durationMs: 100, timeoutMs: 60_000 } },
  },
  'GET /v1/bench': { path: '/v1/bench' },
  'DELETE /v1/bench': { path: '/v1/bench' },
  'GET /v1/visibility': { path: '/v1/visibility?space=s&token=&wait=peers:0' },
  'GET /v1/roster': { path: '/v1/roster' },
  'PUT /v1/roster/{node}': { path: '/v1/roster/00000000000000bb' },
  'DELETE /v1/peers/{node}': { path: '/v1/peers/00000000000000bb' },
  'POST /v1/revocations': { path: '/v1/revocations', init: { body: { tokenId: 'a' } } },
  'GET /v1/join-token': { path: '/v1/join-token' },
  'POST /v1/join-token/rotate': { path: '/v1/join-token/rotate', init: { body: {} } },
  'POST /v1/join-token/export': { path: '/v1/join-token/export' },
  'POST /v1/evictions': { path: '/v1/evictions', init: { body: { nodes: ['00000000000000bb'] } } },
  'POST /v1/leave': { path: '/v1/leave' },
  'POST /v1/arbiter/check': { path: '/v1/arbiter/check' },
  'POST /v1/arbiter/accept': { path: '/v1/arbiter/accept?force=true' },
  'GET /v1/backup': { path: '/v1/backup' },
  'GET /healthz': { path: '/healthz' },
  'GET /readyz': { path: '/readyz?gaps=0&lag=0&queue=10000000' },
  'GET /metrics': { path: '/metrics' },
}

test('every route in the OpenAPI document responds according to its schema', async () => {
  const [node, , first] = await clash(fleet, ['t-1', 't-2', 't-3'])
  const [second] = await Array.fromAsync(node.conflicts.list({ prefix: 't-2' }))
  const { tasks } = node.space('s')
  for (let at = 1; at <= 3; at++) await tasks.add(`job/${at}`, { input: at })
  expect(await tasks.begin('release/1', { input: 1, exclusive: true })).toBeDefined()
  // Another node may rank first for a task, so the order is unspecified.
  const taken = [await tasks.next(['job'], { waitMs: 10_000 }), await tasks.next(['job'], { waitMs: 10_000 })]
  const [task = '', task2 = ''] = taken.map((held) => held?.id)
  const [attempt = '', attempt2 = ''] = taken.map((held) => held?.attempt)
  const words = {
    node: node.id,
    task,
    task2,
    task3: ['job/1', 'job/2', 'job/3'].find((name) => name !== task && name !== task2) ?? '',
    attempt,
    attempt2,
    id: first.id,
    revision: first.revision,
    id2: second?.id ?? '',
    revision2: second?.revision ?? '',
  }
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const { token } = tokens.create({ agent: 'agent-a', grants: [{ permissions: allPermissions }] })
  const headers = { authorization: `Bearer ${token}` }
  await using it = await serveNode(node, { tokens, metrics: () => 'skein_cells 1\n' })
  const { code } = (await it.request('POST', '/v1/codes', { headers })).body
  const filled = <T>(template: T): T => {
    let text = JSON.stringify(template)
    for (const [word, value] of Object.entries({ ...words, code: String(code) }))
      text = text.replaceAll(`{${word}}`, value)
    return JSON.parse(text) as T
  }
  it.node.space('obsolete').counter('n').incr(1)
  const space = it.node.space('s')
  space.record('r').set({ status: 'todo', nested: { a: 1 } })
  space.record('r').unset('status')
  space.record('r2').set({ bytes: 1 })
  space.budget('eur').grant(10)
  space.text('text').insert(0, 'hello')
  space.register('gone').set(1)
  space.record('want/vm/vm-1').set({ size: 1 })
  const document = (await it.request('GET', '/v1/openapi.json', { headers })).body as unknown as Document
  expect(document.openapi).toBe('3.1.0')
  const ajv = new Ajv2020({ strict: false, allErrors: true, formats: { int64: true } })
  const described = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, route]) => [`${method.toUpperCase()} ${path}`, route] as const),
  )
  // A request that names only a space needs no example.
  for (const [name] of described)
    if (/^GET \/v1\/spaces\/\{space\}[^{]*$/.test(name))
      examples[name] ??= { path: name.slice(4).replace('{space}', 's') }
  expect(described.map(([name]) => name).sort(), 'every route needs an entry in `examples`').toEqual(
    Object.keys(examples).sort(),
  )
  expect(described).toHaveLength(routes.length)
  for (const [name, route] of described) {
    // This route would close the node. The tests of the command line call it.
    if (name === 'POST /v1/leave') continue
    // These routes need a join token. The tests of the command line call them too.
    if (/join-token|evictions/.test(name)) continue
    const [method = ''] = name.split(' ')
    const { path, init: given = {} } = filled(examples[name] as (typeof examples)[string])
    const init = { ...given, headers }
    if (name.endsWith('/watch') || name.startsWith('GET /v1/watch')) {
      const stop = new AbortController()
      const response = await fetch(it.server.url + path, { headers, signal: stop.signal })
      expect(response.status).toBe(200)
      expect(Object.keys(route.responses['200']?.content ?? {})).toContain('text/event-stream')
      stop.abort()
      continue
    }
    const response = await it.request(method, path, init)
    expect(response.status, `${name}: ${JSON.stringify(response.body)}`).toBeLessThan(300)
    const content = route.responses[String(response.status)]?.content
    if (name === 'GET /v1/backup') {
      expect(Object.keys(content ?? {})).toEqual(['application/octet-stream'])
      continue
    }
    if (name === 'GET /metrics') {
      expect(response.body).toEqual({ text: 'skein_cells 1\n' })
      continue
    }
    const { components } = document
    const validate = ajv.compile({ ...content?.['application/json']?.schema, components })
    expect(
      validate(response.body),
      `${name}: ${JSON.stringify(validate.errors)} ${JSON.stringify(response.body)}`,
    ).toBe(true)
    // Problems match their schema too.
    const wrong = await it.request(method, `${path.split('?')[0] ?? ''}?no-such=1`, init)
    expect(wrong, `${name}`).toMatchObject({ status: 400, body: { code: 'invalid_argument' } })
    const isProblem = ajv.compile({ $ref: '#/components/schemas/Problem', components })
    expect(isProblem(wrong.body), `${JSON.stringify(isProblem.errors)}`).toBe(true)
  }
  // Types that store bytes also have JSON responses.
  for (const path of ['/v1/spaces/s/entries/text?siblings=true', '/v1/spaces/s/entries/text/history']) {
    expect(await it.request('GET', path, { headers })).toMatchObject({ status: 200 })
  }
})

test('no schema has the name that oapi-codegen gives to the response of an operation', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const document = await (await fetch(`${it.server.url}/openapi.json`)).json()
  const names = Object.keys((document as { components: { schemas: object } }).components.schemas)
  expect(names).toContain('Problem')
  expect(names.filter((name) => name.endsWith('Response'))).toEqual([])
})

test('an existing path rejects other methods, and lists those that it allows', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  for (const init of [{ method: 'PATCH', body: 'x' }, { method: 'QUERY' }]) {
    const response = await fetch(`${it.server.url}/v1/spaces/s/entries/k`, init)
    expect([response.status, response.headers.get('allow')]).toEqual([405, 'GET, DELETE'])
    expect(await response.json()).toMatchObject({ code: 'method_not_allowed' })
  }
  expect((await fetch(`${it.server.url}/v1/nothing`, { method: 'PATCH' })).status).toBe(404)
  // A fixed segment takes precedence over the parameter of `GET /v1/tasks/{space}/{task}`.
  for (const method of ['GET', 'PATCH']) {
    const response = await fetch(`${it.server.url}/v1/tasks/s/begin`, { method })
    expect([response.status, response.headers.get('allow')]).toEqual([405, 'POST'])
  }
  // The method is rejected before the body is parsed.
  const malformed = { method: 'PUT', headers: { 'content-type': 'application/json' }, body: '{' }
  expect((await fetch(`${it.server.url}/v1/status?x=1`, malformed)).status).toBe(405)
})

test('the document and the server reject the same bodies', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { paths, components } = (await it.request('GET', '/openapi.json')).body as unknown as Document
  const ajv = new Ajv2020({ strict: false, formats: { int64: true } })
  const fact = { about: 'bob', text: 'likes tea' }
  const rows: readonly (readonly [method: string, path: string, body: object, argument?: string])[] = [
    ['PUT', '/v1/spaces/{space}', { rules: [], version: 1 }],
    ['PUT', '/v1/spaces/{space}', { version: 1 }, 'version'],
    ['PUT', '/v1/spaces/{space}', { rules: [], version: 0 }, 'version'],
    ['POST', '/v1/memory/{space}', { memories: [fact] }],
    ['POST', '/v1/memory/{space}', { memories: [{ ...fact, key: 'drink', value: {} }] }, 'text'],
    ['POST', '/v1/memory/{space}', { memories: [{ about: 'bob', value: {} }] }, 'memories[0].value'],
    ['POST', '/v1/memory/{space}', { remove: ['files/a.md'] }, 'remove[0]'],
    ['POST', '/v1/tasks/{space}', { task: 'review/40', input: 1, after: ['review/39'] }],
    ['POST', '/v1/tasks/{space}', { task: 'review/41', input: 1, after: ['review'] }, 'after[0]'],
  ]
  for (const [method, path, body, argument] of rows) {
    const schema = paths[path]?.[method.toLowerCase()]?.requestBody?.content?.['application/json']?.schema
    const isAllowed = ajv.compile({ ...schema, components })(body)
    const { status, body: response } = await it.request(method, path.replace('{space}', 's'), { body })
    const { details } = response as { readonly details?: { readonly argument: string } }
    const isValid = argument === undefined
    expect([isAllowed, status < 300, details?.argument], JSON.stringify(body)).toEqual([isValid, isValid, argument])
  }
})

test('the parameters of every route are a valid JSON schema', () => {
  const ajv = new Ajv()
  for (const { http, parameters } of routes) {
    expect(ajv.validateSchema(parameters), `${http}: ${JSON.stringify(ajv.errors)}`).toBe(true)
  }
})
