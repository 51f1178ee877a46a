/** A group of writes that takes long pauses for other callers, and keeps the guarantees of one that does not. */
import { expect, test, vi } from 'vitest'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../../test/support/service/http/stream.test-kit.ts'
import type { SkeinNode } from '../../node/node.ts'

const numbers = (length: number): number[] => Array.from({ length }, (_, at) => at)
const steps = numbers(60)
const fieldsOf = (value: number): object => Object.fromEntries(numbers(1_500).map((at) => [at, value]))

/** Each step rewrites a wide record, and then appends its number to the log `steps`. */
const slowGroup = {
  do: 'ops',
  space: 's',
  rows: steps.flatMap((step) => [
    ['wide', 'record', 'replace', { fields: fieldsOf(step) }],
    ['steps', 'log', 'append', { values: [step] }],
  ]),
}

function stepsDone(node: SkeinNode): readonly unknown[] {
  return node.space('s').log('steps').get().value
}

/** Resolves once a group has paused, with the function that lets it continue. */
function holdNextPause(node: SkeinNode): Promise<() => void> {
  const enter = node.scheduler.enter.bind(node.scheduler)
  return new Promise((paused) => {
    const spy = vi.spyOn(node.scheduler, 'enter').mockImplementation(async (caller) => {
      if (stepsDone(node).length > 0) {
        spy.mockRestore()
        await new Promise<void>((resume) => paused(resume))
      }
      return enter(caller)
    })
  })
}

test('other callers run during a slow group, but later requests of its own stream do not', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using stream = await StreamClient.open(it.server.url)
  const paused = holdNextPause(it.node)
  const last = { type: 'log', op: 'append', values: ['last'] }
  stream.send({ id: 1, ...slowGroup }, { id: 2, do: 'op', space: 's', key: 'steps', operation: last })
  const resume = await paused
  expect((await it.request('GET', '/v1/spaces/s/entries/steps')).status).toBe(200)
  expect(stepsDone(it.node).length).toBeLessThan(steps.length)
  resume()
  const { ok } = await stream.take(({ id }) => id === 1)
  const others = Object.fromEntries(slowGroup.rows.map((_, at) => [at, { changed: true }]))
  expect(ok).toMatchObject({ durable: true, others })
  await stream.take(({ id }) => id === 2)
  expect(stepsDone(it.node)).toEqual([...steps, 'last'])
})

test(
  'a group that is resent during its pause applies each write once, and none that it reports as rejected',
  { tags: 'nightly' },
  async () => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    await using lost = await StreamClient.open(it.server.url)
    await using next = await StreamClient.open(it.server.url)
    // The spend is rejected, but would succeed if it ran again after the grant.
    const rows = [
      ...slowGroup.rows,
      ['money', 'budget', 'spend', { amount: 1 }],
      ['money', 'budget', 'grant', { amount: 9 }],
    ]
    const paused = holdNextPause(it.node)
    await lost.request({ do: 'session', session: 'a-session' })
    lost.send({ id: 9, ...slowGroup, rows, once: 1 })
    const resume = await paused
    await next.request({ do: 'session', session: 'a-session' })
    const { ok } = await next.request({ ...slowGroup, rows, once: 1 })
    expect(ok).toMatchObject({ others: { [rows.length - 2]: { problem: { code: 'budget_exceeded' } } } })
    resume()
    await next.request({ do: 'status' })
    expect(stepsDone(it.node)).toEqual(steps)
    expect(it.node.space('s').budget('money').get().value).toMatchObject({ granted: 9, spent: 0 })
  },
)

test('a paused group ends once another connection has opened its session', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using lost = await StreamClient.open(it.server.url)
  await using next = await StreamClient.open(it.server.url)
  const paused = holdNextPause(it.node)
  await lost.request({ do: 'session', session: 'a-session' })
  lost.send({ id: 9, ...slowGroup, once: 1 })
  const resume = await paused
  const before = stepsDone(it.node)
  await next.request({ do: 'session', session: 'a-session' })
  resume()
  await next.request({ do: 'status' })
  expect(stepsDone(it.node)).toEqual(before)
})
