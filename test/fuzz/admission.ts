/**
 * The admission exchange of a host with a peer that sends any bytes. An input starts from a recorded exchange. Its first
 * byte selects the peer's key, the second which of the three messages is replaced, and the third whose recording
 * supplies the other two. The rest is the message.
 *
 * The host has missed a rotation, so that the bytes can change its state. For every input: nothing is thrown, a key that
 * no current token has signed never becomes a member, and a stranger learns of no member and no rotation.
 */
import { toHex } from '../../src/base/encoding/bytes.ts'
import { Admission } from '../../src/node/security/admission.ts'
import { identityOf } from '../../src/node/security/identity.ts'
import { parseJoinToken, type JoinToken } from '../../src/node/security/join-token.ts'
import { nodeOfKey } from '../../src/node/security/member-keys.ts'
import { secretText } from '../../src/node/security/secret-encoding.ts'
import { decodePacket } from '../../src/wire/codec.ts'
import type { MemberKeysFrame } from '../../src/wire/frame-types.ts'
import { exchangeBetween } from '../support/node/admission.test-kit.ts'
import { hold, taken, type Target } from './target.ts'

const filled = (fill: number): Uint8Array => new Uint8Array(32).fill(fill)
const tokenOf = (fill: number): JoinToken => parseJoinToken(secretText('skj1_', filled(fill)))
const tokens = { first: tokenOf(0x11), second: tokenOf(0x12), third: tokenOf(0x13), foreign: tokenOf(0x14) }

const roles = ['member', 'author', 'newcomer', 'evicted', 'stale', 'stranger', 'host'] as const
type Role = (typeof roles)[number]
const peerRoles = roles.filter((role) => role !== 'host')
const messageCount = 3

const identities = roles.map((_, at) => identityOf(filled(0x41 + at)))
const identity = (role: Role) => identities[roles.indexOf(role)] as (typeof identities)[number]
const keyOf = (role: Role): string => toHex(identity(role).publicKey)
const nodeOf = (role: Role, token: JoinToken): Admission => new Admission(token, identity(role))

function rotate(author: Admission, token: JoinToken, kept: readonly Role[], evicted: readonly Role[] = []): void {
  author.rotate({
    token,
    agent: 'operator',
    kept: kept.map((role) => ({ key: keyOf(role), isDiskless: false })),
    evicted: evicted.map((role) => nodeOfKey(keyOf(role))),
  })
}

interface Recordings {
  /** What the host knows before each input. */
  readonly known: MemberKeysFrame
  /** The messages of each of `peerRoles`. */
  readonly messages: readonly (readonly Uint8Array[])[]
}

function record(): Recordings {
  const members = ['host', 'member', 'author'] as const
  const [member, author] = [nodeOf('member', tokens.first), nodeOf('author', tokens.first)]
  rotate(author, tokens.second, members, ['evicted'])
  const known = author.keys.frame
  exchangeBetween(author, member)
  rotate(author, tokens.third, members)
  // Both outsiders try to take the fleet over with a rotation of their own.
  const [evicted, stranger] = [nodeOf('evicted', tokens.first), nodeOf('stranger', tokens.foreign)]
  rotate(evicted, tokenOf(0x15), ['host', 'evicted'], ['author'])
  rotate(stranger, tokenOf(0x16), ['host', 'stranger'])
  const peers = [member, author, nodeOf('newcomer', tokens.second), evicted, nodeOf('stale', tokens.first), stranger]
  // An attacker's verdict admits the host, so that the result depends on the host's verdict alone.
  const messages = peers.map((peer) => exchangeBetween(peer, openHost(known))[0].sent.with(2, new Uint8Array(0)))
  return { known, messages }
}

function openHost(known: MemberKeysFrame): Admission {
  const host = nodeOf('host', tokens.first)
  host.receive(keyOf('author'), known)
  return host
}

let recorded: Recordings | undefined
const recordings = (): Recordings => (recorded ??= record())

export const admission: Target = {
  name: 'admission',
  corpus: () =>
    recordings().messages.flatMap((messages, peer) =>
      messages.map((message, point) => Uint8Array.of(peer, point, peer, ...message)),
    ),
  run(bytes) {
    const { known, messages } = recordings()
    const [peer = 0, point = 0, source = 0] = bytes
    const role = peerRoles[peer % peerRoles.length] as Role
    const script = (messages[source % messages.length] as Uint8Array[]).with(point % messageCount, bytes.subarray(3))
    const host = openHost(known)
    const exchange = host.exchange(identity(role).publicKey)
    const sent: Uint8Array[] = []
    let step = exchange.next()
    for (const message of script) {
      if (step.done === true) break
      sent.push(step.value)
      step = exchange.next(message)
    }
    hold(step.done === true, 'the exchange ends after three messages')

    const [token, ...further] = host.keys.tokens
    const isRotated = token === tokens.third.publicKey
    hold(further.length === 0 && (isRotated || token === tokens.second.publicKey), 'only a member replaces the token')
    const vouched = (['host', 'member', 'author', ...(isRotated ? [] : ['newcomer'])] as Role[]).map(keyOf)
    hold(
      host.keys.members.every(({ key }) => vouched.includes(key)),
      'only a key that the current token has signed is a member',
    )
    hold(step.value !== undefined || host.isMember(identity(role).publicKey), 'only a member is admitted')
    if (role === 'stranger' && sent[1] !== undefined) {
      const [offer] = decodePacket(sent[1]).frames as [MemberKeysFrame]
      hold(offer.members.length + offer.rotations.length === 0, 'a stranger learns of no member and no rotation')
    }
    if (step.value === undefined) return taken
    // The verdict of the peer is free text, which must not count as a new result.
    return sent[2]?.length === 0 ? 'the peer has refused' : step.value
  },
}
