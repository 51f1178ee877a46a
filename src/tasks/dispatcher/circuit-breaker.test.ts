import { expect, test } from 'vitest'
import { CircuitBreakers } from './circuit-breaker.ts'

const typo = { key: '.skein/task/mail/1', error: 'sned is not defined', isTolerant: false }

test('an agent is paused after five consecutive failures, except for repairs, whose failures are caused by the resource', () => {
  const breakers = new CircuitBreakers()
  for (const name of ['mail', 'runtime-a:repair'])
    for (let time = 0; time < 5; time++) breakers.failed('ada', name, 0, typo)
  expect(['mail', 'runtime-a:repair'].map((name) => breakers.mayTake('ada', name, 1))).toEqual([false, true])
})

test('pauses grow and are shared by agents that fail at the same task name, and only one task is escalated', () => {
  const breakers = new CircuitBreakers()
  const agents = ['ada', 'bob', 'cyd']
  const begunMs: number[] = []
  const escalationsMs: number[] = []
  for (let nowMs = 0; nowMs < 3_600_000; nowMs += 1_000) {
    for (const agent of agents) {
      if (!breakers.mayTake(agent, 'mail', nowMs)) continue
      breakers.began(agent, 'mail', nowMs, typo.key)
      begunMs.push(nowMs / 1_000)
      if (breakers.failed(agent, 'mail', nowMs, typo)) escalationsMs.push(nowMs / 1_000)
    }
  }
  expect(begunMs).toEqual([0, 0, 0, 1, 1, 1, 2, 31, 151, 631, 2_431])
  expect(escalationsMs).toEqual([151])
  // An agent that has not failed is unaffected.
  expect(breakers.mayTake('dan', 'mail', 2_432_000)).toBe(true)
  expect(breakers.hasEscalated(typo.key, 'mail')).toBe(true)
  breakers.decided('mail')
  expect(breakers.mayTake('ada', 'mail', 2_432_000)).toBe(true)
})

test('after a pause, a workflow that suspends for months does not block other tasks', () => {
  const breakers = new CircuitBreakers()
  for (let time = 0; time < 5; time++) breakers.failed('ada', 'mail', 0, typo)
  for (let number = 1; number <= 10; number++) {
    const key = `.skein/task/mail/${number}`
    expect(breakers.mayTake('ada', 'mail', 30_000)).toBe(true)
    breakers.began('ada', 'mail', 30_000, key)
    expect([breakers.mayTake('ada', 'mail', 30_000), breakers.requeued('.skein/task/mail/0', 'mail')]).toEqual([
      false,
      false,
    ])
    expect(breakers.requeued(key, 'mail')).toBe(true)
  }
  // The next failure starts the second pause.
  breakers.began('ada', 'mail', 30_000, typo.key)
  breakers.failed('ada', 'mail', 30_000, typo)
  expect([149_000, 150_000].map((nowMs) => breakers.mayTake('ada', 'mail', nowMs))).toEqual([false, true])
})
