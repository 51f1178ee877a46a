/** Notifications, resolvers and actions for conflicts, tested with real HTTP servers and local commands. */
import { createHmac } from 'node:crypto'
import dns from 'node:dns'
import { chmod, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { createServer, type IncomingHttpHeaders, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo, LookupFunction } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { record } from '../../crdt/types/record.ts'
import { History, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { ConflictJob } from '../resolve/conflict-jobs.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { openWsTransport } from '../../transport/ws.ts'
import { conflictFleet, until } from '../../../test/support/node/conflicts/node-conflicts.test-kit.ts'
import type { Value } from '../../base/encoding/value.ts'
import { openNode } from '../../open/open.ts'
import { defineSpace } from '../../open/define-space.ts'
import type { SkeinNode } from '../../node/node.ts'
import { isPublic } from '../../egress/ssrf-guard.ts'
import { BreakerOpen, EndpointCaller, defaultCallLimits, type CallLimits } from '../../egress/retrying-caller.ts'
import { ConflictNotifier, type NotifierHost } from './notifier.ts'
import type { Endpoints, NotificationBody, ResolverBody, ResolverResponse } from './endpoints.ts'
import { NonRetryableError, callEndpoint, type Endpoint } from '../../egress/call-endpoint.ts'
import { endpointsOf } from './endpoint-options.ts'
import { graceMs } from '../../base/rendezvous.ts'
import { eventually, nodePair } from '../../../test/support/node/conflicts/meaning.test-kit.ts'
import { conflictsOf } from '../protocol.ts'

const { clash } = conflictFleet({
  store: openMemoryStore,
  transport: () => openWsTransport({ listen: ['ws://127.0.0.1:0'] }),
})

const quick: CallLimits = { ...defaultCallLimits, timeoutMs: 20_000, backoffMs: 1, maxBackoffMs: 5, attempts: 4 }

interface ReceivedRequest {
  readonly headers: IncomingHttpHeaders
  readonly text: string
  readonly body: NotificationBody
}

/** Starts a webhook receiver. `respond` sends the response to each request. */
async function receiver(
  respond: (response: ServerResponse, count: number) => void,
): Promise<[string, ReceivedRequest[], Server]> {
  const requests: ReceivedRequest[] = []
  const server = createServer((request, response) => {
    const pieces: Buffer[] = []
    request.on('data', (piece: Buffer) => pieces.push(piece))
    request.on('end', () => {
      const text = Buffer.concat(pieces).toString()
      requests.push({ headers: request.headers, text, body: JSON.parse(text) as NotificationBody })
      respond(response, requests.length)
    })
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => {
    server.closeAllConnections()
    server.close()
  })
  return [`http://127.0.0.1:${(server.address() as AddressInfo).port}/hook`, requests, server]
}

function ok(response: ServerResponse): void {
  response.end('{"ok":true}')
}

async function calling(endpoint: Endpoint, limits: CallLimits = quick): Promise<unknown> {
  return new EndpointCaller(endpoint, limits, Date.now).call('key-1', { hello: 1 }, new AbortController().signal)
}

test('[M24] three nodes call a webhook once, signed and with all evidence', async () => {
  const [url, requests] = await receiver(ok)
  const secret = 'sixteen characters'
  const endpoints = endpointsOf({
    targets: [{ name: 'team', url, secret, allowPrivate: true }],
    consoleUrl: 'https://skein.example/console',
  })
  const [left, right, { id }] = await clash(endpoints)
  await until(() => left.conflicts.get(id)?.notifications.find(({ state }) => state === 'done'))
  await until(() => right.conflicts.get(id)?.notifications.find(({ state }) => state === 'done'))
  expect(requests).toHaveLength(1)
  const [{ headers, text, body }] = requests as [ReceivedRequest]
  expect(body).toMatchObject({
    event: 'conflict',
    target: 'team',
    level: 0,
    dedupKey: expect.stringMatching(/^[0-9a-f]{32}$/) as string,
    url: expect.stringMatching(new RegExp(`^https://skein.example/console/#/conflict/${id}\\?space=\\w+$`)) as string,
    text: expect.stringMatching(/^[^:]+: agent-a and agent-b set status of t-1 to different values\./) as string,
    conflict: {
      id,
      kind: 'field',
      duplicateRisk: 'none',
      advice:
        'Pick a side, which wins in the fields that collide, or write the right values. Until then the newer value is visible.',
      keys: ['t-1'],
      sides: [{ agent: 'agent-a', result: [{ value: { status: 'todo' } }] }, { agent: 'agent-b' }],
      current: [{ key: 't-1' }],
      history: [{ agent: 'agent-a', isDisputed: true }, { agent: 'agent-b' }],
    },
  })
  const [, at, signature] = /^t=(\d+),v1=([0-9a-f]{64})$/.exec(String(headers['skein-signature'])) ?? []
  expect(signature).toBe(createHmac('sha256', secret).update(`${at}.${text}`).digest('hex'))
  expect(headers['idempotency-key']).toMatch(/^[0-9a-f]{32}$/)
})

/** Both nodes write the entry `t` in one turn of the event loop, and so concurrently. */
function collide(nodes: readonly SkeinNode[], round: number): void {
  for (const node of nodes)
    node
      .space('s')
      .record('t')
      .set({ status: `${node.settings.agent} ${round}` })
}

async function whenNotified(nodes: readonly SkeinNode[], round: number): Promise<void> {
  for (const node of nodes) {
    const sides = [0, 1].map(() => ({ values: [{ value: expect.stringContaining(` ${round}`) as string }] }))
    await expect
      .poll(() => Array.fromAsync(node.conflicts.list()), eventually)
      .toMatchObject([{ sides, notifications: [{ state: 'done' }] }])
  }
}

/** Longer than the second of two nodes waits for its turn. */
const turnMs = graceMs + 1_000

test(
  '[M24] each incident on an entry is notified once, and no job is left when the last has ended',
  { tags: 'nightly' },
  async () => {
    const received: NotificationBody[] = []
    const { nodes } = await nodePair({
      rules: [],
      conflicts: { targets: [{ notify: (notice) => void received.push(notice) }] },
    })
    for (const round of [1, 2, 3]) {
      // The second incident follows a deletion, and the third a decision.
      if (round === 2) nodes[0].space('s').delete('t')
      if (round === 3) await nodes[0].conflicts.resolveAll({ choice: { kind: 'keep-last' } })
      await nodes[0].synced({ peers: 1 })
      collide(nodes, round)
      await whenNotified(nodes, round)
      // No node still waits for its turn, and a job that one has claimed meanwhile has ended.
      const idleMs = () => Math.min(...nodes.map(({ machine }) => conflictsOf(machine).jobs.wakeAt)) - Date.now()
      await expect.poll(idleMs, eventually).toBeGreaterThan(turnMs)
      await whenNotified(nodes, round)
      expect(received).toHaveLength(round)
    }
    expect(new Set(received.map(({ dedupKey }) => dedupKey)).size).toBe(3)
    nodes[0].space('s').delete('t')
    await expect.poll(() => nodes.map(({ machine }) => conflictsOf(machine).jobs.size), eventually).toEqual([0, 0])
  },
)

test('[M24] the end of a slow notification does not disturb that of the next incident', async () => {
  const calls: (() => void)[] = []
  const notify = (): Promise<void> => new Promise((resolve) => calls.push(resolve))
  const { nodes } = await nodePair({ rules: [], conflicts: { targets: [{ notify }] } })
  for (const round of [1, 2]) {
    nodes[0].space('s').delete('t')
    await nodes[0].synced({ peers: 1 })
    collide(nodes, round)
    await expect.poll(() => calls, eventually).toHaveLength(round)
  }
  calls[0]?.()
  await sleep(turnMs)
  calls[1]?.()
  expect(calls).toHaveLength(2)
  await whenNotified(nodes, 2)
})

test('[M24] neither a node that joins nor one that restarts repeats a notification', { tags: 'nightly' }, async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-notified-'))
  onTestFinished(() => rm(dir, { recursive: true }))
  const received: NotificationBody[] = []
  const conflicts = { targets: [{ notify: (notice: NotificationBody) => void received.push(notice) }] }
  const options = { listen: 'ws://127.0.0.1:0', conflicts }
  const keys = Array.from('abcdefghijkl', (letter) => `${letter}/1`)
  const notified = (): number =>
    received.reduce((sum, notice) => sum + (notice.event === 'conflicts' ? notice.count : 1), 0)
  const isDone = async (node: SkeinNode): Promise<void> => {
    const done = keys.map(() => ({ notifications: [{ state: 'done' }] }))
    await expect.poll(() => Array.fromAsync(node.conflicts.list()), eventually).toMatchObject(done)
  }
  {
    await using first = await openNode({ dir, ...options })
    const space = first.space('s', defineSpace({ rules: [{ rule: 'effect', receipt: 'receipt' }] }))
    for (const key of keys) for (const receipt of ['r1', 'r2']) space.record(key).set({ receipt })
    await isDone(first)
  }
  await using restarted = await openNode({ dir, ...options })
  await using joined = await openNode({ memory: true, ...options, join: restarted.status().addresses })
  await isDone(joined)
  await sleep(turnMs)
  expect(notified()).toBe(keys.length)
})

test('[M24] a failed call is retried under the same key, and a rejected one is not', async () => {
  const [url, requests] = await receiver((response, count) => {
    response.statusCode = count < 3 ? 503 : 200
    ok(response)
  })
  const webhook = { kind: 'webhook', url, allowPrivate: true } as const
  expect(await calling(webhook)).toEqual({ ok: true })
  expect(new Set(requests.map(({ headers }) => headers['idempotency-key']))).toEqual(new Set(['key-1']))
  expect(requests).toHaveLength(3)
  const [never, rejectedRequests] = await receiver((response) => {
    response.statusCode = 404
    response.end()
  })
  await expect(calling({ ...webhook, url: never })).rejects.toThrow(NonRetryableError)
  expect(rejectedRequests).toHaveLength(1)
})

test('[M26] a receiver that hangs, sends too much or redirects is a failure', async () => {
  const [hanging] = await receiver(() => undefined)
  const webhook = { kind: 'webhook', url: hanging, allowPrivate: true } as const
  const once = { ...quick, attempts: 1, timeoutMs: 50 }
  await expect(calling(webhook, once)).rejects.toThrow(/aborted|timeout/i)
  const [flooding] = await receiver((response) => {
    response.on('error', () => undefined)
    for (let at = 0; at < 64; at++) response.write('x'.repeat(65_536))
  })
  await expect(calling({ ...webhook, url: flooding }, { ...once, timeoutMs: 20_000 })).rejects.toThrow(
    /exceeds \d+ bytes/,
  )
  const [inner, reached] = await receiver(ok)
  const [redirecting] = await receiver((response) => {
    response.writeHead(302, { location: inner }).end()
  })
  await expect(calling({ ...webhook, url: redirecting })).rejects.toThrow(/responded with status 302/)
  expect(reached).toHaveLength(0)
})

test('[M26] no request goes to a private address unless that is allowed', async () => {
  const [url, requests] = await receiver(ok)
  const { port } = new URL(url)
  for (const host of ['127.0.0.1', 'localhost', '2130706433', '0x7f.1', '[::1]', '[::ffff:127.0.0.1]', '0.0.0.0']) {
    const endpoint = { kind: 'webhook', url: `http://${host}:${port}/` } as const
    await expect(calling(endpoint, { ...quick, attempts: 1 }), host).rejects.toThrow(/not a public address/)
  }
  expect(requests).toHaveLength(0)
})

test('[M26] no request goes to a public name that resolves to a private address', async () => {
  const [url, requests] = await receiver(ok)
  const toLoopback: LookupFunction = (_name, _options, done) => done(null, [{ address: '127.0.0.1', family: 4 }])
  using _ = vi.spyOn(dns, 'lookup').mockImplementation(toLoopback as never)
  const endpoint = { kind: 'webhook', url: url.replace('127.0.0.1', 'hooks.example.com') } as const
  await expect(calling(endpoint, { ...quick, attempts: 1 })).rejects.toThrow('hooks.example.com (127.0.0.1)')
  expect(requests).toHaveLength(0)
})

test('[M26] public and private addresses are distinguished', () => {
  for (const address of ['8.8.8.8', '1.1.1.1', '2606:4700::1111', '::ffff:8.8.8.8', '172.32.0.1']) {
    expect(isPublic(address), address).toBe(true)
  }
  const inner = ['10.1.2.3', '172.16.0.1', '192.168.1.1', '169.254.169.254', '100.64.1.1', '127.9.9.9', '0.0.0.0']
  const others = [
    '::',
    '::1',
    'fe80::1%eth0',
    'fd00::1',
    '::ffff:10.0.0.1',
    '::10.0.0.1',
    '64:ff9b::a00:1',
    '2002:a00:1::',
  ]
  for (const address of [...inner, ...others, '224.0.0.1', '255.255.255.255', 'ff02::1', 'no address', '']) {
    expect(isPublic(address), address).toBe(false)
  }
})

test('[M26] the circuit breaker opens after several failures and closes again later', async () => {
  let nowMs = 0
  let calls = 0
  let isDead = true
  const endpoint: Endpoint = {
    kind: 'function',
    call: () => {
      calls++
      if (isDead) throw new Error('dead')
      return 'alive'
    },
  }
  const caller = new EndpointCaller(
    endpoint,
    { ...quick, attempts: 1, breakerThreshold: 3, breakerResetMs: 1_000 },
    Date.now,
    () => nowMs,
  )
  const call = (): Promise<unknown> => caller.call('k', {}, new AbortController().signal)
  for (let at = 0; at < 3; at++) await expect(call()).rejects.toThrow('dead')
  await expect(call()).rejects.toThrow(BreakerOpen)
  expect(calls).toBe(3)
  nowMs = 1_000
  await expect(call()).rejects.toThrow('dead')
  await expect(call()).rejects.toThrow(BreakerOpen)
  nowMs = 2_000
  isDead = false
  expect(await call()).toBe('alive')
  expect(await call()).toBe('alive')
  expect(calls).toBe(6)
})

test('[M26] a running call waits for the circuit breaker and then returns the response', async () => {
  let calls = 0
  const endpoint: Endpoint = {
    kind: 'function',
    call: () => {
      if (++calls < 4) throw new Error(`dead ${calls}`)
      return 'alive'
    },
  }
  const limits = { ...quick, breakerThreshold: 2, breakerResetMs: 20 }
  await expect(calling(endpoint, { ...limits, attempts: 3 })).rejects.toThrow('dead 3')
  calls = 0
  expect(await calling(endpoint, limits)).toBe('alive')
})

async function program(text: string): Promise<string> {
  const dir = await mkdtemp(join(tmpdir(), 'skein-command-'))
  onTestFinished(() => rm(dir, { recursive: true }))
  const path = join(dir, 'program')
  await writeFile(path, `#!${process.execPath}\n${text}`)
  await chmod(path, 0o755)
  return path
}

test('[M26] a command that fails, hangs or sends too much ends with an error', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows does not run scripts by their shebang')
  const request = { key: 'k 1', body: { a: 1 }, timeoutMs: 20_000, signal: new AbortController().signal, now: Date.now }
  const echo = await program(
    'let t = ""; process.stdin.on("data", (d) => (t += d)).on("end", () => console.log(JSON.stringify({ t, key: process.env.SKEIN_KEY, args: process.argv.slice(2), home: process.env.HOME })))',
  )
  const response = await callEndpoint({ kind: 'command', command: [echo, '--x', '; rm'] }, request)
  expect(response).toEqual({ t: '{"a":1}', key: 'k 1', args: ['--x', '; rm'] })
  const failing = await program('process.exit(3)')
  await expect(callEndpoint({ kind: 'command', command: [failing] }, request)).rejects.toThrow('exited with 3')
  await expect(callEndpoint({ kind: 'command', command: ['/nowhere'] }, request)).rejects.toThrow('ENOENT')
  const hanging = await program('setInterval(() => {}, 1000)')
  const soon = { ...request, timeoutMs: 300 }
  await expect(callEndpoint({ kind: 'command', command: [hanging] }, soon)).rejects.toThrow(/aborted|timeout/i)
  const flooding = await program(
    'const flood = () => { while (process.stdout.write("x".repeat(65536))); process.stdout.once("drain", flood) }; flood()',
  )
  await expect(callEndpoint({ kind: 'command', command: [flooding] }, request)).rejects.toThrow('the response exceeds')
})

test('[M26] bytes that a command returns as it got them are bytes again', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows does not run scripts by their shebang')
  const body = { scan: Uint8Array.of(0, 255), alike: { $base64: 'AP8=' } }
  const request = { key: 'k', body, timeoutMs: 20_000, signal: new AbortController().signal, now: Date.now }
  const echo = await program('process.stdin.pipe(process.stdout)')
  expect(await callEndpoint({ kind: 'command', command: [echo] }, request)).toEqual(body)
})

