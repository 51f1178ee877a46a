/**
 * Test vectors for other implementations of the protocol. docs/internals/protocol-vectors.json is generated here from
 * fixed inputs. Byte strings are hexadecimal; 32-bit lanes are 8 hexadecimal digits each, in order.
 */
import { fromBinaryString, toHex } from '../../src/base/encoding/bytes.ts'
import { checksum32, hash128, lanes } from '../../src/base/encoding/murmur-hash.ts'
import { encodeValue } from '../../src/base/encoding/encode-value.ts'
import { cellKey } from '../../src/crdt/change-set.ts'
import { pathOf } from '../../src/crdt/cell-model-and-merge.ts'
import {
  advanceChain,
  decodeDelta,
  chainHashOf,
  startChain,
  type Chain,
  chainHashWords,
  encodeDelta,
  type Delta,
} from '../../src/crdt/delta.ts'
import { originId, type Dot } from '../../src/crdt/version-vector.ts'
import { State, encodeSnapshot } from '../support/crdt/state.test-model.ts'
import { types, type TypeName } from '../../src/crdt/types/all-types.ts'
import { fleetIdOf } from '../../src/open/open.ts'
import { Admission } from '../../src/node/security/admission.ts'
import { identityOf } from '../../src/node/security/identity.ts'
import { joinTokenName, parseJoinToken } from '../../src/node/security/join-token.ts'
import { vouch } from '../../src/node/security/member-keys.ts'
import { secretText } from '../../src/node/security/secret-encoding.ts'
import { exchangeBetween } from '../support/node/admission.test-kit.ts'
import { MapRows, cellsOf, commit, openReplica } from '../support/replica/rows.test-kit.ts'
import type { Replica } from '../../src/replica/replica.ts'
import type { Space } from '../../src/replica/space.ts'
import { digestSibling, leafOf } from '../../src/replica/merkle-tree.ts'
import { encodeCompactDelta } from '../../src/wire/compact-delta.ts'
import { decodePacket, encodePacket, protocolVersion } from '../../src/wire/codec.ts'
import { nameSteps, type ChainHead, type Frame, type NodeId } from '../../src/wire/frame-types.ts'
import { originHashHex, spaceIdOf } from '../../src/wire/short-ids.ts'
import { rightsChannel } from '../../src/budgets/escrow-transfer-scheduler.ts'
import { turnsChannel } from '../../src/coordination/messages.ts'
import { encodeMessage, decodeMessage, type Channel } from '../../src/wire/channels.ts'
import { keyChannel } from '../../src/documents/key-channel.ts'
import { arbiterChannel } from '../../src/tasks/driver/arbiter/arbiter-channel.ts'
import { ticketChannel } from '../../src/node/fleet/membership/origin-resumption.ts'
import { keepChannel } from '../../src/node/fleet/membership/held-spaces.ts'
import { nameFrame } from '../../src/wire/writer-name-frames.ts'
import { keyStatement } from '../../packages/libp2p/stream-admission.ts'

const ascii = (text: string): Uint8Array => new TextEncoder().encode(text)
const words = (some: Iterable<number>): string[] => Array.from(some, (word) => word.toString(16).padStart(8, '0'))

const [nodeA, nodeB] = ['0123456789abcdef' as NodeId, 'fedcba9876543210' as NodeId]
const a = originId(`${nodeA}0000000000000001`)
const b = originId(`${nodeB}00000000000000ff`)
const nowMs = 1_800_000_000_000

function hashes(): unknown {
  return ['', 'a', 'skein', 'The quick brown fox jumps over the lazy dog'].map((text) => {
    const bytes = ascii(text)
    hash128(bytes, 0, bytes.length, 0, 0, 0, 0)
    const unseeded = words(lanes)
    hash128(bytes, 0, bytes.length, 1, 2, 3, 4)
    return {
      text,
      'murmur3 x86_128, seeds 0 0 0 0': unseeded,
      'murmur3 x86_128, seeds 1 2 3 4': words(lanes),
      'murmur3 x86_32, seed 7': checksum32(bytes, 0, bytes.length, 7).toString(16).padStart(8, '0'),
    }
  })
}

function names(): unknown {
  return {
    spaces: [
      ['tasks', 1],
      ['tasks', 2],
      ['überblick', 70_000],
    ].map(([name, generation]) => ({ name, generation, id: spaceIdOf(name as string, generation as number) })),
    fleets: ['default', 'überblick'].map((name) => ({ name, id: fleetIdOf(name) })),
    origins: [a, b].map((origin) => ({ origin, short: originHashHex(origin) })),
    leaves: ['t-42', 'überblick', '😀'].map((key) => ({ key, leaf: leafOf(key) })),
  }
}

