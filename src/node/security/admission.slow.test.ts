import { expect, test } from 'vitest'
import { fc } from '../../../test/support/fast-check.ts'
import { sized } from '../../../test/support/random-runs.ts'
import { toHex, utf8 } from '../../base/encoding/bytes.ts'
import { limits } from '../../base/limits.ts'
import { wireLimits } from '../../base/wire-limits.ts'
import { decodePacket, encodePacket } from '../../wire/codec.ts'
import type { MemberKeysFrame, Rotation, NodeId } from '../../wire/frame-types.ts'
import { Admission } from './admission.ts'
import { ephemeralIdentity } from './identity.ts'
import { newJoinToken, parseJoinToken, type JoinToken } from './join-token.ts'
import { MemberKeys, nodeOfKey, rotationStatement, vouch } from './member-keys.ts'

const createToken = (): JoinToken => parseJoinToken(newJoinToken())
const keyOf = (node: Admission): string => toHex(node.identity.publicKey)
const firstToken = createToken()

/** Returns a host. These tests never make it store its state. */
function createNode(token: JoinToken = firstToken): Admission {
  return new Admission(token, ephemeralIdentity(), 'unused')
}

/** Runs the exchange. Returns each end's refusal, and the messages that `b` sent. */
function exchange(a: Admission, b: Admission): { refusals: (string | undefined)[]; sent: Uint8Array[] } {
  const [ours, theirs] = [a.exchange(b.identity.publicKey), b.exchange(a.identity.publicKey)]
  const sent: Uint8Array[] = []
  let [mine, other] = [ours.next(), theirs.next()]
  while (mine.done !== true && other.done !== true) {
    sent.push(other.value)
    ;[mine, other] = [ours.next(other.value), theirs.next(mine.value)]
  }
  return { refusals: [mine.value, other.value] as (string | undefined)[], sent }
}

function firstFrame(from: Admission, to: Admission): MemberKeysFrame {
  return { ...from.keys.frame, members: [...from.missingOn(keyOf(to)), ...from.keys.leftOut] }
}

/** Links two nodes for a moment, as a node does, and reports whether the link could carry data. */
function link(a: Admission, b: Admission): boolean {
  if (exchange(a, b).refusals.some((refusal) => refusal !== undefined)) return false
  const [ours, theirs] = [firstFrame(a, b), firstFrame(b, a)]
  a.receive(keyOf(b), theirs)
  b.receive(keyOf(a), ours)
  return (a.refusalOf(keyOf(b), theirs) ?? b.refusalOf(keyOf(a), ours)) === undefined
}

function linkAll(nodes: readonly Admission[]): boolean[] {
  return nodes.flatMap((a, at) => nodes.slice(at + 1).map((b) => link(a, b)))
}

function createFleet(size: number): Admission[] {
  const nodes = Array.from({ length: size }, () => createNode())
  linkAll(nodes)
  return nodes
}

/** Rotates without the disk. `extra` are further nodes that the author vouches for. */
function rotate(author: Admission, evicted: readonly Admission[] = [], extra: readonly Admission[] = []): JoinToken {
  const token = createToken()
  const keys = new Set([...author.keys.members.map(({ key }) => key), ...extra.map(keyOf)])
  const kept = [...keys].filter((key) => !evicted.map(keyOf).includes(key)).map((key) => ({ key, isDiskless: false }))
  const request = { token, author: author.identity, agent: 'ann', kept, evicted: evicted.map(keyOf).map(nodeOfKey) }
  author.keys.merge(author.keys.rotation(request))
  return token
}

type Fleet3 = [Admission, Admission, Admission]
type Fleet4 = [...Fleet3, Admission]

test('[K8] a stranger learns neither members nor rotations, and changes nothing', () => {
  const [a, , evicted] = createFleet(3) as Fleet3
  rotate(a, [evicted])
  const before = a.keys.frame
  const stranger = createNode(createToken())
  rotate(stranger, [a])
  const { refusals, sent } = exchange(stranger, a)
  expect(refusals[1]).toContain('have different join tokens')
  const frames = sent.slice(0, 2).map((packet) => decodePacket(packet).frames[0] as MemberKeysFrame)
  expect(frames.flatMap(({ rotations }) => rotations)).toEqual([])
  expect(new Set(frames.flatMap(({ members }) => members.map(({ key }) => key)))).toEqual(new Set([keyOf(a)]))
  expect(a.keys.frame).toEqual(before)
})

