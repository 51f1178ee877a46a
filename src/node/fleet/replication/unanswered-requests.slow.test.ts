/** What `synced` costs a fleet in which one member handles its messages late. */
import { afterEach, expect, test, vi } from 'vitest'
import { cluster } from '../../../../packages/testing/cluster/index.ts'
import { firstRollCallSeq } from '../../machine/input-output.ts'
import type { Links } from '../../machine/links.ts'

const retryIntervalMs = 300

afterEach(() => void vi.useRealTimers())

/** Starts `synced` on node 0. Node 2 answers its first roll call, but gets no request or roll call from then on. */
async function syncWithSlowMember() {
  const fleet = await cluster(3)
  const [node, prompt, slow] = fleet.nodes
  await node.space('s').counter('n').incr(1).reached()
  await fleet.converged()
  const links = node.machine.links as Links
  const slowLinks = slow.machine.links as Links
  const sendAll = slowLinks.sendAll.bind(slowLinks)
  // An equal digest would prove as much as the reports.
  vi.spyOn(slowLinks, 'sendAll').mockImplementation((peer, frames) => {
    if (frames[0]?.kind !== 'digest') sendAll(peer, frames)
  })
  const send = links.send.bind(links)
  const asked: string[] = []
  const held: Parameters<typeof send>[] = []
  let isHolding = true
  vi.spyOn(links, 'send').mockImplementation((...args) => {
    const [to, frame] = args
    const isRequest = frame.kind === 'stored-request'
    const isRollCall = frame.kind === 'ping' && frame.seq >= firstRollCallSeq
    if (isRequest && frame.vector.length === 0) asked.push(to)
    if (isHolding && to === slow.id && (isRequest || (isRollCall && held.length > 0))) held.push(args)
    else send(...args)
  })
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
  const synced = node.synced({ timeoutMs: 60_000 })
  await expect.poll(() => held.length).toBeGreaterThan(0)
  return {
    fleet,
    synced,
    requestsTo: ({ id }: typeof node): number => asked.filter((to) => to === id).length,
    /** Lets the wait retry, each time after the prompt member has answered all that it was sent. */
    async retry(times: number): Promise<void> {
      for (let time = 0; time < times; time++) {
        await node.fleet.discover(10_000, (id) => id === prompt.id)
        vi.advanceTimersByTime(retryIntervalMs)
      }
    },
    deliver(): void {
      isHolding = false
      for (const args of held) send(...args)
    },
    lose: (): void => void (isHolding = false),
    [Symbol.asyncDispose]: () => fleet.close(),
  }
}

test('`synced` repeats its requests neither to a member that owes an answer, nor to one that has confirmed', async () => {
  await using wait = await syncWithSlowMember()
  const [, prompt, slow] = wait.fleet.nodes
  await wait.retry(10)
  expect([wait.requestsTo(prompt), wait.requestsTo(slow)]).toEqual([1, 1])
  wait.deliver()
  await wait.synced
})

test('`synced` asks again if the requests and their roll call were lost', async () => {
  await using wait = await syncWithSlowMember()
  wait.lose()
  const isDone = vi.fn<() => void>()
  void wait.synced.then(isDone)
  await expect.poll(() => wait.retry(1).then(() => isDone.mock.calls.length)).toBe(1)
})
