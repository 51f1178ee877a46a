/** Conflicts and rules over HTTP, compared with the library, and the permissions that they require. */
import { expect, test, vi } from 'vitest'
import type { Conflict } from '../resolve/evidence.ts'
import { connect } from '../../../packages/client/connect-from-node.ts'
import type { ActionBody } from '../driver/endpoints.ts'
import { clash, type NodeOpener } from '../../../test/support/node/conflicts/clash.test-kit.ts'
import { until } from '../../../test/support/node/conflicts/node-conflicts.test-kit.ts'
import { TokenStore } from '../../service/auth/tokens.ts'
import { jsonOf } from '../../base/encoding/json.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../../test/support/service/http/stream.test-kit.ts'
import { Decisions } from '../resolve/decisions.ts'
import { defineSpace } from '../../open/define-space.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { nextMillisecond } from '../../../test/support/next-millisecond.ts'

const fleet: NodeOpener = (agent, join) =>
  openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join })

/** The value as JSON transmits it. */
function wired(value: unknown): unknown {
  return JSON.parse(JSON.stringify(jsonOf(value)))
}

const pathOf = ({ id }: Conflict): string => `/v1/conflicts/${id}`

test('[M9] conflicts are listed with their evidence, and read with the history around them', async () => {
  const [node, , conflict] = await clash(fleet)
  await using it = await serveNode(node)
  // Only a conflict that is read by its id has its starting values.
  const { started: _started, ...listed } = conflict
  expect((await it.request('GET', '/v1/conflicts')).body).toEqual({ conflicts: [wired(listed)] })
  const shown = await it.request('GET', `${pathOf(conflict)}?space=s`)
  const { history, ...rest } = shown.body as { history: Record<string, unknown>[] }
  expect(rest).toEqual(wired(conflict))
  expect(history).toEqual(wired(await node.conflicts.history(conflict.id)))
  const dots = conflict.sides.flatMap(({ values }) => values.map(({ dot }) => dot))
  // It contains each side's write, which the other side had not seen.
  expect(history.map(({ dot }) => dot)).toEqual(expect.arrayContaining(dots))
  expect(history.map(({ key, isDisputed, seenBy }) => [key, isDisputed, seenBy])).toEqual([
    ['t-1', true, []],
    ['t-1', true, []],
  ])
})

test('[M9] the history around a conflict shows which sides had seen each change', async () => {
  const [left, right, first] = await clash(fleet)
  const { revision, id } = first
  await left.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  await until(() => (right.conflicts.get(id)?.state === 'closed' ? true : undefined))
  await using it = await serveNode(left)
  const { history } = (await it.request('GET', pathOf(first))).body as {
    history: { seenBy: unknown[]; agent: string }[]
  }
  left.space('s').record('t-1').set({ status: 'later' })
  const after = (await left.conflicts.history(id)) as readonly { readonly seenBy: unknown; readonly agent: string }[]
  expect(after).toHaveLength(history.length + 1)
  // Neither side had seen the later writes.
  expect(after.at(-1)).toMatchObject({ agent: 'agent-a', isDisputed: false, seenBy: [] })
})

test('[M9] after a later write, the history still shows what the colliding writes had seen', async () => {
  const [node, , { id }] = await clash(fleet)
  node.space('s').as({ agent: 'cyd' }).record('t-1').set({ status: 'later' })
  expect(await node.conflicts.history(id)).toMatchObject([
    { agent: 'agent-a', isDisputed: true, seenBy: [] },
    { agent: 'agent-b', isDisputed: true, seenBy: [] },
    { agent: 'cyd', isDisputed: true, seenBy: [] },
  ])
})

