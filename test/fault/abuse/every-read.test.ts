/**
 * Two tenants share the past of a fleet. Tokens for one of them call every operation and MCP tool with generated arguments,
 * and keep every kind of watch open. No response may have a marker of the other, and a control with all rights must find
 * them all.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { prng, type Prng } from '../../../src/base/prng.ts'
import { argumentLocations } from '../../../src/service/http/request-mapping.ts'
import { availableToolSets } from '../../../src/service/mcp/tool-sets.ts'
import type { EndpointSpec, Operation } from '../../../src/service/operation.ts'
import { operations, routes, subscriptionNames } from '../../support/daemon-routes.ts'
import { isFullSize, seeds, sized } from '../../support/random-runs.ts'
import { StreamClient } from '../../support/service/http/stream.test-kit.ts'
import { bearerOf } from '../../support/service/token-file.test-kit.ts'
import { marker, type Arguments } from './marked-arguments.ts'
import { hasNews, initialize, mcpHeaders, OpenChannels, rpc } from './open-channels.ts'
import { callsOf, namedKeys } from './tenant-arguments.ts'
import {
  allRights,
  deletedSpaces,
  placesIn,
  rulePrefixes,
  setFields,
  SharedPast,
  sharedSpace,
  startTenantFleet,
  typePrefixes,
  type TenantFleet,
} from './two-tenants.ts'
import type { Keywords } from './worst-inputs.ts'

/** About as many calls of each kind are drawn for one operation. */
const size = sized(4, 24)
const callsInFlight = 8

const taskRanges = ['acme-', 'job/acme/', 'skein:question/acme-'].map((name) => `${sharedSpace}/.skein/task/${name}`)
const ranges = [
  ...[...typePrefixes, ...rulePrefixes].map((prefix) => `${sharedSpace}/${prefix}/acme/`),
  ...deletedSpaces.map((space) => `${space}/rec/acme/`),
  'memory/memory/customers/acme/',
  ...['want', '.skein/seen'].map((prefix) => `cloud/${prefix}/machine/acme/`),
  ...['agent', 'want/agent', 'want/plan', 'hold/agent', '.skein/history/agent'].map(
    (prefix) => `agents/${prefix}/acme-`,
  ),
  ...taskRanges,
]
const on = (permissions: string): string[] => ranges.map((range) => `${permissions}:${range}`)
/** The tokens of acme, the weakest first. */
const tenants = {
  reader: on('read'),
  blind: on('write'),
  writer: on('read,write'),
  worker: on('read,write,work'),
  resolver: on('read,write,work,resolve'),
  owner: on('read,write,work,resolve,admin'),
}

/** Reads through which the control finds no marker. */
const withoutMarkers = [
  // They return a count, a truth value or the state of something that the request names.
  ['hasElement', 'count', 'logCounts', 'taskCounts', 'purged', 'purgedAll', 'explainAgent', 'why_agent'],
  // They are about the fleet, or the declarations of a space.
  ['me', 'peers', 'visibility', 'synced', 'barrier', 'roster', 'joinTokenStatus', 'exportJoinToken', 'checkArbiter'],
  ['sync', 'verify', 'conflictStats', 'space', 'schemas', 'indexes', 'conflictActions', 'verifyAudit', 'benchProgress'],
  // This fleet has no outage, no running undo and no payments.
  ['timeline', 'undoProgress', 'customers'],
].flat()
/** What refuses every call of acme. */
const closedToTenants = [
  // They need a permission on the node.
  [
    'addToRoster',
    'setPeerAddress',
    'forget',
    'leave',
    'joinTokenStatus',
    'rotateJoinToken',
    'exportJoinToken',
    'evict',
  ],
  ['checkArbiter', 'acceptArbiter', 'revoke', 'verifyAudit', 'bench', 'benchProgress', 'stopBench'],
  ['GET /v1/backup', 'GET /metrics'],
  // They need one on the whole space.
  [
    'deleteSpace',
    'dropSpace',
    'sync',
    'verify',
    'createIndex',
    'dropIndex',
    'declare',
    'declareSchemas',
    'listPresence',
  ],
  [
    'reclaimBudgets',
    'conflictStats',
    'audit',
    'undoProgress',
    'embedMemories',
    'drift',
    'customers',
    'resolve_conflict_group',
  ],
  // They need an arbiter, and a login code.
  ['releaseTask', 'POST /v1/codes/redeem'],
].flat()
/** What ends conflicts or erases entries comes last. */
const destructive = ['resolve', 'resolveAll', 'undo', 'purge', 'purgeAll', 'delete']