test('[M26] a command is stopped together with its child processes', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows does not run scripts by their shebang')
  const stop = new AbortController()
  const { promise: ended, resolve } = Promise.withResolvers<void>()
  const [url] = await receiver((response) => {
    response.on('close', resolve)
    stop.abort(new Error('enough'))
  })
  const path = await program(
    `const inner = 'require("node:http").request(process.argv[1], { method: "POST" }).end("{}")'
    require("node:child_process").spawn(process.execPath, ["-e", inner, process.argv[2]], { stdio: "inherit" })`,
  )
  const request = { key: 'k', body: {}, timeoutMs: 60_000, signal: stop.signal, now: Date.now }
  await expect(callEndpoint({ kind: 'command', command: [path, url] }, request)).rejects.toThrow('enough')
  await ended
})

test('[M26] a function that never returns is abandoned after the timeout', async () => {
  const endpoint: Endpoint = { kind: 'function', call: () => new Promise(() => undefined) }
  await expect(calling(endpoint, { ...quick, attempts: 1, timeoutMs: 20 })).rejects.toThrow(/aborted|timeout/i)
})

const withResolver = defineSpace({
  rules: [{ rule: 'field' }],
  policies: [{ name: 'sure', resolution: 'accept', resolver: 'model', confidence: 0.8 }],
})