test('[K7] the voucher of a member does not admit another key, and a forged one admits none', () => {
  const [a, b] = createFleet(2) as [Admission, Admission]
  const thief = createNode(createToken())
  const [voucher] = b.keys.vouchersOf(keyOf(b))
  a.receive(keyOf(thief), { ...b.keys.frame, members: [{ ...voucher!, key: keyOf(thief) }] })
  expect(a.keys.isMember(keyOf(thief))).toBe(false)
})

test('[K16] the old token admits neither the evicted node nor a new identity, and each learns why', () => {
  const [a, , evicted] = createFleet(3) as Fleet3
  const token = rotate(a, [evicted])
  const newcomer = createNode()
  newcomer.isNew = () => true
  expect([link(a, evicted), link(a, newcomer)]).toEqual([false, false])
  expect(evicted.exclusion).toEqual({
    isEvicted: true,
    reason: expect.stringContaining('evicted from its fleet by ann') as string,
  })
  expect(newcomer.exclusion).toEqual({
    isEvicted: false,
    reason: expect.stringContaining('has been replaced') as string,
  })
  rotate(a)
  expect([link(a, evicted), link(a, newcomer), link(a, createNode(token))]).toEqual([false, false, false])
})

test('[K17] a member that was offline learns of an eviction before its first link, from any node that knows', () => {
  for (const messenger of ['member', 'newcomer', 'evicted'] as const) {
    const [a, offline, evicted] = createFleet(3) as Fleet3
    const newcomer = createNode(rotate(a, [evicted]))
    linkAll([a, newcomer, evicted])
    const { refusals } = exchange(offline, { member: a, newcomer, evicted }[messenger])
    expect(refusals[0] === undefined).toBe(messenger !== 'evicted')
    expect([offline.keys.isMember(keyOf(evicted)), offline.exclusion]).toEqual([false, undefined])
  }
})

test(
  '[K17] a member follows a chain of rotations by authors that it never met, up to a limit',
  { tags: 'nightly' },
  () => {
    for (const count of [limits.missedRotations, limits.missedRotations + 1]) {
      let [author, offline] = createFleet(2) as [Admission, Admission]
      let token = rotate(author)
      link(author, offline)
      for (let round = 0; round < count; round++) {
        const successor = createNode(token)
        link(author, successor)
        author = successor
        token = rotate(author)
      }
      expect(link(author, offline)).toBe(count === limits.missedRotations)
    }
  },
)

test('[K16] a rotation that is no longer remembered cannot be replayed to revive its token', () => {
  const [a] = createFleet(1) as [Admission]
  const old = rotate(a)
  const recorded = a.keys.frame
  for (let round = 0; round <= limits.missedRotations + 1; round++) rotate(a)
  a.receive(keyOf(createNode()), recorded)
  expect([a.keys.tokens.length, link(a, createNode(old))]).toEqual([1, false])
})

test('[K16] a replay does not bring back the rotation that was forgotten last', () => {
  const [a] = createFleet(1) as [Admission]
  rotate(a)
  const recorded = a.keys.frame
  for (let round = 0; round < limits.missedRotations; round++) rotate(a)
  a.receive(keyOf(createNode()), recorded)
  expect(a.keys.rotations).toHaveLength(limits.missedRotations)
})

test('[K18] concurrent evictions both hold, and no token admits new nodes until the next rotation', () => {
  const [a, x, b, y] = createFleet(4) as Fleet4
  const tokens = [rotate(a, [y]), rotate(b, [x])]
  expect([link(a, x), link(b, y), link(a, b)]).toEqual([true, true, true])
  expect([a, b].flatMap((node) => [link(node, x), link(node, y)])).toEqual([false, false, false, false])
  expect(tokens.map((token) => link(a, createNode(token)))).toEqual([false, false])
  expect(linkAll([a, b, createNode(rotate(a))])).toEqual([true, true, true])
})

test('[K18] the tokens of concurrent rotations that evict no node all admit new nodes', () => {
  const [a, b] = createFleet(2) as [Admission, Admission]
  const tokens = [rotate(a), rotate(b)]
  expect(linkAll([a, b, ...tokens.map((token) => createNode(token))])).not.toContain(false)
})