test('[M9] reads, lists and watches name the open conflicts of an entry', async () => {
  const [left, right, { id }] = await clash(fleet)
  await using it = await serveNode(left)
  const path = '/v1/spaces/s/entries'
  const space = left.space('s')
  space.record('t-9').set({ status: 'todo' })
  expect((await it.request('GET', `${path}/t-1`)).body).toMatchObject({ conflicts: [id], concurrent: [{}] })
  expect((await it.request('GET', path)).body).toMatchObject({
    entries: [{ key: 't-1', conflicts: [id] }, { key: 't-9' }],
  })
  expect((await it.request('GET', `${path}/t-9`)).body['conflicts']).toBeUndefined()
  expect(space.read('t-1')?.conflicts).toEqual([id])
  expect(space.record('t-1').get().conflicts).toEqual([id])
  await until(() => right.space('s').record('t-1').get().conflicts)
  const watch = space.watch()
  space.record('t-1').set({ note: 'looking' })
  expect((await watch.next()).value).toMatchObject({ key: 't-1', conflict: true })
  await left.conflicts.resolveAll({ choice: { kind: 'keep-last' } })
  expect((await watch.next()).value).toMatchObject({ key: 't-1', conflict: false })
  expect((await it.request('GET', `${path}/t-1`)).body['conflicts']).toBeUndefined()
  expect(space.record('t-1').get().conflicts).toBeUndefined()
  expect(await it.request('GET', `/v1/conflicts/${id}`)).toMatchObject({ body: { state: 'closed' } })
  await until(() => (right.space('s').record('t-1').get().conflicts === undefined ? true : undefined))
})

test('[M9] lists of conflicts have filters, and pages in a stable order', async () => {
  const keys = ['t-1', 't-2', 't-3', 't-4', 't-5']
  const [node] = await clash(fleet, keys)
  await using it = await serveNode(node)
  const list = async (query: string): Promise<{ conflicts: Conflict[]; cursor?: string }> =>
    (await it.request('GET', `/v1/conflicts?${query}`)).body as never
  const { conflicts: all } = await list('space=s')
  const ids = all.map(({ id }) => id)
  expect(ids).toEqual(ids.toSorted())
  expect(all.flatMap((conflict) => conflict.keys).sort()).toEqual(keys)
  const paged: string[] = []
  for (let cursor: string | undefined, pages = 0; pages < 3; pages++) {
    const page = await list(`limit=2${cursor === undefined ? '' : `&cursor=${cursor}`}`)
    paged.push(...page.conflicts.map(({ id }) => id))
    cursor = page.cursor
    expect(cursor === undefined).toBe(pages === 2)
  }
  expect(paged).toEqual(ids)
  expect((await list('prefix=t-3')).conflicts.map((conflict) => conflict.keys)).toEqual([['t-3']])
  expect((await list('rule=effect')).conflicts).toEqual([])
  expect((await list('rule=field')).conflicts).toHaveLength(5)
  expect((await list('severity=medium&overdue=false&stage=open')).conflicts).toHaveLength(5)
  for (const none of ['severity=high', 'overdue=true', 'stage=snoozed', 'owner=ada', 'prefix=x-']) {
    expect((await list(none)).conflicts, none).toEqual([])
  }
  const [first] = all as [Conflict]
  await node.conflicts.resolve(first.id, { revision: first.revision, choice: { kind: 'keep-both' } })
  expect((await list('state=closed')).conflicts.map(({ id }) => id)).toEqual([first.id])
  expect((await list('state=open')).conflicts).toHaveLength(4)
  expect((await list('state=all')).conflicts).toHaveLength(5)
  const read = vi.spyOn(Decisions.prototype, 'evidence').mockClear()
  for (const state of ['all', 'closed']) {
    expect((await list(`state=${state}&id=${first.id.slice(0, 12)}`)).conflicts.map(({ id }) => id)).toEqual([first.id])
  }
  expect(read).toHaveBeenCalledTimes(2)
  expect((await list(`id=${first.id.slice(0, 12)}`)).conflicts).toEqual([])
})

