/**
 * The handshake with an attacker in between. The first byte of an input selects the point of attack, and the rest is
 * the message: to the listener, to the dialler, the third message, or the content of its encrypted part from an
 * attacker who has the join token. That part is built here after docs/internals/protocol.md, not by the code under test.
 *
 * For every input: nothing is thrown. Only the exact bytes of the honest end are accepted. An attacker without a fleet
 * key gets no byte, and causes no fresh key. After a rejection nothing more is sent.
 */
import { equalBytes, utf8 } from '../../src/base/encoding/bytes.ts'
import { identityOf } from '../../src/node/security/identity.ts'
import { Handshake, type HandshakeOutput } from '../../src/transport/handshake.ts'
import { keyPairOf, primitives } from '../../src/transport/crypto.ts'
import { hold, taken, type Target } from './target.ts'

const filled = (fill: number): Uint8Array => new Uint8Array(32).fill(fill)
const joinTokens = [filled(0x22), filled(0x11)]
const ends = {
  dialler: {
    identity: identityOf(filled(0x41)),
    pair: keyPairOf(filled(0x51)),
    joinTokens: [filled(0x33), filled(0x22)],
  },
  listener: { identity: identityOf(filled(0x42)), pair: keyPairOf(filled(0x52)), joinTokens },
} as const

interface End {
  readonly machine: Handshake
  /** Fresh keys that were made. */
  made: number
}

function end(role: 'dialler' | 'listener'): End {
  const { identity, pair, joinTokens: own } = ends[role]
  const fresh = (): typeof pair => {
    made.made++
    return pair
  }
  const config = { role, joinTokens: own, identity, fresh, binding: new Uint8Array(0) }
  const made: End = { machine: new Handshake(config), made: 0 }
  return made
}

const sent = ([first]: readonly HandshakeOutput[]): Uint8Array =>
  first?.kind === 'send' ? first.bytes : new Uint8Array(0)
const joined = (...parts: readonly (Uint8Array | string)[]): Uint8Array =>
  Uint8Array.from(parts.flatMap((part) => [...(typeof part === 'string' ? utf8(part) : part)]))

/** The messages of both honest ends. They are always the same, because their fresh keys are fixed. */
const honest = (() => {
  const [dialler, listener] = [end('dialler').machine, end('listener').machine]
  const first = sent([...listener.start(), ...dialler.start()])
  const second = sent(listener.handle(first))
  return { first, second, third: sent(dialler.handle(second)) }
})()

const label = 'skein-link-1'
const channel = primitives.sha256(joined(label, Uint8Array.of(0)))
const member = (key: Uint8Array): Uint8Array => primitives.derive(key, utf8(label), utf8('member'))

function hasTag(first: Uint8Array): boolean {
  const said = joined('dial', channel, first.subarray(0, 34))
  return joinTokens.some((key) => {
    const tag = primitives.hmac(member(key), said).subarray(0, 16)
    for (let at = 34; at + 16 <= first.length; at += 16) if (equalBytes(tag, first.subarray(at, at + 16))) return true
    return false
  })
}

/** The key for the encrypted part of the third message, and its associated data. */
const third = (() => {
  const { first, second } = honest
  const said = primitives.sha256(joined(primitives.sha256(joined(channel, first)), second.subarray(0, 33)))
  const between = primitives.sha256(joined(said, second.subarray(33)))
  const shared = primitives.agree(ends.dialler.pair.privateKey, ends.listener.pair.publicKey) ?? new Uint8Array(0)
  const key = primitives.derive(shared, member(filled(0x22)), joined('dialler', ' proof', between))
  const plain = primitives.unbox(key, honest.third, between)
  if (plain === undefined) throw new Error('docs/internals/protocol.md and the handshake are not the same')
  return { key, between, plain: new Uint8Array(plain) }
})()

const points = 4

export const handshake: Target = {
  name: 'handshake',
  corpus: () =>
    [honest.first, honest.second, honest.third, third.plain].map((bytes, point) => Uint8Array.of(point, ...bytes)),
  run(bytes) {
    const point = (bytes[0] ?? 0) % points
    const said = bytes.subarray(1)
    const role = point === 1 ? 'dialler' : 'listener'
    const one = end(role)
    one.machine.start()
    const before = one.made
    if (point >= 2) one.machine.handle(honest.first)
    const message = point === 3 ? primitives.box(third.key, said, third.between) : said
    const outputs = one.machine.handle(message)
    hold(outputs.length > 0 && outputs.length <= 2, 'each message is answered, rejected or accepted')
    const rejection = outputs.find(({ kind }) => kind === 'rejected')
    hold(rejection === undefined || outputs.length === 1, 'a rejected peer gets no byte')
    const isHonest = equalBytes(said, [honest.first, honest.second, honest.third, third.plain][point] as Uint8Array)
    const accepted = outputs.find(({ kind }) => kind === 'accepted')
    if (accepted?.kind === 'accepted') {
      const other = ends[role === 'dialler' ? 'listener' : 'dialler'].identity
      hold(isHonest, 'only the bytes of the honest end are accepted')
      hold(accepted.node === other.node && equalBytes(accepted.publicKey, other.publicKey), 'and as that one')
    }
    if (point === 0) {
      const answer = sent(outputs)
      hold(answer.length === 0 || hasTag(said), 'a peer without a join token gets no byte')
      const tags = (said.length - 34) / 16
      hold(answer.length === 0 || (said[1] === tags && tags <= 4), 'and no peer whose message has another form')
      hold(
        one.made === before + (answer.length > 0 ? 1 : 0),
        'a fresh key is only made after a proof of the join token',
      )
      hold(answer.length === 0 || answer.length === 145, 'an answer has its length')
    }
    if (rejection?.kind === 'rejected') {
      const [again] = one.machine.handle([honest.first, honest.second, honest.third, honest.third][point] as Uint8Array)
      hold(again?.kind === 'rejected', 'after a rejection nothing more is sent')
    }
    return rejection?.kind === 'rejected' ? rejection.message.replace(/[0-9a-f]{64}/, 'KEY') : taken
  },
}