const nameOf = ({ name, http = '' }: Pick<Operation, 'name' | 'http'>): string => name ?? http
const plainRoutes = routes.filter(
  ({ http }) => !http.includes('/v1/call/') && operations.every((each) => each.http !== http),
)
const isWatch = ({ http }: EndpointSpec): boolean => http?.includes('/watch') === true

type McpCall = (method: string, params: object) => Promise<string>

interface Tool {
  readonly name: string
  readonly inputSchema: Keywords
  readonly annotations?: { readonly readOnlyHint?: boolean }
}

/** What the tokens have been told. */
class Ledger {
  /** By place, the first call that showed its marker to a token of acme. */
  readonly leaks = new Map<string, string>()
  readonly foundByControl = new Set<string>()
  readonly showsMarkers = new Set<string>()
  readonly acceptedForTenant = new Set<string>()
  readonly refusedToTenant = new Set<string>()

  note(agent: string, name: string, args: Arguments, text: string, isAccepted: boolean): void {
    const places = placesIn(text)
    if (agent === 'control') {
      for (const place of places) this.foundByControl.add(place)
      if (places.size > 0) this.showsMarkers.add(name)
      return
    }
    for (const place of places)
      this.leaks.getOrInsert(
        place,
        `${agent}: ${name} ${JSON.stringify(args)}: ${new RegExp(`.{0,200}${place}0.{0,100}`, 's').exec(text)?.[0]}`,
      )
    if (isAccepted) this.acceptedForTenant.add(name)
    else if (/forbidden|unauthenticated/.test(text)) this.refusedToTenant.add(name)
  }
}

/** Makes the generated calls of one token, each over a protocol and at a node that it draws. */
class Sweep {
  readonly #agent: string
  readonly #fleet: TenantFleet
  readonly #past: SharedPast
  readonly #ledger: Ledger
  readonly #random: Prng
  #mcpSession: Promise<McpCall> | undefined
  #count = 0

  constructor(agent: string, fleet: TenantFleet, past: SharedPast, ledger: Ledger, random: Prng) {
    this.#agent = agent
    this.#fleet = fleet
    this.#past = past
    this.#ledger = ledger
    this.#random = random
  }