test('conflicts are listed by due time, and stats count who closed them', async () => {
  const [node] = await clash(fleet, ['t-1', 't-2', 't-3', 't-4'])
  await using it = await serveNode(node)
  const list = async (query: string): Promise<{ conflicts: Conflict[]; cursor?: string }> =>
    (await it.request('GET', `/v1/conflicts?sort=due&${query}`)).body as never
  const { conflicts: all } = await list('')
  const [first, second, third, last] = all.map(({ id }) => id) as [string, string, string, string]
  node.conflicts.snooze(first, { forMs: 20 * 86_400_000 })
  node.conflicts.snooze(third, { forMs: 10 * 86_400_000 })
  const page = await list('limit=2')
  const rest = await list(`limit=2&cursor=${page.cursor}`)
  const order = [second, last, third, first]
  expect([...page.conflicts, ...rest.conflicts].map(({ id }) => id)).toEqual(order)
  expect(rest.cursor).toBeUndefined()
  expect((await Array.fromAsync(node.conflicts.list({ sort: 'due' }))).map(({ id }) => id)).toEqual(order)
  await using client = await connect({ node: it.server.url })
  expect((await Array.fromAsync(client.conflicts.list({ sort: 'due' }))).map(({ id }) => id)).toEqual(order)
  const { revision } = all[0] as Conflict
  await node.conflicts.resolve(first, { revision, choice: { kind: 'keep-both' }, agent: 'ann' })
  expect(await client.conflicts.stats()).toMatchObject([{ closed: 1 }])
  expect(await client.conflicts.stats({ since: 0 })).toMatchObject([{ closedBy: { policy: 0, person: 0, agent: 1 } }])
  const later = await client.conflicts.stats({ since: Date.now() + 60_000 })
  expect(later).toMatchObject([{ closedBy: { policy: 0, person: 0, agent: 0 } }])
})

test('a decision to compensate names the side to undo, and an action that this node knows', async () => {
  const undone = Promise.withResolvers<ActionBody>()
  const conflicts = { actions: { back: async (body: ActionBody) => (undone.resolve(body), null) } }
  const [node, , { id, revision }] = await clash((agent, join) =>
    openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join, conflicts }),
  )
  await using it = await serveNode(node)
  expect((await it.request('GET', '/v1/conflicts/actions')).body).toEqual({
    actions: [{ name: 'back', isLocal: true }],
  })
  const choice = { kind: 'compensate', action: 'back', side: 'agent-b' }
  const decide = (other: object) =>
    it.request('POST', `/v1/conflicts/${id}/resolve`, { body: { revision, choice: { ...choice, ...other } } })
  expect((await decide({ side: 'nobody' })).body).toMatchObject({
    code: 'invalid_argument',
  })
  expect((await decide({ action: 'bakc' })).body).toMatchObject({
    code: 'invalid_argument',
    detail: expect.stringContaining('no action bakc, only back') as string,
  })
  expect((await decide({})).status).toBe(200)
  expect((await undone.promise).conflict.decisions.at(-1)?.choice).toEqual(choice)
})

test('[M9] a conflict is resolved by its revision, once, in the name of the caller', async () => {
  const [left, right, conflict] = await clash(fleet)
  await using it = await serveNode(left)
  const { revision } = conflict
  const body = { revision, choice: { kind: 'pick', side: 'agent-b' }, reason: 'asked the customer' }
  const headers = { 'skein-agent': 'person-1' }
  const first = await it.request('POST', `${pathOf(conflict)}/resolve?wait=peers:1`, { body, headers })
  expect(first).toMatchObject({
    status: 200,
    body: { result: 'closed', changed: true, durable: true, reached: { met: true }, conflict: { state: 'closed' } },
  })
  expect(await it.request('POST', `${pathOf(conflict)}/resolve`, { body, headers })).toMatchObject({
    status: 200,
    body: { changed: false },
  })
  const there = await until(() => right.conflicts.get(conflict.id))
  expect(there.decisions).toMatchObject([{ agent: 'person-1', reason: 'asked the customer' }])
  expect(right.space('s').record('t-1').get().value).toEqual({ status: 'done' })
  const other = { ...body, choice: { kind: 'dismiss' } }
  expect(await it.request('POST', `${pathOf(conflict)}/resolve`, { body: other })).toMatchObject({
    status: 409,
    body: { code: 'conflict_closed' },
  })
})