function siblings(): unknown {
  const sibling = { origin: a, seq: 3, time: nowMs * 2048, agent: 'agent-7', value: encodeValue('doing'), expires: 0 }
  digestSibling('t-42', cellKey(2, pathOf(['status'])), sibling)
  return [
    {
      key: 't-42',
      type: 2,
      path: toHex(encodeValue(['status'])),
      ...sibling,
      value: toHex(sibling.value),
      digest: words(lanes),
    },
  ]
}

/** Two writers alternate in one space. */
function space(): unknown {
  const rows = new MapRows()
  const replicas = [nodeA, nodeB].map((node, at) =>
    openReplica(at === 0 ? rows : new MapRows(), node, { epoch: [a, b][at]?.slice(16) ?? '' }),
  ) as [Replica, Replica]
  const spaces = replicas.map((replica) => replica.open('tasks')) as [Space, Space]
  const deltas: unknown[] = []
  const chains = new Map<string, Chain>()
  const write = (who: 0 | 1, key: string, type: string, name: string, args: Record<string, unknown>): void => {
    const [replica, held] = [replicas[who], spaces[who]]
    const kind = types.find((each) => each.name === type)
    const operation = kind?.operations[name]
    if (kind === undefined || operation === undefined) throw new Error(`no ${name} in ${type}`)
    const options = {
      nowMs: nowMs + deltas.length,
      agent: 'agent-7',
      reason: deltas.length === 0 ? 'first' : undefined,
    }
    const { dot } = replica.transact(held, options, (change) => change.run(held.entry(key), kind, operation, args))
    if (dot === undefined) throw new Error('the write changed nothing')
    const body = (held.logs.get(dot.origin)?.entry(dot.seq)?.body ?? new Uint8Array(0)).slice()
    replicas[1 - who]?.receive(spaces[1 - who] as Space, dot, body, options.nowMs)
    const chain = chains.get(dot.origin) ?? startChain('tasks', 1, dot.origin)
    const before = { chain: words(chain), link: toHex(chainHashOf(chain)) }
    advanceChain(chain, body)
    chains.set(dot.origin, chain)
    const { time, context } = decodeDelta(dot.origin, dot.seq, body)
    deltas.push({ ...dot, time, context, before, body: toHex(body), after: words(chain) })
  }
  write(0, 't-42', 'record', 'set', { fields: { status: 'doing', owner: 'agent-7' } })
  write(1, 't-42', 'record', 'set', { fields: { status: 'done' } })
  write(1, 'seen', 'counter', 'incr', { by: 2 })
  write(0, 'seen', 'counter', 'incr', { by: 40 })
  commit(replicas[0], rows)
  const [held] = spaces
  const { root } = held.tree
  const last = [...held.vector].map(([origin, seq]) => ({ origin, seq })).find(({ origin }) => origin === a) as Dot
  const body = held.logs.get(a)?.entry(last.seq)?.body ?? new Uint8Array(0)
  return {
    name: 'tasks',
    generation: 1,
    id: held.id,
    deltas,
    vector: Object.fromEntries(held.vector),
    context: toHex(held.history.contextDigest()),
    root: words(root.subarray(0, 4)),
    count: root[4],
    brief: {
      ...last,
      form: toHex(encodeCompactDelta(decodeDelta(a, last.seq, body), body, held.history.ranks) ?? body),
    },
    snapshot: toHex(encodeSnapshot(held.vector, cellsOf(rows, held))),
  }
}

/** For each type, the operations that two writers alternately apply to one entry. */
const operations: Readonly<Record<string, readonly (readonly [name: string, args: Record<string, unknown>])[]>> = {
  register: [['set', { value: ['any', 1] }]],
  record: [
    ['set', { fields: { status: 'open', owner: { name: 'ann' }, tags: ['x'], notes: {} } }],
    ['set', { fields: { status: 'done' } }],
  ],
  counter: [
    ['incr', { by: 5 }],
    ['incr', { by: -2 }],
  ],
  set: [
    ['add', { values: ['x', { a: 1 }] }],
    ['remove', { values: ['y'], wins: 'remove' }],
  ],
  flag: [['enable', {}]],
  log: [
    ['append', { values: ['one', 'two'] }],
    ['append', { values: ['three'] }],
  ],
  list: [
    ['insert', { at: 0, values: ['one', 'three'] }],
    ['insert', { at: 1, values: ['two', 'four'] }],
    ['move', { from: 2, to: 3 }],
    ['insert', { at: 0, values: ['zero'] }],
  ],
  claim: [['acquire', { ttlMs: 60_000 }]],
  budget: [
    ['grant', { amount: 10 }],
    ['grant', { amount: 5 }],
    ['reserve', { amount: 3 }],
    ['spend', { amount: 2 }],
    ['transfer', { to: b, amount: 1 }],
  ],
  text: [['insert', { at: 0, text: 'hi' }]],
  doc: [['set', { path: ['status'], value: 'open' }]],
} satisfies Record<TypeName, readonly (readonly [name: string, args: Record<string, unknown>])[]>