test("[M23] a resolver's proposal closes the conflict on all nodes", async () => {
  let calls = 0
  const endpoints = endpointsOf({
    resolvers: {
      model: ({ conflict }) => {
        calls++
        return {
          choice: { kind: 'pick', side: conflict.sides[0]?.name ?? '' },
          confidence: 0.9,
          reason: 'the ledger says so',
        }
      },
    },
  })
  const [left, right, { id }] = await clash(endpoints, withResolver)
  for (const node of [left, right]) {
    const closed = await until(() => {
      const conflict = node.conflicts.get(id)
      return conflict?.state === 'closed' ? conflict : undefined
    })
    expect(closed.decisions).toMatchObject([{ agent: 'policy:sure', choice: { kind: 'pick' } }])
    expect(closed.proposals).toMatchObject([{ agent: 'resolver:model', confidence: 0.9 }])
  }
  expect(calls).toBe(1)
})

test('[M23] a resolver has one call at a time, and is called again if its proposal has become stale', async () => {
  const asked: string[] = []
  const changed = Promise.withResolvers<void>()
  const model = async ({ conflict }: ResolverBody): Promise<ResolverResponse> => {
    asked.push(conflict.summary)
    await changed.promise
    return { choice: { kind: 'keep-both' } }
  }
  const policies = [{ name: 'sure', resolution: 'accept', resolver: 'model' }] as const
  const { nodes } = await nodePair({ rules: [], policies, conflicts: { resolvers: { model } } })
  collide(nodes, 1)
  await until(() => asked[0])
  for (const node of nodes) node.space('s').record('t').set({ title: node.settings.agent })
  await sleep(turnMs)
  expect(asked).toHaveLength(1)
  changed.resolve()
  await expect
    .poll(() => Array.fromAsync(nodes[0].conflicts.list({ state: 'closed' })), eventually)
    .toMatchObject([{ decisions: [{ agent: 'policy:sure' }] }])
  expect(asked).toEqual([expect.not.stringContaining('title'), expect.stringContaining('title')])
})