test('[M9] all actions on a conflict work over HTTP and the stream', async () => {
  const [node, , conflict] = await clash(fleet)
  await using it = await serveNode(node)
  const act = async (action: string, body: unknown): Promise<Record<string, unknown>> => {
    const { status, body: answer } = await it.request('POST', `${pathOf(conflict)}/${action}`, {
      body,
      headers: { 'skein-agent': 'ada' },
    })
    expect(status, JSON.stringify(answer)).toBe(200)
    return answer['conflict'] as Record<string, unknown>
  }
  expect(await act('ack', { reason: 'looking' })).toMatchObject({ acknowledged: { agent: 'ada', reason: 'looking' } })
  expect(await act('assign', { to: 'bob' })).toMatchObject({ stage: 'assigned', owner: 'bob' })
  const { revision } = conflict
  const choice = { kind: 'keep-both' }
  expect(await act('propose', { revision, choice, confidence: 0.5 })).toMatchObject({ stage: 'proposed' })
  expect(await act('snooze', { forMs: 60_000 })).toMatchObject({ stage: 'snoozed' })
  expect(await act('snooze', { untilMs: 0 })).toMatchObject({ stage: 'proposed' })
  await using stream = await StreamClient.open(it.server.url)
  const { id } = conflict
  expect(await stream.request({ do: 'watchConflicts', space: 's' })).toMatchObject({ ok: { watching: true } })
  expect(await stream.request({ do: 'assign', conflict: id, to: null })).toMatchObject({
    ok: { changed: true, space: 's' },
  })
  expect(await stream.take((message) => 'event' in message)).toMatchObject({ event: { change: 'assigned', id } })
  expect(await stream.request({ do: 'conflict', conflict: id })).toMatchObject({ ok: { id, stage: 'proposed' } })
  expect(await stream.request({ do: 'conflicts', stage: 'proposed' })).toMatchObject({ ok: { conflicts: [{ id }] } })
  for (const invalid of [
    { do: 'assign', conflict: id },
    { do: 'assign', conflict: id, to: 5 },
    { do: 'resolve', conflict: id, revision, choice: 'dismiss' },
    { do: 'resolve', conflict: id, revision, choice: { kind: 'write', operations: [5] } },
    { do: 'conflicts', colour: 'red' },
    { do: 'watchConflicts', prefix: 'a' },
    { do: 'watchConflicts', space: 5 },
  ]) {
    expect(await stream.request(invalid)).toMatchObject({ problem: { code: 'invalid_argument' } })
  }
  const operations = [{ key: 't-1', type: 'record', op: 'set', fields: { status: 'asked' } }]
  const resolve = { do: 'resolve', conflict: id, revision, choice: { kind: 'write', operations } }
  expect(await stream.request(resolve)).toMatchObject({ ok: { changed: true } })
  expect(await stream.request({ do: 'conflict', conflict: id })).toMatchObject({
    ok: { decisions: [{ choice: { operations } }] },
  })
  expect(node.space('s').record('t-1').get().value).toEqual({ status: 'asked' })
})