  async read(): Promise<void> {
    await this.#callOperations(operations.filter(({ repeat }) => repeat === 'read'))
    await this.#callOperations(plainRoutes.filter((route) => !isWatch(route)))
    await this.#callTools(true)
    const { conflicts } = this.#past
    await inBatches(conflicts, ({ id, space }) => this.#post('conflict', { conflict: id, space }))
    const uris = [
      ...namedKeys
        .filter(() => this.#random.chance(size / namedKeys.length))
        .map((key) => `skein://entries/${sharedSpace}/${key}`),
      ...conflicts
        .filter(() => this.#random.chance(size / conflicts.length))
        .map(({ id }) => `skein://conflicts/${id}`),
    ]
    await inBatches(uris, (uri) => this.#mcp('resources/read', 'resources/read', { uri }))
  }

  async write(): Promise<void> {
    const rank = ({ name = '' }: Operation): number => destructive.indexOf(name)
    const writes = operations.filter(({ repeat }) => repeat !== 'read').sort((a, b) => rank(a) - rank(b))
    await this.#callOperations(writes.filter((operation) => rank(operation) < 0))
    await this.#callTools(false)
    await this.#callOperations(writes.filter((operation) => rank(operation) >= 0))
  }

  /** Lists all conflicts and searches all history, which no sample may leave out. */
  async readRecords(): Promise<void> {
    await this.#post('conflicts', { state: 'all', limit: 1000 })
    // A search returns only the first match in each entry.
    for (const text of [marker, 'decision0', 'proposal0'])
      await this.#post('find', { text, history: true, limit: 1000 })
  }

  #callsOf(name: string, schema: Keywords): readonly Arguments[] {
    const calls = callsOf(name, schema, { random: this.#random, size, conflicts: this.#past.conflicts })
    // In the sample, the control makes only the ordinary call about each tenant.
    return this.#agent === 'control' && !isFullSize ? calls.slice(0, 2) : calls
  }

  async #callOperations(all: readonly (EndpointSpec & Partial<Pick<Operation, 'name' | 'repeat'>>)[]): Promise<void> {
    const { urls } = this.#fleet
    const headers = bearerOf(this.#agent)
    await using stream = await StreamClient.open(urls[0], { headers })
    for (const operation of all) {
      const name = nameOf(operation)
      const protocols = [...(operation.name ? ['stream', 'stream', 'call'] : []), ...(operation.http ? ['route'] : [])]
      const call = async (args: Arguments, protocol: string, url: string): Promise<string> => {
        if (protocol === 'call') return this.#post(name, args, url)
        if (protocol === 'route') return this.#fetch(name, args, ...requestOf(url, operation, args))
        const reply = await stream.request({ ...args, do: name })
        const text = JSON.stringify(reply['ok'] ?? reply)
        this.#ledger.note(this.#agent, name, args, text, 'ok' in reply)
        return text
      }
      const calls = this.#callsOf(name, operation.parameters as Keywords).map((generated, at) => ({
        generated,
        protocol: at === 0 ? (protocols[0] ?? '') : this.#random.pick(protocols),
        url: operation.repeat === 'read' && at > 1 ? this.#random.pick(urls) : urls[0],
      }))
      await inBatches(calls, async ({ generated, protocol, url }) => {
        const args = await this.#fillIn(generated)
        const [, cursor] = /"cursor":"([^"]+)"/.exec(await call(args, protocol, url)) ?? []
        if (cursor !== undefined) await call({ ...args, cursor }, protocol, url)
      })
    }
  }

  async #callTools(isReadOnly: boolean): Promise<void> {
    for (const { name, inputSchema, annotations } of await listTools(this.#fleet)) {
      if ((annotations?.readOnlyHint === true) !== isReadOnly) continue
      await inBatches(this.#callsOf(name, inputSchema), async (generated) =>
        this.#mcp(name, 'tools/call', { name, arguments: await this.#fillIn(generated) }),
      )
    }
  }

  async #mcp(name: string, method: string, params: Arguments): Promise<string> {
    const call = await (this.#mcpSession ??= openMcp(this.#fleet, this.#agent))
    const text = await call(method, params)
    this.#ledger.note(this.#agent, name, params, text, text.includes('"result":') && !text.includes('"isError":true'))
    return text
  }