test("[M23] a target is notified if the resolver's response is invalid", { tags: 'nightly' }, async () => {
  for (const nonsense of [undefined, 7, { choice: { kind: 'pick' } }, { choice: { kind: 'dismiss' }, confidence: 7 }]) {
    const received: NotificationBody[] = []
    const endpoints = endpointsOf({
      resolvers: { model: () => nonsense as never },
      targets: [{ notify: (notice) => void received.push(notice) }],
      limits: { attempts: 1 },
    })
    const [left, , { id }] = await clash(endpoints, withResolver)
    await until(() => (received.length > 0 ? received : undefined))
    expect(left.conflicts.get(id)?.proposals).toEqual([])
  }
})

test(
  '[M23] a proposal that does not fit the conflict or is not well-formed text is a failure',
  { tags: 'nightly' },
  async () => {
    const received: NotificationBody[] = []
    const responses = [
      { choice: { kind: 'compensate', action: { any: 1 } } },
      { choice: { kind: 'dismiss' }, reason: 'half \ud83d' },
      new Error(`${'x'.repeat(499)}\u{1f600}`),
    ]
    for (const response of responses) {
      const endpoints = endpointsOf({
        resolvers: {
          model: () => {
            if (response instanceof Error) throw response
            return response as never
          },
        },
        targets: [{ notify: (notice) => void received.push(notice) }],
        limits: { attempts: 1 },
      })
      received.length = 0
      await clash(endpoints, withResolver)
      await until(() => (received.length > 0 ? received : undefined))
    }
  },
)

