/** Arbitrary frames of every kind, in the form that decoding returns: sets of dots are sorted by origin. */
import { toHex } from '../../../src/base/encoding/bytes.ts'
import { encodeValue } from '../../../src/base/encoding/encode-value.ts'
import type { Dot, OriginId } from '../../../src/crdt/version-vector.ts'
import type {
  Fork,
  Frame,
  Head,
  ReplicatedSpace,
  MemberUpdate,
  NodeId,
  Run,
  SpaceId,
} from '../../../src/wire/frame-types.ts'
import { nameSteps } from '../../../src/wire/frame-types.ts'
import { protocolVersion } from '../../../src/wire/codec.ts'
import { spaceIdOf } from '../../../src/wire/short-ids.ts'
import { fc } from '../fast-check.ts'

const bytes = (length: number): fc.Arbitrary<Uint8Array> => fc.uint8Array({ minLength: length, maxLength: length })
const anyBytes = (maxLength: number): fc.Arbitrary<Uint8Array> => fc.uint8Array({ maxLength })
const hex = (length: number): fc.Arbitrary<string> => bytes(length).map((some) => toHex(some))
const publicKey = hex(32)
const voucher = { token: publicKey, key: publicKey, signature: bytes(64) }
const node = hex(8) as fc.Arbitrary<NodeId>
const space = hex(8) as fc.Arbitrary<SpaceId>
/** Some origins occur often, so that frames refer to them more than once. */
const origin = fc.oneof(hex(16), fc.constantFrom('a'.repeat(32), 'b'.repeat(32))) as fc.Arbitrary<OriginId>
const seq = fc.oneof(
  fc.integer({ min: 1, max: 300 }),
  fc.maxSafeNat().map((n) => n + (n === 0 ? 1 : 0)),
)
const count = fc.oneof(fc.nat(300), fc.maxSafeNat())
const text = (maxLength: number): fc.Arbitrary<string> => fc.string({ unit: 'binary', maxLength })

function ascending<T extends { readonly origin: string }>(items: T[]): T[] {
  return items.sort((a, b) => (a.origin < b.origin ? -1 : 1))
}

const originOf = ({ origin: name }: { readonly origin: string }): string => name
const dotsOf = (each: fc.Arbitrary<Dot>): fc.Arbitrary<Dot[]> =>
  fc.uniqueArray(each, { maxLength: 8, selector: originOf }).map(ascending)
const dots = dotsOf(fc.record({ origin, seq }))

const run: fc.Arbitrary<Run> = fc.record({
  origin,
  seq: fc.oneof(fc.integer({ min: 1, max: 300 }), fc.integer({ min: 1, max: Number.MAX_SAFE_INTEGER - 3 })),
  bodies: fc.array(anyBytes(40), { minLength: 1, maxLength: 3 }),
})

const statement: fc.Arbitrary<MemberUpdate> = fc
  .record({
    node,
    address: text(40),
    incarnation: count,
    state: fc.constantFrom('alive', 'suspect', 'dead', 'left'),
    zone: text(10),
    name: text(10),
    problem: text(10),
    release: text(10),
    isDiskless: fc.boolean(),
    other: fc.option(node, { nil: undefined }),
    host: fc.option(node, { nil: undefined }),
  })
  .map(({ other, host, ...said }) => ({ ...said, ...(host && { host }), by: other ?? said.node }))
const updates = fc.array(statement, { maxLength: 4 })

const held: fc.Arbitrary<ReplicatedSpace> = fc
  .record({ name: text(20), generation: count })
  .map(({ name, generation }) => ({ id: spaceIdOf(name, generation), name, generation }))

/** Some heads have chain hashes before them. */
const head: fc.Arbitrary<Head> = fc
  .record({ origin, seq, chain: bytes(16), time: count, context: dots })
  .chain((plain) =>
    fc.nat(Math.min(3, plain.seq - 1)).chain((many) => {
      return many === 0 ? fc.constant(plain) : bytes(8 * many).map((links) => ({ ...plain, links }))
    }),
  )
const eights = (most: number): fc.Arbitrary<Uint8Array> => fc.nat(most).chain((length) => bytes(8 * length))

const shortEntries = fc
  .array(fc.record({ origin: hex(4), seq }), { maxLength: 8 })
  .map((entries) => entries.sort((a, b) => (a.origin === b.origin ? a.seq - b.seq : a.origin < b.origin ? -1 : 1)))

/** Some heads end a fork. */
function forked<T extends { readonly seq: number }>(head: T): fc.Arbitrary<T & { fork?: Fork }> {
  const record = fc.record({ from: fc.nat(3), at: fc.nat(3), link: bytes(8) }).map(({ from, at, link }) => {
    const last = Math.max(1, head.seq - at)
    return { ...head, fork: { seq: Math.max(1, last - from), at: last, link } }
  })
  return fc.oneof(fc.constant(head), record)
}

