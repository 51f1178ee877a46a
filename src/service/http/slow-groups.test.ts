/** A group of writes that takes long pauses for other callers, and keeps the guarantees of one that does not. */
import { expect, test, vi } from 'vitest'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../../test/support/service/http/stream.test-kit.ts'
import type { SkeinNode } from '../../node/node.ts'
import { Service } from '../service.ts'

const numbers = (length: number): number[] => Array.from({ length }, (_, at) => at)
const steps = numbers(60)

/** Each step rewrites a wide record, and then appends its number to the log `steps`. */
const slowGroup = {
  do: 'ops',
  space: 's',
  rows: steps.flatMap((step) => [
    ['wide', 'record', 'replace', { fields: Object.fromEntries(numbers(800).map((at) => [at, step])) }],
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

test.for(['retained', 'confirmed'])(
  'a paused group repeats no write that another connection of its session has %s',
  async (state) => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    await using lost = await StreamClient.open(it.server.url)
    await using next = await StreamClient.open(it.server.url)
    for (const stream of [lost, next]) await stream.request({ do: 'session', session: 'a-session' })
    const paused = holdNextPause(it.node)
    const late = lost.request({ ...slowGroup, once: 1 })
    const resume = await paused
    expect(await next.request({ ...slowGroup, once: 1 })).toMatchObject({ ok: { durable: true } })
    if (state === 'confirmed')
      await next.request({ do: 'session', session: 'a-session', confirmed: slowGroup.rows.length })
    resume()
    await late
    expect(stepsDone(it.node)).toEqual(steps)
  },
)

test('after a pause, the remaining writes wait at their gate again', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using stream = await StreamClient.open(it.server.url)
  /** At each gate that has opened, the steps that were done plus those that it let pass. */
  const totals: number[] = []
  using _ = vi.spyOn(Service.prototype, 'gateWrites').mockImplementation((_caller, _space, operations) => {
    const waits = [Promise.resolve()]
    return () => {
      const remaining = operations.filter(({ key }) => key === 'steps')
      if (waits.length === 0) totals.push(stepsDone(it.node).length + remaining.length)
      return waits.pop()
    }
  })
  await stream.request(slowGroup)
  expect(totals.length).toBeGreaterThan(1)
  expect(new Set(totals)).toEqual(new Set([steps.length]))
})