/** The deltas in the first generation of the space `tasks`, the resulting cells, and the value that a reader gets. */
function cellsOfTypes(): unknown {
  return types.map((type) => {
    const state = new State()
    const done = operations[type.name] ?? []
    const chains = new Map([a, b].map((origin) => [origin, startChain('tasks', 1, origin)]))
    const deltas = done.map(([name, args], at) => {
      const write = { origin: at % 2 === 0 ? a : b, time: (nowMs + at) * 2048, nowMs: nowMs + at, agent: 'agent-7' }
      const delta = state.local(write, 'k', type, name, args).delta as Delta
      const chain = chains.get(delta.origin) as Chain
      const body = encodeDelta({ ...delta, ...chainHashWords(chain) })
      advanceChain(chain, body)
      return { origin: delta.origin, seq: delta.seq, body }
    })
    const cells = state.entry('k').cells(type.id)
    return {
      type: type.id,
      name: type.name,
      operations: done.map(([name, args], at) => ({ by: at % 2 === 0 ? a : b, name, args })),
      deltas,
      cells: Array.from(cells.all(), ([path, siblings]) => ({
        path: toHex(fromBinaryString(path)),
        values: siblings.map(({ value }) => value),
      })),
      reads: type.read(cells).value,
    }
  })
}

/** One frame of each kind, small enough to read. */
function frames(): Frame[] {
  const id = spaceIdOf('tasks', 1)
  const bytes = (length: number, first: number): Uint8Array => Uint8Array.from({ length }, (_, at) => first + at)
  const member = {
    node: nodeB,
    address: 'ws://b:7400',
    incarnation: 3,
    zone: 'eu',
    name: 'host-b',
    problem: 'full',
    release: '1.2.3',
    isDiskless: false,
  } as const
  const dots = [
    { origin: a, seq: 7 },
    { origin: b, seq: 300 },
  ]
  const chained: ChainHead[] = dots.map((dot, at) => ({ ...dot, chain: bytes(16, 16 * at) }))
  const [firstHead, lastHead] = chained as [ChainHead, ChainHead]
  return [
    {
      kind: 'hello',
      version: protocolVersion,
      isDiskless: false,
      fleet: '00'.repeat(8),
      node: nodeA,
      epoch: '0000000000000001',
      nowMs,
      address: 'ws://a:7400',
    },
    { kind: 'reject', code: 'fleet', reason: 'this node belongs to another fleet' },
    { kind: 'spaces', more: false, spaces: [{ id, name: 'tasks', generation: 1 }] },
    { kind: 'tombstones', spaces: [{ name: 'drafts', generation: 2 }] },
    { kind: 'deletion', space: id, seen: [{ origin: a, seq: 7 }], isKnown: true, isHeld: false, next: 2 },
    {
      kind: 'deletion',
      space: id,
      seen: [],
      isKnown: false,
      isHeld: true,
      next: 2,
      deleter: { node: nodeA, agent: 'ada' },
    },
    {
      kind: 'retired',
      members: [{ node: '00000000000000bb' as NodeId, version: 1_800_000_000_000, isRetired: true, name: 'host-b' }],
      uniqueName: 'host-a',
    },
    rotatedHost().keys.frame,
    { kind: 'joining', hasJoined: false, seeds: [nodeA, nodeB] },
    { kind: 'space-changes', added: [], removed: [{ id, name: 'tasks', generation: 1 }] },
    { kind: 'ping', seq: 5, updates: [{ ...member, state: 'alive', by: nodeB }] },
    { kind: 'ack', seq: 5, updates: [{ ...member, state: 'suspect', by: nodeA }] },
    { kind: 'ping-request', seq: 6, target: nodeB, address: 'ws://b:7400', updates: [] },
    { kind: 'nack', seq: 6 },
    { kind: 'members', members: [{ ...member, state: 'dead', by: nodeA }], wantsReply: false },
    { kind: 'members', members: [{ ...member, state: 'left', by: nodeB }], wantsReply: true },
    {
      kind: 'members',
      members: [{ ...member, address: '', host: nodeA, state: 'alive', by: nodeB }],
      wantsReply: false,
    },
    { kind: 'members-digest', hash: 0x1234_5678 },
    { kind: 'call-back', leaf: nodeB, caller: nodeA },
    {
      kind: 'deltas',
      space: id,
      runs: [
        { origin: b, seq: 299, bodies: [bytes(3, 1), bytes(2, 9)] },
        { origin: a, seq: 7, bodies: [bytes(1, 0)] },
        { origin: b, seq: 301, bodies: [bytes(1, 5)] },
      ],
      cause: 'catch-up',
      more: true,
      hops: 0,
    },
    {
      kind: 'deltas',
      space: id,
      runs: [{ origin: b, seq: 302, bodies: [bytes(1, 5)] }],
      cause: 'push',
      more: false,
      hops: 3,
    },
    { kind: 'ihave', space: id, dots },
    { kind: 'pull', space: id, after: [{ origin: a, seq: 0 }], graft: true },
    { kind: 'prune', space: id, writers: [nodeA, nodeB] },
    { kind: 'fragment', space: id, isLast: true, packet: 3, offset: 8192, bytes: bytes(4, 1) },
    { kind: 'mark', isEcho: true, seq: 300 },
    {
      kind: 'digest',
      space: id,
      context: bytes(8, 1),
      root: bytes(8, 17),
      count: 70_000,
      durable: true,
      catchingUp: false,
      wantsReply: false,
    },
    { kind: 'vector', space: id, entries: dots, form: 'full', wantsReply: true },
    {
      kind: 'vector',
      space: id,
      entries: dots
        .map(({ origin, seq }) => ({ origin: originHashHex(origin), seq }))
        .sort((one, other) => (one.origin < other.origin ? -1 : 1)),
      form: 'short',
      wantsReply: false,
    },
    { kind: 'stored', space: id, vector: dots },
    { kind: 'unstored', space: id, vector: dots },
    { kind: 'stored-request', space: id, vector: dots },
    {
      kind: 'chains',
      space: id,
      heads: [firstHead, { ...lastHead, fork: { seq: 280, at: 282, link: bytes(8, 40) } }],
      links: [{ origin: a, from: 6, links: bytes(16, 60) }],
      wantsReply: true,
    },
    { kind: 'snapshot-request', space: id, session: 1, vector: chained, sums: bytes(16, 0), after: '' },
    {
      kind: 'snapshot-begin',
      space: id,
      session: 1,
      heads: [
        {
          origin: a,
          seq: 7,
          chain: bytes(16, 0),
          time: 1000,
          context: [{ origin: b, seq: 299 }],
          links: bytes(16, 80),
        },
        {
          origin: b,
          seq: 300,
          chain: bytes(16, 16),
          time: 2000,
          context: dots.map(({ origin }) => ({ origin, seq: 2 })),
        },
      ],
      ranges: bytes(2, 1),
      count: 3,
      root: bytes(16, 64),
    },
    { kind: 'snapshot-chunk', space: id, session: 1, seq: 1, cells: bytes(4, 1), last: true },
    { kind: 'snapshot-request', space: id, session: 2, vector: chained, sums: bytes(64, 0), after: '', compares: true },
    { kind: 'snapshot-sums', space: id, session: 2, ranges: bytes(1, 1), fingerprints: bytes(64, 0) },
    {
      kind: 'snapshot-blocks',
      space: id,
      session: 2,
      seq: 1,
      fingerprints: bytes(12, 1),
      subranges: bytes(2, 1),
      isVoid: false,
      last: true,
    },
    { kind: 'snapshot-chunk', space: id, session: 2, seq: 1, cells: bytes(4, 1), last: true, omitted: bytes(21, 1) },
    { kind: 'snapshot-ack', space: id, session: 1, seq: 1, stop: false },
    { kind: 'snapshot-ack', space: id, session: 1, seq: 0, stop: false },
    encodeMessage(rightsChannel, { space: id, key: 'tokens', to: a, amount: 500 }),
    encodeMessage(keyChannel, {
      space: id,
      entry: 'notes',
      editor: 1,
      agent: 'ada',
      isPerson: true,
      after: { client: 7, clock: 3 },
      update: Uint8Array.of(0, 0),
    }),
    ...nameSteps.map((step) => nameFrame(step, { name: nodeA, lease: 2, holder: nodeB })),
    {
      kind: 'name',
      step: 'grant',
      name: nodeA,
      lease: 2,
      holder: nodeB,
      witnesses: [nodeA],
      heads: [{ space: id, seq: 7 }],
      rights: [{ space: id, key: 'tokens', received: 500, pooled: 2 }],
    },
    encodeMessage(arbiterChannel, { seq: 1, request: { method: 'read', key: 'fleet', value: '', version: '' } }),
    encodeMessage(arbiterChannel, {
      seq: 2,
      request: { method: 'write', key: 'claim/1', value: '{"by":null}', version: 'v1' },
    }),
    encodeMessage(arbiterChannel, { seq: 2, response: { ok: true, value: '', version: 'v2', rejection: '' } }),
    encodeMessage(ticketChannel, { seq: 1, request: '' }),
    encodeMessage(ticketChannel, { seq: 1, response: 'ticket-1' }),
    encodeMessage(keepChannel, { seq: 1, request: id }),
    encodeMessage(keepChannel, { seq: 1, response: 'yes' }),
    ...(
      [
        { kind: 'ask', space: id, id: 1, written: ['card/7'], read: ['policy'], hasMoved: true },
        { kind: 'grant', space: id, id: 1, dots: [{ origin: a, seq: 2 }], isDoubtful: true },
        { kind: 'release', space: id, id: 1, dots: [{ origin: a, seq: 3 }] },
        { kind: 'refuse', space: id, id: 2, lacksSpace: true },
        { kind: 'poll', space: id },
        { kind: 'vector', space: id, dots: [{ origin: a, seq: 3 }] },
        { kind: 'ping', id: 1 },
        { kind: 'pong', id: 1 },
        { kind: 'baseline', space: id, dots: [{ origin: a, seq: 2 }] },
        { kind: 'advanced', space: id, id: 3 },
        { kind: 'forward', space: id, id: 4, written: ['task-1'], read: [] },
        { kind: 'relays' },
        { kind: 'relayed', space: id, id: 4 },
        { kind: 'lost', space: id, id: 4 },
      ] as const
    ).map((message) => encodeMessage(turnsChannel, message)),
    {
      kind: 'presence',
      space: id,
      updates: [
        { node: nodeA, agent: 'agent-7', version: nowMs, leftMs: 30_000, value: encodeValue({ doing: 't-42' }) },
        { node: nodeB, agent: 'agent-8', version: nowMs + 1, leftMs: 12_000, value: new Uint8Array(0) },
      ],
    },
  ]
}