test('[M25] a failed action is escalated', async () => {
  const received: NotificationBody[] = []
  const endpoints = endpointsOf({
    actions: { 'refund back': () => Promise.reject(new Error('no such order')) },
    targets: [{ notify: (notice) => void received.push(notice) }],
    limits: { attempts: 1 },
  })
  const [left, , { id, revision }] = await clash(endpoints)
  await left.conflicts.resolve(id, { revision, choice: { kind: 'compensate', action: 'refund back' } })
  const isEscalation = (notice: NotificationBody): boolean =>
    notice.event === 'conflict' && notice.conflict.task?.escalation?.options.includes('repeat') === true
  await until(() => received.find(isEscalation))
  const { failure } = await until(() => left.conflicts.get(id)?.compensations.find(({ state }) => state === 'failed'))
  expect(failure).toBe('no such order')
})

function hostOf(site: Site, history: History): NotifierHost {
  return {
    conflicts: site.conflicts,
    endpoints: endpointsOf({}),
    now: () => history.nowMs,
    find: () => site.space,
    history: () => Promise.resolve([]),
    stored: () => Promise.resolve(),
    wrote: () => undefined,
    step: () => undefined,
    jobEnded: () => undefined,
  }
}

test('[M24] a node that takes over its own job sends the notification once', async () => {
  const history = new History(1, { targets: 1, resolvers: new Set(), actions: new Set() })
  const [site] = history.sites as [Site]
  site.declare([{ rule: 'effect', receipt: 'receipt' }])
  for (const agent of ['ada', 'ben']) site.write('t-1', record, 'set', { fields: { receipt: agent } }, agent)
  while (site.jobs.length === 0) {
    site.due()
    site.commit()
    history.nowMs += 1_000
  }
  const received: NotificationBody[] = []
  const driver = new ConflictNotifier({
    ...hostOf(site, history),
    endpoints: endpointsOf({ targets: [{ notify: (notice) => void received.push(notice) }] }),
  })
  onTestFinished(() => driver.stop())
  for (let time = 0; time < 2; time++) void driver.enqueue(site.jobs[0] as ConflictJob, 0)
  await until(() => received[0])
  await new Promise((resolve) => setTimeout(resolve, 50))
  expect(received).toHaveLength(1)
})

