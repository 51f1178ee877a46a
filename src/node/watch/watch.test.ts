import { expect, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import type { AppliedDelta } from '../../replica/replica.ts'
import { RecentChanges, type BufferedChange } from './recent.ts'
import { openNode } from '../open/open.ts'
import { WatchQueue, type EntryChanged, type WatchEvent } from './watch.ts'
import { fc } from '../../../test/support/fast-check.ts'

/** So many changes has a delta at most: a few that leave unread fill a queue. */
const mostChanges = limits.watchBuffer / 2

/** A delta that says nothing but which one it is; every third has nothing for the watcher. */
function toldOf(place: number): BufferedChange {
  const { space, delta, own } = {} as AppliedDelta
  return { space, delta, body: new Uint8Array(place % 50), place, own, gone: [] }
}

function changesOf(place: number): EntryChanged[] {
  const count = place % 3 === 0 ? 0 : place % 7 === 0 ? mostChanges : 1
  return Array.from({ length: count }, (_, at) => ({ kind: 'change', token: `${place}.${at}` }) as EntryChanged)
}

type Step = 'apply' | 'serve' | 'leave' | 'read' | 'merge'

test('[W3] every reader gets all changes in order, or is told where a gap begins', async () => {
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
    fc.asyncProperty(fc.array(step, { maxLength: 200 }), async (steps) => {
      const recent = new RecentChanges()
      const queue = new WatchQueue(
        {
          space: 's',
          recent,
          concerns: ({ place }) => place % 3 !== 0,
          changes: ({ place }) => changesOf(place),
          tokenAfter: ({ place }) => `${place}`,
          tooSlow: () => undefined,
        },
        'start',
      )
      const all: string[] = []
      const asked: Promise<WatchEvent | void>[] = []
      const read = (): void => void asked.push(queue.next().then(({ value }) => value))
      let place = 0
      for (const each of steps) {
        if (each === 'read') read()
        else if (each === 'serve') queue.serve()
        else if (each === 'apply') {
          const told = toldOf(++place)
          for (const { token } of changesOf(place)) all.push(token)
          const number = recent.end
          recent.add(told)
          queue.came(told, number)
        } else if (each === 'merge') {
          all.push(`merged ${++place}`)
          queue.skip(`merged ${place}`)
        } else if (recent.first < recent.end) {
          queue.leaves(recent.at(recent.first), recent.first)
          recent.shift()
        }
      }
      // The end makes what is left, so that reading on finds it.
      queue.end()
      for (let left = 2 * all.length + 2; left > 0; left--) read()
      let next = 0
      let isAfterGap = false
      for (const event of await Promise.all(asked)) {
        if (event === undefined) break
        if (event.kind === 'change' || event.cause === 'pruned') {
          const at = all.indexOf(event.token, next)
          expect(at, `${event.token} comes once, and in its order`).toBeGreaterThanOrEqual(next)
          // What a merge dropped is told of by its token; nothing else may be left out in silence.
          if (event.kind === 'change' && !isAfterGap) expect(at).toBe(next)
          next = at + 1
          isAfterGap = false
        } else {
          expect(event.token).toBe(next === 0 ? 'start' : all[next - 1])
          isAfterGap = true
        }
      }
      expect(isAfterGap || next === all.length, 'nothing is left out at the end').toBe(true)
    }),
  )
})

test('a change with hundreds of watchers reaches all of them, over several turns of the event loop', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  const watches = Array.from({ length: 500 }, () => space.watch())
  const changes = 3
  let told = 0
  const reading = watches.map(async (watch) => {
    const keys: string[] = []
    for (let at = 0; at < changes; at++, told++) keys.push(((await watch.next()).value as EntryChanged).key)
    return keys.join()
  })
  for (let at = 0; at < changes; at++) space.register(`k${at}`).set(at)
  await new Promise((resolve) => setImmediate(resolve))
  expect(told).toBeGreaterThan(0)
  expect(told).toBeLessThan(watches.length)
  expect(new Set(await Promise.all(reading))).toEqual(new Set(['k0,k1,k2']))
  for (const watch of watches) await watch.return()
})