const filled = (fill: number): Uint8Array => new Uint8Array(32).fill(fill)
const secrets = { firstToken: filled(0x11), nextToken: filled(0x22), host: filled(0x41), member: filled(0x42) }
const tokenOf = (secret: Uint8Array) => parseJoinToken(secretText('skj1_', secret))

/** A node that has replaced the first token, kept one other member, and evicted another. */
function rotatedHost(): Admission {
  const host = new Admission(tokenOf(secrets.firstToken), identityOf(secrets.host))
  const kept = [secrets.host, secrets.member].map((secret) => ({
    key: toHex(identityOf(secret).publicKey),
    isDiskless: false,
  }))
  host.rotate({ token: tokenOf(secrets.nextToken), agent: 'operator', kept, evicted: [nodeA, nodeB] })
  return host
}

/** What the host sends first over libp2p. */
function keyProof(): unknown {
  const sender = '12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA'
  const receiver = '12D3KooWJWoaqZhDaoEFshF7Rh1bpY9ohihFhzcW6d69Lr2NASuq'
  const identity = identityOf(secrets.host)
  const signature = identity.sign(keyStatement(sender, receiver))
  return { sender, receiver, proof: toHex(identity.publicKey) + toHex(signature) }
}

/** A body with every part: a context, a reason, a clear, an expiry, a removal and each form of superseded dots. */
function fullDelta(): unknown {
  const write = { key: 'k', type: 2, value: encodeValue('v'), expires: 0 }
  const delta: Delta = {
    origin: a,
    seq: 9,
    time: nowMs * 2048,
    prevHashHigh: 1,
    prevHashLow: 2,
    context: [{ origin: b, seq: 3 }],
    agent: 'agent-7',
    reason: 'because',
    clears: [{ key: 'gone', type: 0, keep: [{ origin: b, seq: 2 }] }],
    writes: [
      { ...write, path: pathOf(['x']), supersedes: [{ origin: a, seq: 8 }] },
      { ...write, path: pathOf(['y']), supersedes: [{ origin: b, seq: 1 }], value: undefined },
      { ...write, path: pathOf(['z']), supersedes: [], expires: nowMs + 1000 },
    ],
  }
  const writes = delta.writes.map((each) => ({ ...each, path: fromBinaryString(each.path) }))
  return { ...delta, writes, body: encodeDelta(delta) }
}