test('[K18] a token of which an eviction did not know keeps its members, and neither admits nor rotates', () => {
  const [a, b, evicted] = createFleet(3) as Fleet3
  const missed = rotate(b)
  const member = createNode(missed)
  linkAll([b, member, evicted])
  const token = rotate(a, [evicted])
  const [puppet, usurper] = [createNode(missed), createNode(missed)]
  linkAll([evicted, puppet, usurper])
  rotate(usurper)
  // The first of them brings the rotation that `a` has missed.
  expect([link(a, puppet), link(a, usurper), link(a, puppet)]).toEqual([false, false, false])
  expect(linkAll([a, b, member])).toEqual([true, true, true])
  expect([a, b, member].map((node) => link(node, createNode(missed)))).toEqual([false, false, false])
  expect([a.keys.admittingTokens, link(b, createNode(token))]).toEqual([[token.publicKey], true])
})

test.for([1, 3])('[K25] a fleet of %i ignores the rotation of a node that ran alone', (size) => {
  const fleet = createFleet(size)
  const lone = createNode()
  rotate(lone)
  for (const member of fleet) expect([link(member, lone), member.exclusion]).toEqual([false, undefined])
  expect(linkAll([...fleet, createNode()])).not.toContain(false)
})

test('[K25] a fleet ignores the rotation of a member that knows too few of its hosts', () => {
  const [absent, replaced] = createFleet(2) as [Admission, Admission]
  const fleet = [createNode(), createNode()]
  linkAll([replaced, ...fleet])
  rotate(absent)
  for (const member of fleet) {
    member.hasDeparted = ({ key }) => key === keyOf(replaced)
    expect([link(member, absent), member.exclusion]).toEqual([false, undefined])
  }
})

test.for(['rotation', 'eviction'])(
  '[K25] a host that joined unknown to the author is readmitted only after a rotation: %s',
  (kind) => {
    const author = new Admission(firstToken, ephemeralIdentity())
    const [relay, bystander, third] = createFleet(3) as Fleet3
    link(author, relay)
    const [unknown, stale] = [createNode(), createNode()]
    link(bystander, unknown)
    const evicted = kind === 'eviction' ? [nodeOfKey(keyOf(third))] : []
    const kept = author.keys.members.filter(({ key }) => !evicted.includes(nodeOfKey(key)))
    author.rotate({ token: createToken(), agent: 'ann', kept, evicted })
    // The author never meets the only member that knows the host.
    for (const peer of [author, bystander, author, author, bystander]) {
      link(relay, peer)
      expect(link(peer, stale)).toBe(false)
    }
    expect([link(bystander, unknown), link(author, unknown)]).toEqual([kind === 'rotation', kind === 'rotation'])
    expect(author.keys.leftOut.map(({ key }) => key)).toEqual(kind === 'rotation' ? [] : [keyOf(unknown)])
  },
)

test('[K18] a token is void if its author was evicted at the same time', () => {
  const [a, b, evicted] = createFleet(3) as Fleet3
  rotate(a, [evicted])
  const known = rotate(evicted)
  expect(link(b, evicted)).toBe(true)
  link(a, b)
  expect(link(a, b)).toBe(true)
  expect([a, b].map((node) => link(node, createNode(known)))).toEqual([false, false])
})

test('[K24] identities that an evicted node has shown to an offline member go when that member learns', () => {
  const [a, offline, evicted] = createFleet(3) as Fleet3
  rotate(a, [evicted])
  const puppet = createNode()
  expect([link(offline, puppet), link(offline, a)]).toEqual([true, true])
  rotate(a)
  expect([link(offline, a), link(offline, puppet), link(a, puppet)]).toEqual([true, false, false])
})

test('[K24] a member that an evicted node has deceived is refused, until it gets the current token', () => {
  const [a, b, offline, evicted] = createFleet(4) as Fleet4
  const token = rotate(a, [evicted])
  link(a, b)
  const puppet = createNode()
  link(puppet, offline)
  rotate(puppet, [b])
  expect(link(puppet, offline)).toBe(true)
  const before = a.keys.frame
  expect(exchange(a, offline).refusals[0]).toContain('disagree about the rotations')
  expect([link(a, offline), link(a, puppet), link(b, offline), link(a, b)]).toEqual([false, false, false, true])
  expect([a.keys.rotations, b.exclusion]).toEqual([before.rotations, undefined])

  const restarted = new Admission(token, offline.identity)
  restarted.keys.merge(offline.keys.frame)
  expect([link(a, restarted), link(restarted, puppet)]).toEqual([true, false])
})

