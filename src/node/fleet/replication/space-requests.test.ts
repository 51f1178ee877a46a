import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { SpaceRequests } from './space-requests.ts'

const spaces = Array.from({ length: 1000 }, (_, at) => at)

function start(): { requests: SpaceRequests<number>; sent: (number | 'end')[]; send: () => void } {
  const requests = new SpaceRequests<number>({ peers: new Set<never>().values() })
  const sent: (number | 'end')[] = []
  const send = (): void =>
    requests.send({ open: () => spaces, ask: (space) => sent.push(space), end: () => sent.push('end') })
  send()
  return { requests, sent, send }
}

test('a wait asks about every space once, over several turns of the event loop, and then repeats only a few', async () => {
  const { sent, send } = start()
  expect(sent.length).toBeLessThan(spaces.length / 2)
  // A retry must not end the pass early, because the roll call that ends it has to follow every request.
  send()
  while (!sent.includes('end')) await nextTurn()
  expect(sent.splice(0)).toEqual([...spaces, 'end'])
  send()
  send()
  expect(sent).toEqual([...spaces.slice(0, 100), 'end', ...spaces.slice(100, 200), 'end'])
})

test('a wait that has ended sends no further requests', async () => {
  const { requests, sent } = start()
  const { length } = sent
  requests[Symbol.dispose]()
  await nextTurn()
  expect(sent).toHaveLength(length)
})