test('[M24] the chat text is limited to a few lines and cannot mention a channel', async () => {
  const history = new History(1, { targets: 1, resolvers: new Set(), actions: new Set() })
  const [site] = history.sites as [Site]
  site.declare([{ rule: 'effect', receipt: 'receipt' }])
  for (let at = 0; at < 7; at++) {
    for (const agent of ['ada', 'ben'])
      site.write(`<!channel> ${at}`, record, 'set', { fields: { receipt: agent } }, agent)
  }
  for (; site.jobs.length < 7; history.nowMs += 1_000) {
    site.due()
    site.commit()
  }
  const received: NotificationBody[] = []
  const driver = new ConflictNotifier({
    ...hostOf(site, history),
    endpoints: {
      ...endpointsOf({ targets: [{ notify: (notice) => void received.push(notice) }] }),
      notificationRate: { burst: 1, intervalMs: 100 },
    },
  })
  onTestFinished(() => driver.stop())
  for (const job of site.jobs) void driver.enqueue(job, 0)
  const { text } = await until(() => received[0])
  expect(text.split('\n')).toHaveLength(6)
  expect(text).toContain('&lt;!channel&gt; 0')
  expect(text).toMatch(/\nand 2 more$/)
  expect(text).not.toContain('<')
})

test('[M24] notifications that wait for the rate limit are sent, even if the clock was set back', async () => {
  const history = new History(1, { targets: 1, resolvers: new Set(), actions: new Set() })
  const [site] = history.sites as [Site]
  site.declare([{ rule: 'effect', receipt: 'receipt' }])
  for (let at = 0; at < 4; at++) {
    for (const agent of ['ada', 'ben']) site.write(`t-${at}`, record, 'set', { fields: { receipt: agent } }, agent)
  }
  for (; site.jobs.length < 4; history.nowMs += 1_000) {
    site.due()
    site.commit()
  }
  const received: NotificationBody[] = []
  const driver = new ConflictNotifier({
    ...hostOf(site, history),
    endpoints: {
      ...endpointsOf({ targets: [{ notify: (notice) => void received.push(notice) }] }),
      notificationRate: { burst: 1, intervalMs: 100 },
    },
  })
  onTestFinished(() => driver.stop())
  const [last, ...first] = site.jobs as [ConflictJob, ...ConflictJob[]]
  for (const job of first) void driver.enqueue(job, 0)
  expect(await until(() => received[0])).toMatchObject({ event: 'conflicts', count: 3 })
  history.nowMs -= 3_600_000
  void driver.enqueue(last, 0)
  expect(await until(() => received[1])).toMatchObject({ event: 'conflict', conflict: { id: last.id } })
})

