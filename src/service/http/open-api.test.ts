/** Compares the OpenAPI document with the server. */
import { Ajv } from 'ajv'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { expect, test } from 'vitest'
import type { Stored } from '../../tasks/fleet-arbiter.ts'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import { openNode } from '../../node/open/open.ts'
import { clash, type Opening } from '../../../test/support/node/conflicts/clash.test-kit.ts'
import { routes } from './routes/all-routes.ts'
import { rights } from '../access-rights.ts'
import { TokenStore } from '../tokens.ts'
import { served, temporary, type Asking } from '../../../test/support/service/http/server.test-kit.ts'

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
const objects = new Map<string, Stored>()
const arbiter = memoryArbiter(() => objects)
const fleet: Opening = (agent, join) =>
  openNode({ memory: true, agent, listen: 'ws://127.0.0.1:0', join, arbiter, embeddings })

const counter = { type: 'counter', op: 'incr', by: 1 }
/** A successful request for each route. A route without one fails the test. */
const examples: Readonly<Record<string, { readonly path: string; readonly asking?: Asking }>> = {
  'GET /v1/spaces': { path: '/v1/spaces' },
  'GET /v1/find': { path: '/v1/find?text=r' },
  'GET /v1/budgets': { path: '/v1/budgets?space=s' },
  'GET /v1/budgets/{space}/{key}': { path: '/v1/budgets/s/eur' },
  'PUT /v1/spaces/{space}': {
    path: '/v1/spaces/fresh',
    asking: { body: { rules: [{ rule: 'field', prefix: 't-' }], version: 1 } },
  },
  'GET /v1/spaces/{space}': { path: '/v1/spaces/s' },
  'DELETE /v1/spaces/{space}': { path: '/v1/spaces/fresh' },
  'GET /v1/spaces/{space}/entries': { path: '/v1/spaces/s/entries?limit=2&prefix=r' },
  'GET /v1/spaces/{space}/prefixes': { path: '/v1/spaces/s/prefixes?prefix=r' },
  'GET /v1/spaces/{space}/entries/{key}': { path: '/v1/spaces/s/entries/r?siblings=true' },
  'POST /v1/spaces/{space}/entries/{key}/ops': { path: '/v1/spaces/s/entries/n/ops', asking: { body: counter } },
  'DELETE /v1/spaces/{space}/entries/{key}': { path: '/v1/spaces/s/entries/gone' },
  'POST /v1/spaces/{space}/transact': {
    path: '/v1/spaces/s/transact?wait=all',
    asking: { body: { operations: [{ key: 'n', ...counter }] } },
  },
  'GET /v1/spaces/{space}/entries/{key}/history': { path: '/v1/spaces/s/entries/r/history?limit=1' },
  'GET /v1/spaces/{space}/changes': { path: '/v1/spaces/s/changes?since=w0' },
  'GET /v1/watch': { path: '/v1/watch?space=s' },
  'GET /v1/conflicts': { path: '/v1/conflicts?space=s&prefix=t&rule=field&state=all&limit=1&sort=due' },
  'GET /v1/conflicts/stats': { path: '/v1/conflicts/stats?space=s&since=0' },
  'GET /v1/conflicts/actions': { path: '/v1/conflicts/actions' },
  'GET /v1/conflicts/{id}': { path: '/v1/conflicts/{id}' },
  'POST /v1/conflicts/{id}/resolve': {
    path: '/v1/conflicts/{id}/resolve',
    asking: { body: { revision: '{revision}', choice: { kind: 'write', value: 'doing' }, reason: 'both' } },
  },
  'POST /v1/conflicts': {
    path: '/v1/conflicts',
    asking: { body: { space: 's', keys: ['t-1'], reason: 'out of date' } },
  },
  'POST /v1/conflicts/{id}/ack': { path: '/v1/conflicts/{id2}/ack' },
  'POST /v1/conflicts/{id}/assign': { path: '/v1/conflicts/{id2}/assign', asking: { body: { to: null } } },
  'POST /v1/conflicts/{id}/snooze': { path: '/v1/conflicts/{id2}/snooze', asking: { body: { forMs: 1000 } } },
  'POST /v1/conflicts/{id}/propose': {
    path: '/v1/conflicts/{id2}/propose',
    asking: { body: { revision: '{revision2}', choice: { kind: 'keep-both' }, confidence: 0.5 } },
  },
  'GET /v1/conflicts/watch': { path: '/v1/conflicts/watch?space=s' },
  'GET /v1/audit': { path: '/v1/audit?space=s&limit=1&after=0' },
  'GET /v1/audit/verify': { path: '/v1/audit/verify' },
  'POST /v1/tasks/{space}': { path: '/v1/tasks/s', asking: { body: { task: 'new/1', input: [1], after: ['job/1'] } } },
  'POST /v1/tasks/{space}/next': { path: '/v1/tasks/s/next', asking: { body: { names: ['job'], waitMs: 0 } } },
  'POST /v1/tasks/{space}/begin': {
    path: '/v1/tasks/s/begin',
    asking: { body: { task: 'effect/1', input: 1, effect: { keyForMs: 1_000 } } },
  },
  'POST /v1/tasks/{space}/take-back': {
    path: '/v1/tasks/s/take-back',
    asking: { body: { task: 'job/1', for: 'new/1' } },
  },
  'POST /v1/tasks/{space}/release': {
    path: '/v1/tasks/s/release',
    asking: { body: { task: 'release/1', from: '{node}' } },
  },
  'POST /v1/tasks/{space}/keep': {
    path: '/v1/tasks/s/keep',
    asking: { body: { task: '{task}', attempt: '{attempt}', note: 'half' } },
  },
  'POST /v1/tasks/{space}/finish': {
    path: '/v1/tasks/s/finish',
    asking: { body: { task: '{task}', attempt: '{attempt}', result: 1 } },
  },
  'POST /v1/tasks/{space}/write': {
    path: '/v1/tasks/s/write',
    asking: { body: { task: '{task2}', attempt: '{attempt2}', operations: [{ key: 'n', ...counter }] } },
  },
  'POST /v1/tasks/{space}/look': { path: '/v1/tasks/s/look', asking: { body: { task: '{task}' } } },
  'POST /v1/tasks/{space}/answer': {
    path: '/v1/tasks/s/answer',
    asking: { body: { task: '{task3}', answer: 'drop' } },
  },
  'GET /v1/tasks': { path: '/v1/tasks?space=s' },
  'GET /v1/tasks/{space}': { path: '/v1/tasks/s?name=job&kind=effect&agent=a&limit=2' },
  'GET /v1/tasks/{space}/{task}': { path: '/v1/tasks/s/job%2F1' },
  'POST /v1/memory/{space}': {
    path: '/v1/memory/s',
    asking: { body: { memories: [{ about: 'bob', text: 'prefers letters' }], remove: ['memory/bob//a'] } },
  },
  'GET /v1/memory/{space}': { path: '/v1/memory/s?about=bob&isExact=true' },
  'POST /v1/memory/{space}/search': { path: '/v1/memory/s/search', asking: { body: { query: 'letters' } } },
  'POST /v1/memory/{space}/embed': { path: '/v1/memory/s/embed', asking: { body: {} } },
  'GET /v1/drift/{space}': { path: '/v1/drift/s?all=true&limit=5' },
  'GET /v1/drift/{space}/{kind}/{id}': { path: '/v1/drift/s/vm/vm-1' },
  'GET /v1/agents': { path: '/v1/agents?state=working&name=a&limit=5' },
  'POST /v1/agents/{space}': {
    path: '/v1/agents/s',
    asking: {
      body: {
        files: [
          { plan: 'p', runtime: { image: 'i' } },
          { agent: 'ada', tenant: 'x', plan: 'p' },
        ],
      },
    },
  },
  'PUT /v1/agents/{space}/{id}': {
    path: '/v1/agents/s/ada?dryRun=true',
    asking: { body: { tenant: 'y', plan: 'p' } },
  },
  'GET /v1/customers/{space}': { path: '/v1/customers/s' },
  'GET /v1/agents/{space}/{id}': { path: '/v1/agents/s/ada' },
  'GET /v1/agents/{space}/{id}/why': { path: '/v1/agents/s/ada/why' },
  'GET /v1/agents/{space}/{id}/history': { path: '/v1/agents/s/ada/history' },
  'POST /v1/agents/{space}/{id}/rollback': {
    path: '/v1/agents/s/ada/rollback',
    asking: { body: { to: 1 } },
  },
  'PUT /v1/agents/{space}/{id}/holds/{hold}': {
    path: '/v1/agents/s/ada/holds/stop',
    asking: { body: { reason: 'r' } },
  },
  'DELETE /v1/agents/{space}/{id}/holds/{hold}': { path: '/v1/agents/s/ada/holds/stop' },
  'DELETE /v1/agents/{space}/{id}': { path: '/v1/agents/s/ada' },
  'GET /v1/watch/presence': { path: '/v1/watch/presence?space=s' },
  'GET /v1/spaces/{space}/presence': { path: '/v1/spaces/s/presence' },
  'PUT /v1/peers/{node}/address': {
    path: '/v1/peers/0123456789abcdef/address',
    asking: { body: { address: 'ws://127.0.0.1:1' } },
  },
  'GET /v1/spaces/{space}/work': { path: '/v1/spaces/s/work' },
  'POST /v1/telemetry/metrics': { path: '/v1/telemetry/metrics', asking: { body: { resourceMetrics: [] } } },
  'PUT /v1/spaces/{space}/presence/{agent}': {
    path: '/v1/spaces/s/presence/agent-a',
    asking: { body: { value: { doing: 't-1' }, ttlMs: 1000 } },
  },
  'DELETE /v1/spaces/{space}/presence/{agent}': { path: '/v1/spaces/s/presence/agent-a' },
  'POST /v1/spaces/{space}/entries/{key}/purge': { path: '/v1/spaces/s/entries/gone/purge' },
  'GET /v1/spaces/{space}/entries/{key}/purge': { path: '/v1/spaces/s/entries/gone/purge' },
  'GET /v1/me': { path: '/v1/me' },
  'POST /v1/call/{operation}': { path: '/v1/call/listTasks', asking: { body: { space: 's' } } },
  'POST /v1/codes': { path: '/v1/codes' },
  'POST /v1/codes/redeem': { path: '/v1/codes/redeem', asking: { body: { code: '{code}' } } },
  'GET /v1/status': { path: '/v1/status' },
  'GET /v1/timeline': { path: '/v1/timeline' },
  'GET /v1/health': { path: '/v1/health' },
  'GET /v1/peers': { path: '/v1/peers' },
  'POST /v1/sync': { path: '/v1/sync' },
  'GET /v1/verify': { path: '/v1/verify' },
  'GET /v1/barrier': { path: '/v1/barrier?space=s' },
  'GET /v1/visibility': { path: '/v1/visibility?space=s&token=&wait=peers:0' },
  'GET /v1/roster': { path: '/v1/roster' },
  'PUT /v1/roster/{node}': { path: '/v1/roster/00000000000000bb' },
  'DELETE /v1/peers/{node}': { path: '/v1/peers/00000000000000bb' },
  'POST /v1/arbiter/check': { path: '/v1/arbiter/check' },
  'POST /v1/arbiter/accept': { path: '/v1/arbiter/accept', asking: { body: { force: true } } },
  'GET /v1/backup': { path: '/v1/backup' },
  'GET /healthz': { path: '/healthz' },
  'GET /readyz': { path: '/readyz?gaps=0&lag=0&queue=10000000' },
  'GET /metrics': { path: '/metrics' },
}

