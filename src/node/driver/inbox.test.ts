import { expect, onTestFinished, test, vi } from 'vitest'
import { encodePacket } from '../../wire/codec.ts'
import type { Frame, SpaceId } from '../../wire/frame-types.ts'
import { firstRollCallSeq, type Input } from '../machine/input-output.ts'
import { Driver } from './driver.ts'
import { Inbox } from './inbox.ts'

/** Returns a function that advances a fake clock by the work, and by further time for which the process does not run. */
function fakeTime(): (workMs: number, waitedMs?: number) => void {
  let [nowMs, processorMs] = [0, 0]
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs)
  const usage = vi
    .spyOn(process, 'cpuUsage')
    .mockImplementation((before) => ({ user: 1000 * processorMs - (before?.user ?? 0), system: 0 }))
  onTestFinished(() => {
    clock.mockRestore()
    usage.mockRestore()
  })
  return (workMs, waitedMs = 0) => {
    processorMs += workMs
    nowMs += workMs + waitedMs
  }
}

/** A driver with one link. Its machine only records its inputs, and takes 6 ms of a fake clock for each. */
function slowDriver(): { receive: (frame: Frame) => Input; close: () => void; handled: Input[] } {
  const work = fakeTime()
  const handled: Input[] = []
  const handle = (input: Input): [] => {
    work(6)
    handled.push(input)
    return []
  }
  const host = { machine: { handle, wakeAt: Infinity }, observer: {}, now: () => performance.now() }
  const driver = new Driver(host as unknown as ConstructorParameters<typeof Driver>[0], [])
  driver.start()
  const handlers = driver.accept({ send: () => true, close: () => undefined, waitingBytes: 0 })
  handled.length = 0
  const receive = (frame: Frame): Input => {
    const bytes = encodePacket([frame])
    handlers.message(bytes)
    return { kind: 'message', link: 1, bytes }
  }
  return { receive, close: () => handlers.closed(undefined), handled }
}

test('[K15] a probe overtakes the received messages that wait, but a roll call and the end of the link do not', async () => {
  const { receive, close, handled } = slowDriver()
  const backlog = Array.from({ length: 100 }, (_, at) =>
    receive({ kind: 'stored', space: String(at).padStart(16, '0') as SpaceId, vector: [] }),
  )
  const rollCall = receive({ kind: 'ping', seq: firstRollCallSeq, updates: [] })
  const probe = receive({ kind: 'ping', seq: 7, updates: [] })
  close()
  expect(handled).toEqual([...backlog.slice(0, 4), probe])
  await expect.poll(() => handled.slice(5)).toEqual([...backlog.slice(4), rollCall, { kind: 'closed', link: 1 }])
})

test('the waiting messages take bounded memory, and keep their order', () => {
  const work = fakeTime()
  const inbox = new Inbox()
  const handled: number[] = []
  for (let at = 0; at < 10; at++) {
    inbox.add(4_000_000, () => handled.push(at))
    work(100)
  }
  expect(handled).toEqual([0, 1, 2, 3, 4, 5])
})

test('a slice handles as many messages on a busy host as on an idle one, unless that would delay a probe for long', () => {
  const work = fakeTime()
  const handledInSlice = (waitedMs: number): number => {
    const inbox = new Inbox()
    let handled = 0
    const handle = (): void => {
      handled++
      work(3, waitedMs)
    }
    while (!inbox.isBusy) inbox.add(0, handle)
    return handled
  }
  expect([0, 15, 100].map(handledInSlice)).toEqual([7, 7, 2])
})