test('[M28] the notification of a missing action has all evidence', async () => {
  const history = new History(2, { targets: 1, resolvers: new Set(), actions: new Set() })
  const [a, b] = history.sites as [Site, Site]
  a.declare([{ rule: 'field' }])
  history.pass(1)
  set('t-1', { a: 1 })(a)
  set('t-1', { a: 2 })(b)
  history.pass(5)
  a.resolve(a.ids()[0] as string, { kind: 'compensate', action: 'refund back' })
  for (let second = 0; second < 600 && a.jobs.length + b.jobs.length === 0; second++) {
    history.exchange()
    for (const site of history.sites) {
      site.rescan()
      site.due()
    }
    history.nowMs += 1_000
  }
  const site = a.jobs.length > 0 ? a : b
  const received: NotificationBody[] = []
  const driver = new ConflictNotifier({
    ...hostOf(site, history),
    endpoints: endpointsOf({ targets: [{ notify: (notice) => void received.push(notice) }] }),
  })
  onTestFinished(() => driver.stop())
  void driver.enqueue(site.jobs[0] as ConflictJob, 0)
  const missing = [{ kind: 'action', name: 'refund back' }]
  expect(await until(() => received[0])).toMatchObject({ event: 'conflict', conflict: { missing, history: [] } })
})