test('[M9] the audit log has pages and can be verified', async () => {
  await using folder = await temporaryDir()
  const [node, , { id, revision }] = await clash(fleet)
  node.conflicts.ack(id, { agent: 'ada', reason: 'looking' })
  await node.conflicts.resolve(id, { revision, choice: { kind: 'dismiss' }, agent: 'eve', reason: 'none' })
  const tokens = new TokenStore(folder.path('tokens.json'))
  const { token } = tokens.create({ agent: 'a', grants: [{ space: 's', prefix: '', permissions: ['read'] }] })
  const headers = { authorization: `Bearer ${token}` }
  await using it = await serveNode(node, { tokens })
  const lines: Record<string, unknown>[] = []
  for (let after: number | undefined = 0; after !== undefined;) {
    const path = `/v1/audit?space=s&conflict=${id}&limit=1&after=${after}`
    const page = (await it.request('GET', path, { headers })).body as { lines: typeof lines; after?: number }
    expect(page.lines.length).toBeLessThan(2)
    lines.push(...page.lines)
    after = page.after
  }
  const recorded = lines.map(({ subject: _subject, summary: _summary, ...line }) => line)
  expect(recorded).toEqual(wired(await Array.fromAsync(node.conflicts.audit({ id }))))
  expect(lines.slice(-2)).toMatchObject([
    { what: 'acknowledged', agent: 'ada', summary: 'acknowledged the conflict on t-1' },
    { what: 'closed', agent: 'eve' },
  ])
  const backwards: Record<string, unknown>[] = []
  for (let before: number | undefined = 0; before !== undefined;) {
    const path = `/v1/audit?space=s&conflict=${id}&limit=1&before=${before}`
    const page = (await it.request('GET', path, { headers })).body as { lines: typeof lines; before?: number }
    expect(page.lines.length).toBeLessThan(2)
    backwards.push(...page.lines)
    before = page.before
  }
  expect(backwards).toEqual(lines.toReversed())
  expect((await it.request('GET', '/v1/audit?space=s&before=3&after=1', { headers })).status).toBe(400)
  // The log covers the whole node, so this requires permission on all spaces.
  expect(await it.request('GET', '/v1/audit', { headers })).toMatchObject({ status: 403 })
  expect(await it.request('GET', '/v1/audit/verify', { headers })).toMatchObject({ status: 403 })
  const all = tokens.create({ agent: 'b', grants: [{ space: '*', prefix: '', permissions: ['read'] }] })
  const wide = { authorization: `Bearer ${all.token}` }
  const { body } = await it.request('GET', '/v1/audit/verify', { headers: wide })
  expect(body).toEqual(wired(await node.conflicts.verifyAudit()))
  expect(body).toMatchObject({ isIntact: true })
})

