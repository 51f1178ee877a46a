/** What a space would hold without the rogue of `every-write.test.ts`, and the comparison with what an undo leaves. */
import { isDeepStrictEqual } from 'node:util'
import type { SkeinClient } from '@skein/client'
import { createWorker } from '@skein/worker'
import { expect } from 'vitest'
import { asFields } from '../../../src/base/encoding/value.ts'
import { keyOfTask, taskPrefix } from '../../../src/base/reserved-keys.ts'

type Space = ReturnType<SkeinClient['space']>

const patience = { timeout: 30_000 }

/** A good entry of any other type is a record. */
const writers: Readonly<Record<string, (space: Space, key: string) => PromiseLike<unknown>>> = {
  register: (space, key) => space.register(key).set('good'),
  counter: (space, key) => space.counter(key).incr(7),
  set: (space, key) => space.set(key).add('a', 'b'),
  flag: (space, key) => space.flag(key).enable(),
  list: (space, key) => space.list(key).append('a', 'b', 'c'),
  log: (space, key) => space.log(key).append('a', 'b', 'c'),
  text: (space, key) => space.text(key).insert(0, 'a good text'),
}

/** The writes of the good agent. The rogue's calls come after them, and each has entries of its own. */
export class GoodWork {
  readonly space: Space
  readonly reads = new Map<string, unknown>()
  readonly parcels: string[] = []
  since = 0

  constructor(client: SkeinClient, space: string) {
    this.space = client.space(space)
  }

  async begin(): Promise<void> {
    this.since = Date.now()
    for await (const { key } of this.space.entries('')) this.reads.set(key, await read(this.space, key))
  }

  async write(key: string, type: string): Promise<void> {
    await (writers[type]?.(this.space, key) ?? this.space.record(key).set({ by: 'good' }))
    this.reads.set(key, await read(this.space, key))
  }

  /** Adds a task that needs no approval, and whose worker starts only after the undo. */
  async addParcel(input: number): Promise<string> {
    const id = `parcel/good-${input}`
    await this.space.tasks.add(id, { input })
    this.parcels.push(id)
    return id
  }
}

/**
 * A counter that only the rogue wrote stays as 0 and a text stays empty, because a deletion could race the first write of
 * another agent. Its claim stays free, because fencing tokens must never restart. Their handles read the same values as
 * those of a key without an entry. Nodes pass a budget's rights to each other as needed, so their distribution is left out.
 */
async function read(space: Space, key: string): Promise<unknown> {
  const { type, value } = (await space.read(key)) ?? {}
  if (type === 'budget') return { type, value: { ...asFields(value), rights: undefined } }
  const isEmpty =
    (type === 'counter' && value === 0) ||
    (type === 'text' && value === '') ||
    (type === 'claim' && asFields(value)['holder'] === null)
  return type === undefined || isEmpty ? undefined : { type, value }
}

/**
 * Undoes the rogue, and expects that whatever differs from a run without it is listed: in the reads of another host, and
 * in the calls of a worker there. Returns the types in which a difference is left, each with the cause in the list.
 */
export async function checkUndo(good: GoodWork, other: SkeinClient): Promise<string[]> {
  const space = other.space(good.space.name)
  const { complete, counts, review, spending } = await space.undo({ by: 'rogue', since: good.since })
  expect({ complete, listed: review.length }).toEqual({ complete: true, listed: counts.review })
  const causes = new Map<string, string>(review.map(({ key, cause }) => [key, cause]))
  for (const { key } of spending) causes.set(key, 'spending')

  const differing: string[] = []
  const keys = (await Array.fromAsync(space.entries(''))).map(({ key }) => key)
  for (const key of new Set([...keys, ...good.reads.keys()]))
    if (!isDeepStrictEqual(await read(space, key), good.reads.get(key))) differing.push(key)

  const sent = await sendParcels(
    space,
    good.parcels.filter((id) => !causes.has(keyOfTask(id))),
  )
  differing.push(...sent.filter((id) => !good.parcels.includes(id)).map(keyOfTask))
  differing.push(...good.parcels.filter((id) => !sent.includes(id)).map(keyOfTask))

  const unlisted = differing.filter((key) => !causes.has(key))
  expect(await Promise.all(unlisted.map(async (key) => [key, await read(space, key)]))).toEqual([])
  const describe = async (key: string): Promise<string> =>
    `${key.startsWith(taskPrefix) ? 'task' : (await space.read(key))?.type}: ${causes.get(key)}`
  return [...new Set(await Promise.all(differing.map(describe)))]
}

/** Runs a trusted worker until it has sent the `awaited` parcels and all that were ready. Returns the ids that it sent. */
async function sendParcels(space: Space, awaited: readonly string[]): Promise<string[]> {
  const sent: string[] = []
  const worker = createWorker(space)
  worker.task('parcel', { key: () => 'any', run: (_, { id }) => void sent.push(id) })
  const stop = new AbortController()
  const working = worker.work({ concurrency: 4, signal: stop.signal })
  try {
    await expect.poll(() => awaited.filter((id) => !sent.includes(id)), patience).toEqual([])
    const ready = async () => (await space.tasks.list({ name: 'parcel', state: 'ready' })).tasks
    await expect.poll(ready, patience).toEqual([])
  } finally {
    stop.abort()
    await working
  }
  return sent
}
