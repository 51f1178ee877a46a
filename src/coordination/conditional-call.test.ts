import { expect, test } from 'vitest'
import type { OriginId } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { ConditionalCall, type LocalHandle } from './conditional-call.ts'
import type { TurnMessage } from './messages.ts'
import { Tickets } from './tickets.ts'
import { maxCatchUpMs, maxWaitMs, silenceMs, tickMs } from './timing.ts'
import type { TurnContext } from './turn-context.ts'
import type { TurnProtocol } from './turn-protocol.ts'

const self = 'self' as NodeId
const origin = 'writer' as OriginId

/** Runs a read whose grant names write 100 of another node. `arrived` tells how many of them have come at a time. */
function read(arrived: (nowMs: number) => number): { readonly endedMs: number; readonly releasedMs: number } {
  const vector = new Map<OriginId, number>()
  const space = { id: 'space', vector } as unknown as Space
  const sent: TurnMessage[] = []
  const context = {
    node: self,
    ranking: { candidates: () => [self] },
    liveness: { isSilent: () => false, check: () => undefined },
    links: { peer: () => undefined },
    send: (_: NodeId, message: TurnMessage) => sent.push(message),
    nextId: () => 1,
  }
  const tickets = new Tickets(context as unknown as TurnContext, space)
  const protocol = { ticketsOf: () => tickets } as unknown as TurnProtocol
  const call = new ConditionalCall(protocol, space, { operations: [], versions: {}, awaited: ['head'], agent: 'a' })
  let releasedMs = Infinity
  for (let nowMs = 0; nowMs < 60_000; nowMs += tickMs) {
    vector.set(origin, Math.floor(arrived(nowMs)))
    if (call.wait({} as LocalHandle, nowMs, () => undefined) === undefined) return { endedMs: nowMs, releasedMs }
    tickets.timer()
    tickets.step(nowMs)
    for (const message of sent.splice(0)) {
      if (message.kind === 'release') releasedMs = nowMs
      if (message.kind !== 'ask') continue
      const dots = [{ origin, seq: 100 }]
      tickets.granted(self, { kind: 'grant', space: space.id, id: message.id, dots, isDoubtful: false }, nowMs)
    }
  }
  throw new Error('the read has not ended')
}

test('[OW9] a read waits for an announced write while those before it arrive, and holds no turn meanwhile', () => {
  const { endedMs, releasedMs } = read((nowMs) => nowMs / 50)
  expect(endedMs).toBe(5_000)
  expect(releasedMs).toBeLessThan(2 * silenceMs)
})

test('a read goes on without the write once nothing arrives, or if it would take too long', () => {
  expect(read(() => 0).endedMs).toBeLessThan(2 * silenceMs + maxWaitMs)
  expect(read((nowMs) => nowMs / 500).endedMs).toBeLessThan(2 * silenceMs + maxCatchUpMs)
})