  #post(name: string, args: Arguments, url: string = this.#fleet.urls[0]): Promise<string> {
    return this.#fetch(name, args, `${url}/v1/call/${name}`, 'POST', args)
  }

  async #fetch(name: string, args: Arguments, url: string, method: string, body: unknown): Promise<string> {
    const headers = { ...bearerOf(this.#agent), ...(body !== undefined && { 'content-type': 'application/json' }) }
    const response = await fetch(url, { method, headers, body: JSON.stringify(body) ?? null })
    const text = await response.text()
    expect(response.status, `${name} ${JSON.stringify(args)}: ${text}`).not.toBe(500)
    this.#ledger.note(this.#agent, name, args, text, response.ok)
    return text
  }

  /** Returns the id of a conflict of acme that is open. */
  async #raise(): Promise<string> {
    const [node] = this.#fleet.hosts.nodes
    const key = 'rec/acme/raised'
    const [open] = node.space(sharedSpace).record(key).get().conflicts ?? []
    if (open !== undefined) return open
    void node
      .space(sharedSpace)
      .record(key)
      .set({ by: `${this.#agent} ${++this.#count}` })
    return node.conflicts.raise({ space: sharedSpace, keys: [key], reason: 'of acme' })
  }

  /** Replaces each reference with something that exists, or that it makes for this call. */
  async #fillIn(generated: Arguments): Promise<Arguments> {
    const args: Record<string, unknown> = { ...generated }
    const [node] = this.#fleet.hosts.nodes
    const newTask = (): string => `acme-job/${this.#agent}${++this.#count}`
    const begin = async (): Promise<{ id: string; attempt: string }> => {
      const id = newTask()
      const text = await this.#post('beginTask', { space: sharedSpace, task: id, input: 1, leaseMs: 3_000_000 })
      const [, attempt = 'none'] = /"attempt":"([^"]+)"/.exec(text) ?? []
      this.#past.attempts.set(id, attempt)
      return { id, attempt }
    }
    if (args['conflict'] === '$ownConflict') args['conflict'] = await this.#raise()
    const conflict = typeof args['conflict'] === 'string' ? node.conflicts.get(args['conflict']) : undefined
    const { key: operated, ...operation } = (args['operation'] ?? [args['operations']].flat()[0] ?? {}) as Arguments
    const rival = { email: 'taken', room: 'taken', event: 'taken', pool: 'taken', amount: 30 }
    const ownKey = conflict?.keys.find((key) => key.includes('/acme/') && placesIn(key).size === 0) ?? 'rec/acme/1'
    const references: Readonly<Record<string, () => unknown>> = {
      $new: newTask,
      $running: async () => (await begin()).id,
      $step: begin,
      $agent: () => this.#agent,
      $session: async () => {
        const claim = { name: 'claim_keys', arguments: { keys: args['keys'] } }
        return /s-[0-9a-f]{12}/.exec(await this.#mcp(claim.name, 'tools/call', claim))?.[0]
      },
      $attempt: () => this.#past.attempts.get(String(args['task'])) ?? 'none',
      $start: () => this.#past.start,
      $version: () => node.space(sharedSpace).version(typeof args['key'] === 'string' ? args['key'] : 'rec/acme/1'),
      $incidentStart: () => Date.now() - 600_000,
      $now: Date.now,
      $keyOfOperation: () => operated ?? 'rec/acme/1',
      $revision: () => conflict?.revision ?? 'none',
      $pick: () => ({ kind: 'pick', side: conflict?.sides.at(-1)?.name ?? 'boss' }),
      $violation: () => ({ kind: 'write', entries: { [ownKey]: rival } }),
    }
    for (const [field, value] of Object.entries(args)) {
      if (typeof value !== 'string' || !value.startsWith('$')) continue
      args[field] = await (references[value] ?? (() => 'x'))()
    }
    return 'operation' in args ? { ...args, operation } : args
  }
}

async function inBatches<T>(items: readonly T[], work: (item: T) => Promise<unknown>): Promise<void> {
  // The first is the ordinary call, with which no other may interfere.
  await Promise.all(items.slice(0, 1).map(work))
  for (let from = 1; from < items.length; from += callsInFlight)
    await Promise.all(items.slice(from, from + callsInFlight).map(work))
}

function requestOf(url: string, route: EndpointSpec, args: Arguments): [url: string, method: string, body: unknown] {
  const [method = '', pattern = ''] = route.http?.split(' ') ?? []
  const query = new URLSearchParams()
  let [path, body]: [string, unknown] = [pattern, undefined]
  for (const { argument, in: where, name } of argumentLocations(route)) {
    const value = args[argument]
    if (value === undefined) continue
    const text = typeof value === 'string' ? value : Array.isArray(value) ? value.join() : JSON.stringify(value)
    if (where === 'path') path = path.replace(`{${name}}`, encodeURIComponent(text))
    else if (where === 'body') body = route.body === argument ? value : { ...(body as object), [argument]: value }
    else if (where === 'query') query.set(name, text)
  }
  return [`${url}${path}?${String(query)}`, method, body]
}