test('[K24] a rotation with a changed field, or by an evicted author, is ignored', () => {
  const [a, b, evicted] = createFleet(3) as Fleet3
  rotate(a, [evicted])
  const [genuine] = a.keys.rotations
  const changes = [
    { evicted: [nodeOfKey(keyOf(a))] },
    { token: createToken().publicKey },
    { agent: 'bob' },
    { replaces: [] },
  ]
  for (const change of changes) {
    expect(b.keys.merge({ rotations: [{ ...genuine!, ...change }], members: [] }).rotations).toEqual([])
  }
  link(a, b)
  rotate(evicted, [a])
  rotate(evicted)
  expect(b.keys.merge(evicted.keys.frame).rotations).toEqual([])
  // The old token cannot be given a history either.
  const forged = { ...evicted.keys.rotations[0]!, token: firstToken.publicKey }
  const members = [{ ...vouch(firstToken, keyOf(evicted)), isDiskless: false, isConfirmed: true }]
  b.receive(keyOf(evicted), { kind: 'member-keys', tokens: [firstToken.publicKey], rotations: [forged], members })
  expect([b.keys.tokens, b.keys.isMember(keyOf(evicted))]).toEqual([a.keys.tokens, false])
})

test('a member cannot announce more keys or rotations than its peers can pass on', { tags: 'nightly' }, () => {
  const [a, hostile] = createFleet(2) as [Admission, Admission]
  const [own] = hostile.keys.vouchersOf(keyOf(hostile))
  const evicted = Array.from(
    { length: wireLimits.retiredMembers },
    (_, at) => at.toString(16).padStart(16, '0') as NodeId,
  )
  const tokens = Array.from({ length: wireLimits.rotations + 1 }, createToken)
  const rotations = tokens.map(
    (token) =>
      hostile.keys.rotation({
        token,
        author: hostile.identity,
        agent: 'x'.repeat(limits.agentBytes),
        kept: [],
        evicted,
      }).rotations[0]!,
  )
  const keys = Array.from({ length: wireLimits.memberKeys / 2 }, (_, at) => at.toString(16).padStart(64, '0'))
  const vouchers = tokens
    .slice(0, 3)
    .map((token) => [keyOf(a), ...keys].map((key) => ({ ...own!, ...vouch(token, key) })))
  a.keys.merge({ rotations: rotations.slice(0, 3), members: [] })
  a.keys.merge({ rotations: [], members: [{ ...own!, ...vouch(tokens[0]!, keyOf(hostile)) }, ...vouchers.flat()] })
  a.keys.merge({ rotations, members: [] })
  expect(encodePacket([a.keys.frame]).length).toBeLessThan(limits.packetBytes)
  expect(Buffer.concat(exchange(hostile, a).sent).length).toBeLessThan(limits.admissionBytes)
})

test('the verdict of a peer is shown on one line', () => {
  const [a, b] = createFleet(2) as [Admission, Admission]
  const [introduction, offer] = exchange(a, b).sent as [Uint8Array, Uint8Array]
  const ours = a.exchange(b.identity.publicKey)
  for (const message of [new Uint8Array(0), introduction, offer]) ours.next(message)
  expect(ours.next(utf8(`no\n${'x'.repeat(10_000)}`)).value).toMatch(/^no.{1,500}$/)
})

test(
  '[K17] [K18] after any rotations, evictions and meetings, exactly the nodes that nobody evicted link',
  { tags: 'nightly' },
  async () => {
    const size = 6
    const index = fc.nat(size - 1)
    const step = fc.tuple(fc.constantFrom('meet', 'meet', 'rotate', 'evict'), index, index)
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 14 }), (steps) => {
        const nodes = createFleet(size)
        // Only the last two may be evicted.
        const [keepers, evicted] = [nodes.slice(0, 4), new Set<Admission>()]
        for (const [kind, first, second] of steps) {
          const [a, b, target] = [nodes[first]!, nodes[second]!, nodes[4 + (second % 2)]!]
          if (kind === 'meet' && a !== b) link(a, b)
          else if (kind === 'rotate' && keepers.includes(a)) rotate(a)
          else if (kind === 'evict' && keepers.includes(a)) {
            rotate(a, [target])
            evicted.add(target)
          }
        }
        for (let round = 0; round < 3; round++) linkAll(nodes)
        const members = nodes.filter((node) => !evicted.has(node))
        expect(linkAll(members)).not.toContain(false)
        for (const node of evicted) {
          expect(members.map((member) => link(member, node))).not.toContain(true)
          expect(node.exclusion?.isEvicted).toBe(true)
        }
      }),
      { numRuns: sized(15, 1_000) },
    )
  },
)

