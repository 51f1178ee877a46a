/** The responses that sessions retain are limited in bytes, both in memory and when loaded. */
import { expect, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { openNode } from '../../open/open.ts'
import { Sessions, type DedupSession } from './sessions.ts'

const response = 'a'.repeat(524_288)

const start = (session: DedupSession, number: number): unknown => session.execute(number, 1, () => undefined)

/** Sends writes with increasing numbers until one is rejected. */
function fill(session: DedupSession, from: number = 1): number {
  for (let number = from; ; number++) {
    try {
      start(session, number)
    } catch (error) {
      expect(error).toBeInstanceOf(SkeinError)
      expect(error).toMatchObject({ code: 'rate_limited', details: { retryAfterMs: 1000 } })
      return number
    }
    session.retain(number, response)
  }
}

test('a caller cannot use all the capacity for responses, and continues after it has confirmed some', async () => {
  await using node = await openNode({ memory: true })
  const sessions = await Sessions.open(node)
  const [first, second, other] = [
    sessions.open('token:a', 'session-1'),
    sessions.open('token:a', 'session-2'),
    sessions.open('token:b', 'session-1'),
  ]
  const half = limits.sessionBytes / 2 / response.length
  const rejected = fill(first)
  expect(rejected).toBe(half + 1)
  expect(fill(second)).toBe(1)
  expect(fill(other)).toBe(half / 2 + 1)
  expect(sessions.forKey('token:a', 'keys have their own quota', []).replay(1)).toBeUndefined()
  first.confirm(rejected - 1)
  expect(first.size).toBe(0)
  expect(fill(second)).toBeGreaterThan(half / 2)
  await node.flush()
  const again = await Sessions.open(node)
  expect(again.open('token:a', 'session-2').size).toBe(second.size)
  expect(again.open('token:b', 'session-1').size).toBe(other.size)
})

test('a write that was rejected for lack of capacity is executed before later ones', async () => {
  await using node = await openNode({ memory: true })
  const session = (await Sessions.open(node)).open('token:a', 'session-1')
  const rejected = fill(session)
  const expectRejected = (number: number) =>
    expect(() => start(session, number), `${number}`).toThrow(/unconfirmed responses/)
  session.confirm(1)
  expectRejected(rejected + 1)
  expect(start(session, rejected)).toBeUndefined()
  session.retain(rejected, response)
  expectRejected(rejected + 1)
  // The client has abandoned the rejected write.
  session.confirm(rejected + 1)
  expect(start(session, rejected + 2)).toBeUndefined()
})

test('a client that reconnects soon finds its responses, even if many others never return', async () => {
  await using node = await openNode({ memory: true })
  const leave = (sessions: Sessions, name: string): void => {
    const session = sessions.open('local', name)
    session.retain(1, response.slice(0, 10))
    sessions.leave(session)
  }
  const sessions = await Sessions.open(node)
  const agent = sessions.open('local', 'agent-that-stays')
  for (let at = 1; at < limits.sessions; at++) leave(sessions, `script-${at}`)
  agent.retain(1, 'done')
  sessions.leave(agent)
  leave(sessions, 'one-more-script')
  expect(sessions.open('local', 'agent-that-stays').replay(1)?.response).toBe('done')
  sessions.leave(agent)
  await node.flush()
  const again = await Sessions.open(node)
  leave(again, 'one-more-after-a-restart')
  expect(again.open('local', 'agent-that-stays').replay(1)?.response).toBe('done')
})

test('abandoned sessions evict only responses of the same caller', async () => {
  await using node = await openNode({ memory: true })
  const sessions = await Sessions.open(node)
  const leave = (caller: string, name: string): void => {
    const session = sessions.open(caller, name)
    session.retain(1, name)
    sessions.leave(session)
  }
  leave('agent:ada', 'cut-off-for-a-moment')
  for (let at = 0; at <= limits.sessions; at++) leave('agent:mallory', `session-${at}`)
  expect(sessions.open('agent:ada', 'cut-off-for-a-moment').replay(1)?.response).toBe('cut-off-for-a-moment')
  // A write that may have been applied is not executed again, even after a restart.
  await node.flush()
  for (const some of [sessions, await Sessions.open(node)]) {
    const session = some.open('agent:mallory', 'session-0')
    expect(() => session.replay(1)).toThrow('the response to write 1 was evicted')
    expect(session.replay(2)).toBeUndefined()
  }
})

test(
  'retained responses beyond the limit are not loaded, and their writes are not executed again',
  { tags: 'nightly' },
  async () => {
    await using node = await openNode({ memory: true })
    const session = (await Sessions.open(node)).open('token:a', 'session-1')
    const rows = 4
    for (let number = 0; number < 64 * rows; number++) session.retain(number, response)
    await node.flush()
    const loaded = (await Sessions.open(node)).open('token:a', 'session-1')
    expect(loaded.size).toBe((2 * limits.sessionBytes) / response.length)
    expect(loaded.replay(1)?.response).toBe(response)
    expect(() => loaded.replay(64 * rows - 1)).toThrow('was evicted')
  },
)

test('a rejection that a node could not store at first is stored with the next write, without the value', async () => {
  await using node = await openNode({ memory: true })
  const session = (await Sessions.open(node)).open('token:a', 'session-1')
  await node.flush()
  const full = vi.spyOn(node, 'checkWritable').mockImplementation(() => {
    throw new SkeinError('store_full', 'the disk is full')
  })
  session.reject(1, new SkeinError('version_mismatch', 'k has changed', { key: 'k', value: 'to be purged' }))
  expect(node.replica.dirty).toBe(false)
  full.mockRestore()
  session.retain(2, 'done')
  await node.flush()
  const loaded = (await Sessions.open(node)).open('token:a', 'session-1')
  const rejection = { code: 'version_mismatch', message: 'k has changed', details: { key: 'k' } }
  expect(() => loaded.replay(1)).toThrow(expect.objectContaining(rejection))
})

test('a rejection that quotes a long and malformed argument is retained in short', async () => {
  await using node = await openNode({ memory: true })
  const session = (await Sessions.open(node)).open('token:a', 'session-1')
  const argument = `\ud800${response}`
  session.reject(1, new SkeinError('invalid_argument', `${argument} is not a parameter`, { argument }))
  await node.flush()
  const loaded = (await Sessions.open(node)).open('token:a', 'session-1')
  expect(() => loaded.replay(1)).toThrow(/^\ufffda{1,9999}…$/)
})