test('[M9] changes of conflicts arrive as server-sent events', async () => {
  const [node, , { id, revision }] = await clash(fleet)
  await using it = await serveNode(node)
  const stop = new AbortController()
  const response = await fetch(`${it.server.url}/v1/conflicts/watch?space=s`, { signal: stop.signal })
  expect(response.headers.get('content-type')).toBe('text/event-stream; charset=utf-8')
  await it.request('POST', `/v1/conflicts/${id}/resolve`, {
    body: { revision, choice: { kind: 'dismiss' }, reason: 'none' },
  })
  let text = ''
  for await (const chunk of response.body as AsyncIterable<Uint8Array>) {
    text += new TextDecoder().decode(chunk)
    if (text.includes('closed')) break
  }
  expect(text).toMatch(/\nevent: conflict\ndata: \{"space":"s","id":"[0-9a-f]{32}",.*"change":"closed"/)
  stop.abort()
  expect(await it.request('GET', '/v1/conflicts/watch?space=nowhere')).toMatchObject({ status: 404 })
})

test('[M9] a token needs permission on all entries of a conflict to read or resolve it', async () => {
  await using folder = await temporaryDir()
  const [node, , conflict] = await clash(fleet, ['t-1', 't-2'])
  const tokens = new TokenStore(folder.path('tokens.json'))
  const grant = (
    permissions: readonly ('read' | 'write' | 'resolve')[],
    prefix: string,
  ): { authorization: string } => ({
    authorization: `Bearer ${tokens.create({ agent: 'agent-7', grants: [{ space: 's', prefix, permissions }] }).token}`,
  })
  const [reader, resolver, unrelated] = [grant(['read'], 't-1'), grant(['read', 'resolve'], ''), grant(['read'], 'x-')]
  await using it = await serveNode(node, { tokens })
  const seen = async (headers: Record<string, string>): Promise<unknown> => {
    const { conflicts } = (await it.request('GET', '/v1/conflicts', { headers })).body as { conflicts: Conflict[] }
    return conflicts.flatMap(({ keys }) => keys).sort()
  }
  expect(await seen(reader)).toEqual(['t-1'])
  expect(await seen(resolver)).toEqual(['t-1', 't-2'])
  expect(await seen(unrelated)).toEqual([])
  expect(await it.request('GET', '/v1/conflicts?space=s', { headers: reader })).toMatchObject({ status: 403 })
  expect(await it.request('GET', pathOf(conflict), { headers: unrelated })).toMatchObject({ status: 403 })
  // A rejection reveals nothing about the entries.
  const conflicts = await Array.fromAsync(node.conflicts.list({ space: 's' }))
  const hidden = conflicts.find(({ keys }) => keys.includes('t-2')) as Conflict
  const rejected = await it.request('GET', pathOf(hidden), { headers: reader })
  expect(rejected).toMatchObject({ status: 403, body: { code: 'forbidden' } })
  expect(JSON.stringify(rejected.body)).not.toContain('t-2')
  const elsewhere = tokens.create({ agent: 'b', grants: [{ space: 'other', permissions: ['read', 'write', 'admin'] }] })
  const outsider = { authorization: `Bearer ${elsewhere.token}` }
  expect(await it.request('GET', pathOf(conflict), { headers: outsider })).toMatchObject({ status: 404 })
  // Spaces that the caller may not know are not scanned: a page might end there, and its cursor would name the space.
  const read = vi.spyOn(Decisions.prototype, 'evidence').mockClear()
  expect(await seen(outsider)).toEqual([])
  expect(read).not.toHaveBeenCalled()
  for (const name of ['s', 'nowhere']) {
    const response = await it.request('GET', `${pathOf(conflict)}?space=${name}`, { headers: outsider })
    expect(response, name).toMatchObject({ status: 403 })
    const rules = { headers: outsider, body: { rules: [], version: 1 } }
    expect(await it.request('PUT', `/v1/spaces/${name}`, rules), name).toMatchObject({ status: 403 })
  }
  const body = { revision: conflict.revision, choice: { kind: 'keep-both' } }
  const resolve = (headers: Record<string, string>) =>
    it.request('POST', `${pathOf(conflict)}/resolve`, { body, headers })
  expect(await resolve(reader)).toMatchObject({ status: 403, body: { code: 'forbidden' } })
  const proposed = await it.request('POST', `${pathOf(conflict)}/propose`, { body, headers: reader })
  expect(proposed.status).toBe(403)
  expect(JSON.stringify(proposed.body)).toContain('must have the write permission on all')
  expect(await resolve({ ...resolver, 'skein-agent': 'somebody' })).toMatchObject({ status: 403 })
  expect(node.conflicts.get(conflict.id)?.state).toBe('open')
  expect(await resolve(resolver)).toMatchObject({ status: 200 })
  expect(node.conflicts.get(conflict.id)?.decisions).toMatchObject([{ agent: 'agent-7' }])
})

test('[M9] a correction requires the permission to write its entries', async () => {
  await using folder = await temporaryDir()
  const [node, , conflict] = await clash(fleet)
  const tokens = new TokenStore(folder.path('tokens.json'))
  const [judge, editor] = ([['resolve'], ['resolve', 'write']] as const).map((permissions) => {
    return { authorization: `Bearer ${tokens.create({ agent: 'eve', grants: [{ space: 's', permissions }] }).token}` }
  })
  await using it = await serveNode(node, { tokens })
  const send = async (action: string, correction: object, headers = {}): Promise<number> => {
    const body = { revision: conflict.revision, choice: { kind: 'write', ...correction } }
    return (await it.request('POST', `${pathOf(conflict)}/${action}`, { body, headers })).status
  }
  const entries = { 't-1': { status: 'paid' } }
  for (const correction of [{ value: 'paid' }, { entries }, { operations: [{ key: 't-1', op: 'delete' }] }])
    for (const action of ['resolve', 'propose']) expect(await send(action, correction, judge)).toBe(403)
  expect(await send('resolve', { entries: { ...entries, other: { a: 1 } } }, editor)).toBe(400)
  expect(await send('resolve', { entries }, editor)).toBe(200)
})

test('conflicts are resolved in bulk, as far as the caller may read and decide them', async () => {
  await using folder = await temporaryDir()
  const [node] = await clash(fleet, ['t-1', 't-2', 't-3', 't-4'])
  await node.space('s').tasks.add('close/7', { input: 7, approve: true })
  const tokens = new TokenStore(folder.path('tokens.json'))
  const grants = [
    ...['t-1', 't-2'].map((prefix) => ({ space: 's', prefix, permissions: ['read', 'resolve'] as const })),
    { space: 's', prefix: 't-3', permissions: ['read', 'write'] as const },
  ]
  const limited = tokens.create({ agent: 'eve', grants })
  const full = tokens.create({ agent: 'ann', grants: [{ space: '*', permissions: ['read', 'resolve'] }] })
  await using it = await serveNode(node, { tokens })
  const resolveAll = ({ token }: typeof full, body: object) =>
    it.request('POST', '/v1/conflicts/resolve', { body, headers: { authorization: `Bearer ${token}` } })
  const choice = { kind: 'pick', side: 'agent-a' }
  expect(await resolveAll(limited, { choice, space: 's' })).toMatchObject({ status: 403 })
  expect(await resolveAll(full, { choice: { kind: 'dismiss' } })).toMatchObject({ status: 400 })
  expect(await resolveAll(full, { choice: { kind: 'write', value: 'yes' } })).toMatchObject({ status: 400 })
  expect((await resolveAll(limited, { choice, reason: 'agreed' })).body).toMatchObject({
    resolved: 2,
    remaining: 1,
    problems: [{ message: 'eve must have the resolve permission on all entries of the conflict' }],
  })
  const closed = await Array.fromAsync(node.conflicts.list({ state: 'closed' }))
  expect(closed.flatMap(({ keys }) => keys).sort()).toEqual(['t-1', 't-2'])
  expect(closed[0]?.decisions).toMatchObject([{ agent: 'eve', reason: 'agreed' }])
  expect(node.space('s').record('t-1').get().value).toEqual({ status: 'todo' })
  const keepBoth = { choice: { kind: 'keep-both' } }
  expect((await resolveAll(full, { ...keepBoth, prefix: 't-3' })).body).toMatchObject({ resolved: 1, remaining: 0 })
  // No bulk choice decides a task.
  expect((await resolveAll(full, keepBoth)).body).toMatchObject({ resolved: 1, remaining: 1 })
  expect((await node.space('s').tasks.get('close/7'))?.state).toBe('escalated')
})

test('[M9] the permissions for a conflict cover its premise and its folded claim', async () => {
  await using folder = await temporaryDir()
  await using left = await fleet('ada', [])
  await using right = await fleet('bob', [])
  left.space('s').record('policy').set({ limit: 'secret' })
  await nextMillisecond()
  right
    .space('s')
    .as({ basedOn: { policy: '' } })
    .record('card/2')
    .set({ paid: true })
  for (const node of [left, right]) {
    node.space('s').claim('lock/card/1').acquire(60_000)
    node.space('s').record('card/1').set({ owner: node.id })
  }
  await using _ = await fleet('cyd', [...left.status().addresses, ...right.status().addresses])
  const list = (): Promise<Conflict[]> => Array.fromAsync(left.conflicts.list())
  await expect
    .poll(async () => (await list()).map(({ keys }) => keys.join(' ')).sort(), { timeout: 10_000 })
    .toEqual(['card/1 lock/card/1', 'card/2 policy'])
  const tokens = new TokenStore(folder.path('tokens.json'))
  const grants = [{ space: 's', prefix: 'card/', permissions: ['read', 'write', 'resolve'] as const }]
  const headers = { authorization: `Bearer ${tokens.create({ agent: 'eve', grants }).token}` }
  await using it = await serveNode(left, { tokens })
  expect((await it.request('GET', '/v1/conflicts', { headers })).body).toEqual({ conflicts: [] })
  const choice = { kind: 'keep-both' }
  for (const conflict of await list()) {
    expect(await it.request('GET', pathOf(conflict), { headers })).toMatchObject({ status: 403 })
    const body = { revision: conflict.revision, choice }
    expect(await it.request('POST', `${pathOf(conflict)}/resolve`, { headers, body })).toMatchObject({ status: 403 })
  }
  const bulk = await it.request('POST', '/v1/conflicts/resolve', { headers, body: { choice } })
  expect(bulk.body).toEqual({ resolved: 0, remaining: 0, problems: [] })
})

test('a declaration reports the entries that its rules flag, and a dry run declares nothing', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { node } = it
  for (const key of ['u/1', 'u/2']) node.space('s').record(key).set({ email: 'ada@example.com' })
  const put = (body: object, name = 's') => it.request('PUT', `/v1/spaces/${name}`, { body })
  const options = { disable: ['text'], lastWriteWins: ['updatedAt'] } as const
  const declaration = { rules: [{ rule: 'unique', field: 'email', hold: true }], ...options } as const
  const { impact } = await node.conflicts.preview('s', defineSpace(declaration))
  expect(impact[0]).toMatchObject({ rule: 'unique', flagged: 2 })
  expect((await put({ ...declaration, dryRun: true })).body).toMatchObject({ impact, rules: { version: 0 } })
  expect(await put({ ...declaration, dryRun: true }, 'nowhere')).toMatchObject({ status: 404 })
  expect(node.replica.find('nowhere')).toBeUndefined()
  expect((await put(declaration)).body).toMatchObject({ impact, rules: { version: 1, ...options } })
  expect((await put(declaration)).body).toMatchObject({ impact: [] })
  expect((await put({ rules: [], dryRun: true })).body).toMatchObject({ rules: { version: 1 } })
})