export const channels: readonly Channel<unknown>[] = [
  rightsChannel,
  keyChannel,
  arbiterChannel,
  ticketChannel,
  keepChannel,
  turnsChannel,
]

/** Returns the frame, with the decoded `message` if it is on a channel. */
export function withMessage(frame: Frame): object {
  if (frame.kind !== 'channel') return frame
  const channel = channels.find(({ name }) => name === frame.channel) as Channel<unknown>
  return { ...frame, ...decodeMessage(channel, frame.body) }
}

/** Tokens, identities, their signatures, and the admission of a member that has missed a rotation. */
function admission(): unknown {
  const host = rotatedHost()
  const member = new Admission(tokenOf(secrets.firstToken), identityOf(secrets.member))
  const [fromHost, fromMember] = exchangeBetween(host, member)
  if (fromHost.refusal !== undefined || fromMember.refusal !== undefined) throw new Error('the admission has failed')
  return {
    tokens: [secrets.firstToken, secrets.nextToken].map((secret) => {
      const { text, publicKey } = tokenOf(secret)
      return { secret, text, publicKey, fingerprint: joinTokenName(publicKey) }
    }),
    identities: [secrets.host, secrets.member].map((secret) => {
      const { publicKey, node } = identityOf(secret)
      return { secret, publicKey, node }
    }),
    voucher: vouch(tokenOf(secrets.firstToken), toHex(member.identity.publicKey)),
    rotation: host.keys.rotations[0],
    keyProof: keyProof(),
    exchange: { fromHost: fromHost.sent, fromMember: fromMember.sent },
  }
}