const chained = fc
  .uniqueArray(
    fc.record({ origin, seq, chain: bytes(16) }).chain((plain) => forked(plain)),
    { maxLength: 5, selector: originOf },
  )
  .map(ascending)

type Kinds = { readonly [Kind in Frame['kind']]: fc.Arbitrary<Extract<Frame, { readonly kind: Kind }>> }

export const framesOfKind: Kinds = {
  hello: fc.record({
    kind: fc.constant('hello'),
    version: fc.constant(protocolVersion),
    isDiskless: fc.boolean(),
    fleet: hex(8),
    node,
    epoch: hex(8),
    nowMs: fc.maxSafeInteger(),
    address: text(60),
  }),
  reject: fc.record({ kind: fc.constant('reject'), code: text(16), reason: text(200) }),
  spaces: fc.record({ kind: fc.constant('spaces'), more: fc.boolean(), spaces: fc.array(held, { maxLength: 5 }) }),
  joining: fc.record({
    kind: fc.constant('joining'),
    hasJoined: fc.boolean(),
    seeds: fc.array(node, { maxLength: 3 }),
  }),
  'space-changes': fc.record({
    kind: fc.constant('space-changes'),
    added: fc.array(held, { maxLength: 5 }),
    removed: fc.array(held, { maxLength: 5 }),
  }),
  tombstones: fc.record({
    kind: fc.constant('tombstones'),
    spaces: fc.array(fc.record({ name: text(20), generation: count }), { maxLength: 5 }),
  }),
  deletion: fc.record({
    kind: fc.constant('deletion'),
    space,
    seen: dots,
    isKnown: fc.boolean(),
    isHeld: fc.boolean(),
    next: count,
  }),
  retired: fc.record({
    kind: fc.constant('retired'),
    members: fc.array(fc.record({ node, version: count, isRetired: fc.boolean(), name: text(10) }), { maxLength: 3 }),
    uniqueName: text(10),
  }),
  'member-keys': fc.record(
    {
      kind: fc.constant('member-keys'),
      tokens: fc.array(publicKey, { maxLength: 2 }),
      rotations: fc.array(
        fc.record({
          token: publicKey,
          generation: fc.nat(),
          replaces: fc.array(publicKey, { maxLength: 2 }),
          evicted: fc.array(node, { maxLength: 3 }),
          agent: text(10),
          author: fc.record(voucher),
          signature: bytes(64),
        }),
        { maxLength: 2 },
      ),
      members: fc.array(fc.record({ ...voucher, isDiskless: fc.boolean(), isConfirmed: fc.boolean() }), {
        maxLength: 3,
      }),
      digests: bytes(16),
      wantsDiskless: fc.constant(true),
      listsDiskless: fc.constant(true),
    },
    { requiredKeys: ['kind', 'tokens', 'rotations', 'members'] },
  ),
  ping: fc.record({ kind: fc.constant('ping'), seq: count, updates: updates }),
  ack: fc.record({ kind: fc.constant('ack'), seq: count, updates: updates }),
  'ping-request': fc.record({
    kind: fc.constant('ping-request'),
    seq: count,
    target: node,
    address: text(60),
    updates: updates,
  }),
  'members-digest': fc.record({ kind: fc.constant('members-digest'), hash: count }),
  'call-back': fc.record({ kind: fc.constant('call-back'), leaf: node, caller: node }),
  nack: fc.record({ kind: fc.constant('nack'), seq: count }),
  members: fc.record({ kind: fc.constant('members'), members: updates, wantsReply: fc.boolean() }),
  deltas: fc
    .record({
      kind: fc.constant('deltas' as const),
      space,
      runs: fc.array(run, { maxLength: 5 }),
      cause: fc.constantFrom('push' as const, 'catch-up' as const),
      more: fc.boolean(),
      hops: fc.nat(31),
    })
    .map((frame) => (frame.cause === 'push' ? frame : { ...frame, hops: 0 })),
  ihave: fc.record({ kind: fc.constant('ihave'), space, dots }),
  pull: fc.record({
    kind: fc.constant('pull'),
    space,
    after: dotsOf(fc.record({ origin, seq: fc.oneof(fc.constant(0), seq) })),
    graft: fc.boolean(),
  }),
  prune: fc.record({ kind: fc.constant('prune'), space, writers: fc.array(node, { maxLength: 5 }) }),
  fragment: fc.record({
    kind: fc.constant('fragment'),
    space,
    isLast: fc.boolean(),
    packet: seq,
    offset: fc.nat(),
    bytes: fc.uint8Array({ maxLength: 40 }),
  }),
  mark: fc.record({ kind: fc.constant('mark'), isEcho: fc.boolean(), seq }),
  digest: fc.record({
    kind: fc.constant('digest'),
    space,
    context: bytes(8),
    root: bytes(8),
    count,
    durable: fc.boolean(),
    catchingUp: fc.boolean(),
    wantsReply: fc.boolean(),
  }),
  vector: fc.oneof(
    fc.record({
      kind: fc.constant('vector'),
      space,
      entries: dots,
      form: fc.constant('full'),
      wantsReply: fc.boolean(),
    }),
    fc.record({
      kind: fc.constant('vector'),
      space,
      entries: shortEntries,
      form: fc.constant('short'),
      wantsReply: fc.boolean(),
    }),
  ),
  stored: fc.record({ kind: fc.constant('stored'), space, vector: dotsOf(fc.record({ origin, seq: count })) }),
  unstored: fc.record({ kind: fc.constant('unstored'), space, vector: dots }),
  'stored-request': fc.record({ kind: fc.constant('stored-request'), space, vector: dots }),
  chains: fc
    .record({
      kind: fc.constant('chains' as const),
      space,
      heads: chained,
      links: fc.array(fc.tuple(fc.boolean(), fc.nat(3)), { maxLength: 5 }),
      wantsReply: fc.boolean(),
    })
    .map((frame) => ({
      ...frame,
      links: frame.heads.flatMap(({ origin: of, seq: last }, at) => {
        const [isThere, many] = frame.links[at] ?? [false, 0]
        const from = Math.max(1, last - many)
        return isThere ? [{ origin: of, from, links: new Uint8Array(8 * Math.min(many, last)).fill(at) }] : []
      }),
    })),
  'snapshot-request': fc.record(
    {
      kind: fc.constant('snapshot-request'),
      space,
      session: count,
      vector: fc
        .uniqueArray(fc.record({ origin, seq, chain: bytes(16) }), { maxLength: 5, selector: originOf })
        .map(ascending),
      sums: eights(4),
      after: text(30),
      compares: fc.constant(true as const),
    },
    { requiredKeys: ['kind', 'space', 'session', 'vector', 'sums', 'after'] },
  ),
  'snapshot-sums': fc.record({
    kind: fc.constant('snapshot-sums'),
    space,
    session: count,
    ranges: anyBytes(8),
    fingerprints: anyBytes(64),
  }),
  'snapshot-blocks': fc.record({
    kind: fc.constant('snapshot-blocks'),
    space,
    session: count,
    seq: count,
    fingerprints: anyBytes(60),
    subranges: anyBytes(8),
    isVoid: fc.boolean(),
    last: fc.boolean(),
  }),
  'snapshot-begin': fc.record({
    kind: fc.constant('snapshot-begin'),
    space,
    session: count,
    heads: fc
      .uniqueArray(
        head.chain((plain) => forked(plain)),
        { maxLength: 4, selector: originOf },
      )
      .map(ascending),
    ranges: anyBytes(32),
    count,
    root: bytes(16),
  }),
  'snapshot-chunk': fc.record(
    {
      kind: fc.constant('snapshot-chunk'),
      space,
      session: count,
      seq: count,
      cells: anyBytes(60),
      last: fc.boolean(),
      omitted: bytes(17),
    },
    { requiredKeys: ['kind', 'space', 'session', 'seq', 'cells', 'last'] },
  ),
  'snapshot-ack': fc.record(
    {
      kind: fc.constant('snapshot-ack'),
      space,
      session: count,
      seq: count,
      stop: fc.boolean(),
      isBusy: fc.constant(true),
    },
    { requiredKeys: ['kind', 'space', 'session', 'seq', 'stop'] },
  ),
  presence: fc.record({
    kind: fc.constant('presence'),
    space,
    updates: fc.array(
      fc.record({
        node,
        agent: text(20),
        version: count,
        leftMs: fc.nat(3_600_000),
        value: fc.oneof(fc.constant(new Uint8Array(0)), text(20).map(encodeValue)),
      }),
      { maxLength: 4 },
    ),
  }),
  channel: fc.record({ kind: fc.constant('channel'), channel: text(10), body: fc.uint8Array({ maxLength: 40 }) }),
  name: fc.record({
    kind: fc.constant('name'),
    step: fc.constantFrom(...nameSteps),
    name: node,
    lease: count,
    holder: node,
    witnesses: fc.array(node, { maxLength: 5 }),
    heads: fc.array(fc.record({ space, seq: count }), { maxLength: 5 }),
    rights: fc.array(fc.record({ space, key: text(30), received: count, pooled: count }), { maxLength: 5 }),
  }),
}

export const anyFrame: fc.Arbitrary<Frame> = fc.oneof(...(Object.values(framesOfKind) as fc.Arbitrary<Frame>[]))