/** Opens a session with all tool sets, and returns a function that sends a request in it. */
async function openMcp({ hosts, urls }: TenantFleet, agent: string): Promise<McpCall> {
  const sets = [...availableToolSets(hosts.nodes[0].plugins).keys()].join()
  const url = `${urls[0]}/mcp?tools=${sets.replace('memory', 'memory:memory')}&space=${sharedSpace}`
  const headers = { ...bearerOf(agent), ...mcpHeaders }
  const opened = await fetch(url, { method: 'POST', headers, body: rpc('initialize', initialize) })
  await opened.text()
  const session = { ...headers, 'mcp-session-id': opened.headers.get('mcp-session-id') ?? '' }
  return async (method, params) =>
    (await fetch(url, { method: 'POST', headers: session, body: rpc(method, params) })).text()
}

async function listTools(fleet: TenantFleet): Promise<readonly Tool[]> {
  const call = await openMcp(fleet, 'boss')
  const [json = ''] = /\{.*\}/.exec(await call('tools/list', {})) ?? []
  return (JSON.parse(json) as { result: { tools: Tool[] } }).result.tools
}

/** Returns the spaces, and the versions of the entries that are zeta's alone. */
async function stateOfZeta({ hosts }: TenantFleet): Promise<readonly string[]> {
  const [node] = hosts.nodes
  const state: string[] = []
  for (const { name } of node.replica.spaces) {
    state.push(name)
    for await (const { key } of node.space(name).entries())
      if (name === 'vault' || key.includes('zeta')) state.push(`${name} ${key} ${node.space(name).version(key)}`)
  }
  return state.sort()
}

/** Changes something of zeta that each kind of channel carries. */
async function makeNews({ boss, mark }: TenantFleet, agents: readonly string[]): Promise<void> {
  const news = mark('news')
  await boss('transact', {
    operations: [
      ...['acme', 'zeta'].map((tenant) => setFields(`rec/${tenant}/1`, { name: tenant === 'zeta' ? news : 'news' })),
      { key: 'text/zeta/1', type: 'text', op: 'insert', at: 0, text: ` ${news} ` },
      { key: 'doc/zeta/1', type: 'doc', op: 'set', path: ['title'], value: news },
    ],
  })
  await boss('setPresence', { value: { doing: news } })
  await boss('raise', { keys: ['count/zeta/1', 'set/zeta/1'], reason: news })
  for (const agent of agents) await boss('addTask', { task: `zeta-${agent}/1`, input: news })
}

/** Narrows a token with all rights while it follows zeta. Returns the names of the channels, all of which work for the control. */
async function narrowWhileOpen(fleet: TenantFleet, past: SharedPast, ledger: Ledger): Promise<readonly string[]> {
  const open = (agent: string): OpenChannels => new OpenChannels(fleet.urls[0], agent)
  await using control = open('control')
  await using narrowed = open('narrowed')
  await using owner = open('owner')
  const all = [control, narrowed, owner]
  for (const channels of all) await channels.follow('zeta', past.start)
  const { token: since } = await fleet.boss<{ token: string }>('changes')
  const countWatches = (): number =>
    fleet.server.usage().find(({ resource, caller }) => resource === 'watches' && caller.includes('narrowed'))?.count ??
    0
  const watches = countWatches()
  for (const channels of all) channels.wait('zeta', since)
  await expect.poll(countWatches).toBe(watches + 2)

  fleet.file.grant({ narrowed: tenants.owner })
  // The nodes run in this process, so their timers fire before this one, however slow the machine is.
  await sleep(1000)
  for (const channel of [...control.all, ...narrowed.all]) channel.text = ''
  await makeNews(fleet, ['control', 'narrowed', 'owner'])
  const namesOf = (channels: OpenChannels, isNews: boolean): string[] =>
    channels.all.filter((channel) => hasNews(channel) === isNews).map(({ name }) => name)
  await expect.poll(() => namesOf(control, false)).toEqual([])
  await fleet.hosts.converged()
  expect.soft(namesOf(narrowed, true), 'after the token was narrowed').toEqual([])
  expect.soft(namesOf(owner, true), 'with a token that was always narrow').toEqual([])
  for (const { name, text } of owner.all) ledger.note('owner', name, {}, text, false)
  return namesOf(control, true)
}