/** Packets that are rejected, each with its error code, and packets that are partly skipped. */
const refused: readonly (readonly [why: string, packet: string, code: string])[] = [
  ['a cut frame', '930805', 'malformed'],
  ['a number longer than needed', '920bcc05', 'malformed'],
  ['an array with a header longer than needed', 'dc00020b05', 'malformed'],
  ['a byte that is no header', 'c1', 'malformed'],
  ['a frame that is no array', '05', 'malformed'],
  ['a count beyond the end', '930805ddffffffff', 'malformed'],
  ['an envelope that claims too much', '933fce00100000c4020300', 'too_large'],
]
const skipping: readonly (readonly [what: string, packet: string])[] = [
  ['a kind that nobody knows, then a nack', '923ea178920b05'],
  ['a nack with a field of a later version', '930b05a178'],
  ['a tombstone with a field of a later version', '92039193a16101a178'],
  ['a hello of another version; the frames after it are not read', '93000981a16101c1'],
]

/** Four nacks. The bytes are given, because versions of zlib compress differently. */
const compressed = '933f0cc4079bc4cd3a098600'

function fromPairs(hex: string): Uint8Array {
  return Uint8Array.from(hex.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16))
}

/** A replacer for `JSON.stringify`. */
export function bytesAsHex(_: string, value: unknown): unknown {
  return value instanceof Uint8Array ? toHex(value) : value
}

export function protocolVectors(): string {
  const vectors = {
    hashes: hashes(),
    names: names(),
    siblings: siblings(),
    space: space(),
    delta: fullDelta(),
    types: cellsOfTypes(),
    admission: admission(),
    packets: frames().map((frame) => ({ packet: toHex(encodePacket([frame])), frames: [withMessage(frame)] })),
    compressed: { packet: compressed, ...decodePacket(fromPairs(compressed)) },
    skipping: skipping.map(([what, packet]) => ({ what, packet, ...decodePacket(fromPairs(packet)) })),
    refused: refused.map(([why, packet, code]) => {
      const { fault } = decodePacket(fromPairs(packet))
      if (fault?.code !== code) throw new Error(`${why}: ${fault?.code ?? 'taken'} instead of ${code}`)
      return { why, packet, code }
    }),
  }
  return `${JSON.stringify(vectors, bytesAsHex, 2)}\n`
}