test('[M25] a long receipt is truncated at a character boundary', async () => {
  const endpoints = endpointsOf({ actions: { back: () => `x${'\u{1f600}'.repeat(5_000)}` } })
  const [left, , { id, revision }] = await clash(endpoints)
  await left.conflicts.resolve(id, { revision, choice: { kind: 'compensate', action: 'back' }, agent: 'ada' })
  const { receipt } = await until(() => left.conflicts.get(id)?.compensations.find(({ state }) => state === 'done'))
  expect(receipt).toContain('\u{1f600}')
})

test('[M25] three nodes run an action once, and all have its receipt', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows does not run scripts by their shebang')
  const path = await program(
    'const fs = require("node:fs"); fs.appendFileSync(process.argv[2], process.env.SKEIN_KEY + "\\n"); console.log(JSON.stringify({ receipt: "re_9" }))',
  )
  const done = `${path}.done`
  const endpoints = endpointsOf({ actions: { 'refund back': { command: [path, done] } } })
  const [left, right, { id, revision }] = await clash(endpoints)
  await until(() => right.conflicts.get(id))
  await right.conflicts.resolve(id, { revision, choice: { kind: 'compensate', action: 'refund back' }, agent: 'ada' })
  for (const node of [left, right]) {
    const ran = await until(() => node.conflicts.get(id)?.compensations.find(({ state }) => state === 'done'))
    expect(ran.receipt).toEqual({ receipt: 're_9' })
    expect((await readFile(done, 'utf8')).trim().split('\n')).toEqual([ran.key])
  }
})

test('[M25] an action that a node began before it stopped is repeated under its key after the next start', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-action-'))
  onTestFinished(() => rm(dir, { recursive: true }))
  const keys: string[] = []
  const open = (respond: () => Promise<Value>): Promise<SkeinNode> =>
    openNode({
      dir,
      agent: 'ada',
      conflicts: {
        actions: {
          'refund back': ({ key }) => {
            keys.push(key)
            return respond()
          },
        },
      },
    })
  const before = await open(() => new Promise(() => undefined))
  const shop = before.space('shop', defineSpace({ rules: [{ rule: 'effect', receipt: 'receipt' }] }))
  for (const agent of ['ada', 'ben']) shop.as({ agent }).record('order-1').set({ receipt: agent })
  const { id, revision } = await vi.waitFor(async () => {
    const [conflict] = await Array.fromAsync(before.conflicts.list())
    return conflict ?? Promise.reject(new Error('no conflict yet'))
  }, 60_000)
  await before.conflicts.resolve(id, { revision, choice: { kind: 'compensate', action: 'refund back' } })
  await until(() => keys[0])
  await before.close()
  await using after = await open(() => Promise.resolve('re_9'))
  const { receipt } = await until(() => after.conflicts.get(id)?.compensations.find(({ state }) => state === 'done'))
  expect(receipt).toBe('re_9')
  expect(keys).toEqual([keys[0], keys[0]])
  // It is a system task, which listings omit unless it is requested by name.
  const { tasks } = after.space('shop')
  expect((await tasks.list()).tasks).toEqual([])
  expect((await tasks.list({ name: 'skein:action:refund back' })).tasks).toMatchObject([{ state: 'done' }])
})

test('[M26] invalid targets, resolvers and actions are rejected', () => {
  const bad: readonly unknown[] = [
    { targets: [{}] },
    { targets: [{ url: 'ftp://x' }] },
    { targets: [{ url: 'https://x', secret: 'short' }] },
    { targets: [{ url: 'https://x', extra: 1 }] },
    { targets: [{ url: 'http://127.0.0.1:9' }] },
    { targets: [{ command: ['relative'] }] },
    { targets: [{ notify: 7 }] },
    { targets: {} },
    { resolvers: { model: 7 } },
    { actions: { a: { command: [] } } },
    { limits: { attempts: 0 } },
    { other: 1 },
  ]
  for (const options of bad) {
    expect(() => endpointsOf(options as never), JSON.stringify(options)).toThrow(
      expect.objectContaining({ code: 'invalid_argument' }),
    )
  }
  const none: Endpoints = endpointsOf({})
  expect(none.targets).toEqual([])
})