test('[M7] rules are declared over HTTP, and an older version does not replace them', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const rules = [{ rule: 'effect', prefix: 'refund-', receipt: 'receipt', needsPerson: true }]
  const put = (body: unknown, name = 'orders') => it.request('PUT', `/v1/spaces/${name}`, { body })
  expect(await put({ rules: [{ rule: 'effect' }] })).toMatchObject({ status: 400, body: { code: 'invalid_argument' } })
  expect(await put({ rules: [{ rule: 'none-such' }] })).toMatchObject({ status: 400 })
  expect(await put({ version: 2 })).toMatchObject({ status: 400 })
  // Invalid rules do not create the space.
  expect((await it.request('GET', '/v1/spaces')).body).toEqual({ spaces: [] })
  const created = await put({ rules })
  expect(created).toMatchObject({ status: 201, body: { rules: { version: 1, notEvaluated: [] } } })
  const shown = (await it.request('GET', '/v1/spaces/orders')).body as { rules: { rules: unknown; version: number } }
  expect(shown.rules.rules).toEqual([
    {
      rule: 'effect',
      name: 'effect',
      prefix: 'refund-',
      severity: 'critical',
      hold: true,
      needsPerson: true,
      receipt: 'receipt',
    },
  ])
  expect(await put({ rules })).toMatchObject({ status: 200 })
  expect(await put({ rules: [] })).toMatchObject({ status: 409, body: { code: 'rules_superseded' } })
  // The rules and the escalation policy in a response can be declared again.
  const escalation = {
    approvers: ['person-*'],
    due: { critical: 60_000 },
    policies: [{ name: 'soon', resolution: 'keep-first', rules: ['effect'], afterMs: 1000 }],
  }
  expect(await put({ rules: shown.rules.rules, version: 2, ...escalation })).toMatchObject({
    status: 200,
    body: { rules: { version: 2, ...escalation } },
  })
  const { rules: second } = (await it.request('GET', '/v1/spaces/orders')).body as { rules: Record<string, unknown> }
  const { notEvaluated: _none, ...declared } = second
  expect(await put(declared)).toMatchObject({ status: 200, body: { rules: declared } })
  expect(await put({ rules: [], version: 3, policies: [{ name: 'x', resolution: 'toss' }] })).toMatchObject({
    status: 400,
  })
  expect(await put({ approvers: ['a'] })).toMatchObject({ status: 409 })
  // All that the older version declares is still in force.
  expect(await put({ rules })).toMatchObject({ status: 200, body: { changes: [], rules: { version: 2 } } })
  expect(await put({ rules: [] })).toMatchObject({ status: 409, body: { details: { version: 2 } } })
  expect(await it.request('PUT', '/v1/spaces/plain')).toMatchObject({ status: 201, body: { rules: { version: 0 } } })
})