/** Gives a member a rotation with any content, which the attacker signs. */
function deceive(victim: Admission, attacker: Admission, fields: Partial<Rotation>, rest: Partial<MemberKeysFrame>) {
  const author = vouch(attacker.configured, keyOf(attacker))
  const unsigned = { token: '', generation: 2, replaces: [], evicted: [], agent: 'eve', author, ...fields }
  const rotation = { ...unsigned, signature: attacker.identity.sign(rotationStatement(unsigned)) }
  const { tokens = [], rotations = [], members = [] } = rest
  victim.receive(keyOf(attacker), { kind: 'member-keys', tokens, rotations: [...rotations, rotation], members })
}

test('[K24] a member that was made to keep the old token is refused, although it knows the new one', () => {
  for (const trick of ['misquote', 'reverse'] as const) {
    const [a, offline] = createFleet(2) as [Admission, Admission]
    const old = trick === 'misquote' ? rotate(a) : firstToken
    const evicted = createNode(old)
    linkAll([a, offline, evicted])
    const token = rotate(a, [evicted]).publicKey
    const members = [a, offline].map((node) => ({ ...vouch(old, keyOf(node)), isDiskless: false, isConfirmed: true }))
    const fields =
      trick === 'misquote' ? { token, replaces: [firstToken.publicKey] } : { token: old.publicKey, replaces: [token] }
    deceive(offline, evicted, { ...fields, ...(trick === 'reverse' && { generation: 1000 }) }, { members })
    expect([link(offline, evicted), link(a, offline)]).not.toEqual([true, true])
  }
})

test('[K24] a member that was told a rotation without its eviction is refused', () => {
  const [a, b, offline, evicted] = createFleet(4) as Fleet4
  const token = rotate(a, [evicted]).publicKey
  rotate(b)
  link(offline, b)
  link(a, b)
  deceive(offline, evicted, { token, generation: 1, replaces: [firstToken.publicKey] }, {})
  expect([link(offline, evicted), link(a, offline)]).not.toEqual([true, true])
})

test('[K18] an evicted node cannot rotate with a voucher from a concurrent rotation', () => {
  const [a, b, evicted] = createFleet(3) as Fleet3
  const tokens = [rotate(a, [evicted]), rotate(b)].map(({ publicKey }) => publicKey)
  const [author] = b.keys.vouchersOf(keyOf(evicted))
  deceive(a, evicted, { token: createToken().publicKey, replaces: tokens, author: author! }, b.keys.frame)
  expect(a.keys.tokens).toEqual(tokens)
})

test('[K16] a member cannot plant a token that becomes current when the member is evicted', () => {
  const [a, hostile] = createFleet(2) as [Admission, Admission]
  let token = firstToken
  for (let round = 0; round < limits.missedRotations; round++) token = rotate(a)
  const planted = createToken()
  const generation = limits.missedRotations
  // The second rotation hides the planted token, and is so old that the next rotation makes the fleet forget it.
  deceive(a, createNode(token), { token: planted.publicKey, generation, replaces: [firstToken.publicKey] }, {})
  deceive(a, hostile, { token: createToken().publicKey, generation: 1, replaces: [planted.publicKey] }, {})
  const { publicKey } = rotate(a, [hostile])
  for (const keys of [a.keys, new MemberKeys(a.keys.frame)]) expect(keys.tokens).toEqual([publicKey])
  expect(link(a, createNode(planted))).toBe(false)
})

test('[K18] a void token stays void when the eviction of its author is forgotten', () => {
  const [a, b, evicted] = createFleet(3) as Fleet3
  rotate(a, [evicted])
  rotate(evicted)
  const known = rotate(evicted)
  link(b, evicted)
  link(a, b)
  while (b.keys.generation <= limits.missedRotations) rotate(b)
  expect(b.keys.tokens).not.toContain(known.publicKey)
})

