/** A token that may not write `public/` asks for turns on it from several sessions, and leaves them unused. */
import { setTimeout as sleep } from 'node:timers/promises'
import { StreamClient, type Message } from '../../support/service/http/stream.test-kit.ts'
import type { Attack } from './attacks.ts'

const everyMs = 100
/** No other entry under `public/` exists, so every transaction fails, and the node keeps a place for its retry. */
const premisesOf = (at: number): object => ({ 'public/hot': '*', [`public/${at}`]: '*' })

/** Fills the node's places for requests, and holds `public/hot` as a reader. */
export const reader: Attack = Object.assign(
  repeating(4, () => Array.from({ length: 65 }, (_, at) => ({ operations: [], basedOn: premisesOf(at) }))),
  { contendsWith: [{ space: 'shop', prefix: 'public/', permissions: ['read'] }] as const },
)

/** Its turns exclude each other, so a writer of `public/hot` would wait for them one after another. */
export const queue: Attack = Object.assign(
  repeating(100, (session) => [
    { operations: [{ key: 'own/n', type: 'counter', op: 'incr', by: 1 }], basedOn: premisesOf(session) },
  ]),
  {
    contendsWith: [
      { space: 'shop', prefix: 'public/', permissions: ['read'] },
      { space: 'shop', prefix: 'own/', permissions: ['write'] },
    ] as const,
  },
)

function repeating(sessions: number, transactionsOf: (session: number) => readonly Message[]): Attack {
  return async (url, token, forMs) => {
    const untilMs = performance.now() + forMs
    const run = async (session: number): Promise<void> => {
      await using stream = await StreamClient.open(url, { headers: { authorization: `Bearer ${token}` } })
      await stream.request({ do: 'session', session: `session-${process.pid}-${session}` })
      stream.socket.removeAllListeners('message')
      for (let id = 2; performance.now() < untilMs; await sleep(everyMs))
        stream.send(...transactionsOf(session).map((rest) => ({ id: id++, do: 'transact', space: 'shop', ...rest })))
    }
    await Promise.all(Array.from({ length: sessions }, (_, session) => run(session)))
  }
}