/** A new operation or tool fails here until the past and the arguments reach it, or one of the lists names it. */
function checkCoverage({ showsMarkers, acceptedForTenant, refusedToTenant }: Ledger, tools: readonly Tool[]): void {
  const reads = [
    ...operations.filter(({ repeat }) => repeat === 'read'),
    ...tools.filter(({ annotations }) => annotations?.readOnlyHint === true),
  ].map(nameOf)
  const blind = reads.filter((name) => !showsMarkers.has(name) && !withoutMarkers.includes(name))
  expect.soft(blind, 'reads through which the control found no marker').toEqual([])
  const isCovered = (name: string): boolean =>
    acceptedForTenant.has(name) || (refusedToTenant.has(name) && closedToTenants.includes(name))
  const all = [...operations, ...plainRoutes.filter((route) => !isWatch(route)), ...tools].map(nameOf)
  expect
    .soft(
      all.filter((name) => !isCovered(name)),
      'operations that accepted no call of acme',
    )
    .toEqual([])
}

test.each(seeds(1, 3))(
  "no token for one tenant's prefixes reads a text of another (seed %i)",
  { timeout: 1_800_000 },
  async (seed) => {
    await using fleet = await startTenantFleet({ ...tenants, control: allRights, narrowed: allRights })
    const past = new SharedPast(fleet)
    await past.live()
    const ledger = new Ledger()
    const random = prng(seed)
    const sweepOf = (agent: string): Sweep => new Sweep(agent, fleet, past, ledger, random)

    const control = sweepOf('control')
    await control.readRecords()
    await control.read()
    // A search returns one match for each entry, so some values that were replaced must be asked for by name.
    for (const place of fleet.planted.difference(ledger.foundByControl)) {
      const found = await fleet.boss('find', { text: fleet.mark(place), history: true }, null)
      ledger.note('control', 'find', {}, JSON.stringify(found), true)
    }
    expect.soft([...fleet.planted.difference(ledger.foundByControl)], 'markers that the control missed').toEqual([])

    const before = await stateOfZeta(fleet)
    await using ownChannels = new OpenChannels(fleet.urls[0], 'owner')
    await ownChannels.follow('acme', past.start)
    await ownChannels.mix(past.start)
    for (const sweep of sized(['owner'], ['reader', 'owner']).map(sweepOf)) {
      await sweep.readRecords()
      await sweep.read()
    }
    for (const sweep of sized(['owner'], Object.keys(tenants)).map(sweepOf)) {
      await sweep.write()
      // Its own reports and decisions may have opened records of zeta's past.
      await sweep.readRecords()
      if (isFullSize) await sweep.read()
    }
    expect.soft(await stateOfZeta(fleet)).toEqual(before)

    const followed = (await narrowWhileOpen(fleet, past, ledger)).map((name) => name.split(':')[0])
    for (const { name, text } of ownChannels.all) ledger.note('owner', name, {}, text, false)
    expect.soft(Object.fromEntries(ledger.leaks)).toEqual({})
    const watches = [...subscriptionNames, ...plainRoutes.filter(isWatch).map(nameOf)]
    expect
      .soft(
        watches.filter((name) => !followed.includes(name)),
        'watches that no channel follows',
      )
      .toEqual([])
    checkCoverage(ledger, await listTools(fleet))
  },
)
