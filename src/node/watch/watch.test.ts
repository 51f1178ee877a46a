import { expect, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import type { AppliedDelta } from '../../replica/replica.ts'
import { ChangeBuffer, type BufferedChange } from './change-buffer.ts'
import { openNode } from '../../open/open.ts'
import { WatchQueue, type EntryChanged, type WatchEvent } from './watch.ts'
import { fc } from '../../../test/support/fast-check.ts'

/** The maximum changes per delta: a few unread evictions fill a queue. */
const maxChanges = limits.watchBuffer / 2

/** Returns a delta that carries only its position. Every third has no changes for the watcher. */
function bufferedChange(localSeq: number): BufferedChange {
  const { space, delta, own } = {} as AppliedDelta
  return { space, delta, body: new Uint8Array(localSeq % 50), localSeq, own, gone: [] }
}

function changesOf(localSeq: number): EntryChanged[] {
  const count = localSeq % 3 === 0 ? 0 : localSeq % 7 === 0 ? maxChanges : 1
  return Array.from({ length: count }, (_, at) => ({ kind: 'change', token: `${localSeq}.${at}` }) as EntryChanged)
}

type Step = 'apply' | 'serve' | 'leave' | 'read' | 'merge'

test('[W3] every reader gets all changes in order, or a gap event where changes are missing', async () => {
  const step = fc.constantFrom<Step>(
    'apply',
    'apply',
    'apply',
    'serve',
    'serve',
    'leave',
    'leave',
    'read',
    'read',
    'merge',
  )
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 200 }), async (steps) => {
      const recent = new ChangeBuffer()
      const queue = new WatchQueue(
        {
          space: 's',
          recent,
          concerns: ({ localSeq }) => localSeq % 3 !== 0,
          changes: ({ localSeq }) => changesOf(localSeq),
          tokenAfter: ({ localSeq }) => `${localSeq}`,
          tooSlow: () => undefined,
        },
        'start',
      )
      const all: string[] = []
      const reads: Promise<WatchEvent | void>[] = []
      const read = (): void => void reads.push(queue.next().then(({ value }) => value))
      let localSeq = 0
      for (const each of steps) {
        if (each === 'read') read()
        else if (each === 'serve') queue.serve()
        else if (each === 'apply') {
          const change = bufferedChange(++localSeq)
          for (const { token } of changesOf(localSeq)) all.push(token)
          const number = recent.end
          recent.add(change)
          queue.added(change, number)
        } else if (each === 'merge') {
          all.push(`merged ${++localSeq}`)
          queue.skip(`merged ${localSeq}`)
        } else if (recent.first < recent.end) {
          queue.evicting(recent.at(recent.first), recent.first)
          recent.shift()
        }
      }
      // Ending the queue builds the remaining events, so that further reads return them.
      queue.end()
      for (let left = 2 * all.length + 2; left > 0; left--) read()
      let next = 0
      let isAfterGap = false
      for (const event of await Promise.all(reads)) {
        if (event === undefined) break
        if (event.kind === 'change' || event.cause === 'pruned') {
          const at = all.indexOf(event.token, next)
          expect(at, `${event.token} is delivered once, in order`).toBeGreaterThanOrEqual(next)
          // A merge's gap event covers what the merge dropped. Nothing else may be omitted silently.
          if (event.kind === 'change' && !isAfterGap) expect(at).toBe(next)
          next = at + 1
          isAfterGap = false
        } else {
          expect(event.token).toBe(next === 0 ? 'start' : all[next - 1])
          isAfterGap = true
        }
      }
      expect(isAfterGap || next === all.length, 'no change is missing at the end').toBe(true)
    }),
  )
})

test('a change with hundreds of watchers reaches all of them, over several event loop ticks', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  const watches = Array.from({ length: 500 }, () => space.watch())
  const changes = 3
  let delivered = 0
  const reading = watches.map(async (watch) => {
    const keys: string[] = []
    for (let at = 0; at < changes; at++, delivered++) keys.push(((await watch.next()).value as EntryChanged).key)
    return keys.join()
  })
  for (let at = 0; at < changes; at++) space.register(`k${at}`).set(at)
  await new Promise((resolve) => setImmediate(resolve))
  expect(delivered).toBeGreaterThan(0)
  expect(delivered).toBeLessThan(watches.length)
  expect(new Set(await Promise.all(reading))).toEqual(new Set(['k0,k1,k2']))
  for (const watch of watches) await watch.return()
})