test('[K16] a replay of the rotation that created a replaced token does not let that token rotate', () => {
  for (const evicts of [true, false]) {
    const [before, other] = createFleet(2) as [Admission, Admission]
    const old = rotate(before)
    // The node has lost its file, as in a restore, so it does not know how its token came about.
    const a = new Admission(old, before.identity)
    const replaces = [rotate(a, evicts ? [other] : []).publicKey]
    // The planted token vouches for the node, which would otherwise refuse a rotation that leaves it out.
    const planted = createToken()
    const members = [{ ...vouch(planted, keyOf(a)), isDiskless: false, isConfirmed: true }]
    deceive(a, createNode(old), { token: planted.publicKey, replaces }, { ...before.keys.frame, members })
    expect([a.keys.tokens, a.exclusion]).toEqual([replaces, undefined])
  }
})

test('[K16] a fleet that starts again with a new token ignores a replay of its earlier rotations', () => {
  const [a] = createFleet(1) as [Admission]
  const thief = createNode(rotate(a))
  const token = createToken()
  const restarted = new Admission(token, a.identity)
  restarted.receive(keyOf(thief), a.keys.frame)
  expect([restarted.keys.tokens, link(restarted, thief)]).toEqual([[token.publicKey], false])
})

test('[K23] an evicted node cannot confirm its eviction for others, or pass them off as diskless', () => {
  const [a, b, offline, evicted] = createFleet(4) as Fleet4
  rotate(a, [evicted])
  const members = a.keys.members.map((member) => ({ ...member, isConfirmed: true, isDiskless: true }))
  b.receive(keyOf(evicted), { ...a.keys.frame, members })
  expect(b.keys.vouchersOf(keyOf(offline))).toMatchObject([{ isConfirmed: false, isDiskless: false }])
})

test('[K8] a stranger cannot add members with the vouchers that other nodes have shown to it', () => {
  const [a, stranger, job] = [createNode(), createNode(createToken()), createNode()]
  const members = job.keys.members
  const ours = a.exchange(stranger.identity.publicKey)
  for (const frame of [job.keys.frame, stranger.keys.frame, { ...stranger.keys.frame, members }])
    ours.next(encodePacket([frame]))
  expect(a.keys.isMember(keyOf(job))).toBe(false)
})

test('[K8] an evicted node does not tell a stranger who evicted it', () => {
  const [a, evicted] = createFleet(2) as [Admission, Admission]
  rotate(a, [evicted])
  link(a, evicted)
  expect(Buffer.concat(exchange(createNode(createToken()), evicted).sent).includes('ann')).toBe(false)
})

test('a diskless node that learns of a rotation when it links stays diskless', () => {
  const [a, job] = [createNode(), new Admission(firstToken, ephemeralIdentity())]
  link(a, job)
  const kept = a.keys.members
  a.keys.merge(a.keys.rotation({ token: createToken(), author: a.identity, agent: 'ann', kept, evicted: [] }))
  link(a, job)
  expect(job.keys.vouchersOf(keyOf(job))).toMatchObject([{ isDiskless: true }])
})

test('a link carries the keys that differ, and all of them to a peer that offers no digests', () => {
  const [a, b] = createFleet(2) as [Admission, Admission]
  const hosts = Array.from({ length: 32 }, (_, at) => at.toString(16).padStart(2, '0').repeat(32))
  const members = hosts.map((key) => ({ ...vouch(firstToken, key), isDiskless: false, isConfirmed: true }))
  a.keys.merge({ rotations: [], members })
  b.keys.merge({ rotations: [], members: [{ ...members[1]!, isConfirmed: false }, ...members.slice(2)] })
  const { sent } = exchange(a, b)
  expect(Buffer.concat(sent).length).toBeLessThan(700)
  expect(a.missingOn(keyOf(b)).map(({ key }) => key)).toEqual([keyOf(a), keyOf(b), hosts[0], hosts[1]])

  const ours = a.exchange(b.identity.publicKey)
  for (const message of [new Uint8Array(0), sent[0]!, encodePacket([b.keys.frame])]) ours.next(message)
  expect(a.missingOn(keyOf(b))).toEqual(a.keys.members)
})

test('[K11] the exchange accepts no compressed packet', () => {
  const [a, b] = [createNode(), createNode()]
  const frame = { ...b.keys.frame, members: Array.from({ length: 40 }, () => b.keys.members).flat() }
  const ours = a.exchange(b.identity.publicKey)
  ours.next()
  expect(ours.next(encodePacket([frame], { compressed: true })).value).toBe('the peer sent an invalid introduction')
})