test('every route in the OpenAPI document answers as its schema says', async () => {
  const [node, , one] = await clash(fleet, ['t-1', 't-2'])
  const [two] = await Array.fromAsync(node.conflicts.list({ prefix: 't-2' }))
  const { tasks } = node.space('s')
  for (let at = 1; at <= 3; at++) await tasks.add(`job/${at}`, { input: at })
  expect(await tasks.begin('release/1', { input: 1, exclusive: true })).toBeDefined()
  // Another node may have the first turn at a task, so their order is open.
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
    id: one.id,
    revision: one.revision,
    id2: two?.id ?? '',
    revision2: two?.revision ?? '',
  }
  await using folder = await temporary()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const { token } = tokens.create({ agent: 'agent-a', grants: [{ rights }] })
  const headers = { authorization: `Bearer ${token}` }
  await using it = await served(node, { tokens, metrics: () => 'skein_cells 1\n' })
  const { code } = (await it.ask('POST', '/v1/codes', { headers })).body
  const filled = <T>(given: T): T => {
    let text = JSON.stringify(given)
    for (const [word, value] of Object.entries({ ...words, code: String(code) }))
      text = text.replaceAll(`{${word}}`, value)
    return JSON.parse(text) as T
  }
  const space = it.node.space('s')
  space.record('r').set({ status: 'todo', nested: { a: 1 } })
  space.record('r').unset('status')
  space.record('r2').set({ bytes: 1 })
  space.budget('eur').grant(10)
  space.text('text').insert(0, 'hello')
  space.register('gone').set(1)
  space.record('want/vm/vm-1').set({ size: 1 })
  const document = (await it.ask('GET', '/v1/openapi.json', { headers })).body as unknown as Document
  expect(document.openapi).toBe('3.1.0')
  const ajv = new Ajv2020({ strict: false, allErrors: true, formats: { int64: true } })
  const described = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, route]) => [`${method.toUpperCase()} ${path}`, route] as const),
  )
  expect(described.map(([name]) => name).sort()).toEqual(Object.keys(examples).sort())
  expect(described).toHaveLength(routes.length)
  for (const [name, route] of described) {
    const [method = ''] = name.split(' ')
    const { path, asking: given = {} } = filled(examples[name] as (typeof examples)[string])
    const asking = { ...given, headers }
    if (name.endsWith('/watch') || name.startsWith('GET /v1/watch')) {
      const stop = new AbortController()
      const answer = await fetch(it.server.url + path, { headers, signal: stop.signal })
      expect(answer.status).toBe(200)
      expect(Object.keys(route.responses['200']?.content ?? {})).toContain('text/event-stream')
      stop.abort()
      continue
    }
    const answer = await it.ask(method, path, asking)
    expect(answer.status, `${name}: ${JSON.stringify(answer.body)}`).toBeLessThan(300)
    const content = route.responses[String(answer.status)]?.content
    if (name === 'GET /v1/backup') {
      expect(Object.keys(content ?? {})).toEqual(['application/octet-stream'])
      continue
    }
    if (name === 'GET /metrics') {
      expect(answer.body).toEqual({ text: 'skein_cells 1\n' })
      continue
    }
    const { components } = document
    const validate = ajv.compile({ ...content?.['application/json']?.schema, components })
    expect(validate(answer.body), `${name}: ${JSON.stringify(validate.errors)} ${JSON.stringify(answer.body)}`).toBe(
      true,
    )
    // Problems match their schema too.
    const wrong = await it.ask(method, `${path.split('?')[0] ?? ''}?no-such=1`, asking)
    expect(wrong, `${name}`).toMatchObject({ status: 400, body: { code: 'invalid_argument' } })
    const isProblem = ajv.compile({ $ref: '#/components/schemas/Problem', components })
    expect(isProblem(wrong.body), `${JSON.stringify(isProblem.errors)}`).toBe(true)
  }
  // Types that store bytes have JSON answers too.
  for (const path of ['/v1/spaces/s/entries/text?siblings=true', '/v1/spaces/s/entries/text/history']) {
    expect(await it.ask('GET', path, { headers })).toMatchObject({ status: 200 })
  }
})

test('a path that exists refuses other methods, and says which it takes', async () => {
  await using it = await served(await openNode({ memory: true }))
  for (const asking of [{ method: 'PATCH', body: 'x' }, { method: 'QUERY' }]) {
    const answer = await fetch(`${it.server.url}/v1/spaces/s/entries/k`, asking)
    expect([answer.status, answer.headers.get('allow')]).toEqual([405, 'GET, DELETE'])
    expect(await answer.json()).toMatchObject({ code: 'wrong_method' })
  }
  expect((await fetch(`${it.server.url}/v1/nothing`, { method: 'PATCH' })).status).toBe(404)
})

test('the document and the server refuse the same bodies', async () => {
  await using it = await served(await openNode({ memory: true }))
  const { paths, components } = (await it.ask('GET', '/openapi.json')).body as unknown as Document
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
    const { status, body: answer } = await it.ask(method, path.replace('{space}', 's'), { body })
    const { details } = answer as { readonly details?: { readonly argument: string } }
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
