import { expect, test } from 'vitest'
import type { ConflictJob } from './conflict-jobs.ts'
import { NotificationQueue } from './notification-queue.ts'

interface SentMessage {
  readonly atMs: number
  readonly jobs: readonly ConflictJob[]
}

/** A queue whose target accepts each message at once. */
class Target {
  readonly queue = new NotificationQueue()
  nowMs = 0
  #added = 0

  add(count: number, fields: (at: number) => Partial<ConflictJob> = () => ({})): ConflictJob[] {
    const common = { space: 's', name: 'notify 0 field', level: 0, group: 'field:order/', about: [] }
    return Array.from({ length: count }, (_, at) => {
      const job: ConflictJob = {
        ...common,
        id: `${this.#added++}`,
        severity: 'low',
        hold: false,
        needsPerson: false,
        ...fields(at),
      }
      this.queue.add(job, this.nowMs)
      return job
    })
  }

  next(): SentMessage {
    this.nowMs = Math.max(this.nowMs, this.queue.readyAtMs)
    const jobs = this.queue.select(this.nowMs)
    this.queue.send(jobs, this.nowMs)
    this.queue.remove(jobs)
    return { atMs: this.nowMs, jobs }
  }

  drain(): SentMessage[] {
    const messages: SentMessage[] = []
    while (this.queue.readyAtMs < Infinity) messages.push(this.next())
    return messages
  }
}

const sizesOf = (messages: readonly SentMessage[]): number[] => messages.map(({ jobs }) => jobs.length)

test('[M21] a few conflicts get a message each, and more get one for each group', () => {
  const target = new Target()
  target.add(5)
  expect(sizesOf(target.drain())).toEqual([1, 1, 1, 1, 1])
  target.add(60, (at) => ({ group: `field:${at % 2}/` }))
  target.add(20, () => ({ group: 'field:0/', space: 'other' }))
  const messages = target.drain()
  expect(sizesOf(messages)).toEqual([30, 30, 20])
  expect(messages.at(-1)?.atMs).toBeLessThan(1_000)
})

test('[M21] a message waits for the jobs that keep arriving, but only for two seconds', () => {
  const target = new Target()
  for (; target.nowMs < Math.min(target.queue.readyAtMs, 10_000); target.nowMs += 50) target.add(10)
  expect(target.next()).toMatchObject({ atMs: 2_000, jobs: { length: 400 } })
})

test('[M21] a target gets at most 20 messages a minute, however many groups and spaces there are, and every conflict', () => {
  const target = new Target()
  const added: ConflictJob[] = []
  const messages: SentMessage[] = []
  for (let round = 0; round < 100; round++) {
    added.push(...target.add(50, (at) => ({ space: `space-${round}`, group: `field:${at}/` })))
    target.nowMs += 1_000
    while (target.queue.readyAtMs <= target.nowMs) messages.push(target.next())
  }
  messages.push(...target.drain())
  expect(messages.flatMap(({ jobs }) => jobs)).toEqual(added)
  expect(target.nowMs).toBeLessThan(110_000)
  for (const [at, { atMs }] of messages.slice(20).entries())
    expect(atMs - (messages[at] as SentMessage).atMs).toBeGreaterThan(60_000)
})

test('[M21] a critical conflict overtakes a storm of low ones, in a message of its own', () => {
  const target = new Target()
  target.add(20_000)
  for (let round = 0; round < 12; round++) {
    for (let sent = 0; sent < round % 3; sent++) target.next()
    const critical = target.add(1, () => ({ severity: 'critical' }))
    expect([target.next().jobs, target.next().jobs]).toContainEqual(critical)
  }
})

test('[M21] an endless storm of critical conflicts does not starve a low one', () => {
  const target = new Target()
  const low = target.add(1)
  const messages = Array.from({ length: 4 }, () => {
    target.add(1_000, () => ({ severity: 'critical' }))
    return target.next().jobs
  })
  expect(messages).toContainEqual(low)
})

test('[M21] the jobs of a message keep their places until it is accepted', () => {
  const target = new Target()
  const { queue } = target
  const rejected = target.add(10)
  queue.send(queue.select(1_000), 1_000)
  expect(queue.readyAtMs).toBe(Infinity)
  const later = target.add(10)
  queue.requeue(rejected)
  expect(target.next().jobs).toEqual([...rejected, ...later])
})
