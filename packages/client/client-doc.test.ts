/** `change(fn)` of an Automerge document. The same tests run on an embedded node and through a client. */
import * as A from '@automerge/automerge'
import { afterAll, describe, expect, expectTypeOf, test } from 'vitest'
import { openNode } from '../../src/index.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { connect } from './index.ts'

const it = await serveNode(await openNode({ memory: true }))
const client = await connect({ node: it.server.url, agent: 'ada' })
afterAll(async () => {
  await client.close()
  await it[Symbol.asyncDispose]()
})

interface Plan {
  title: string
  steps: string[]
  votes: A.Counter
}

let spaceCount = 0

describe.each(['node', 'client'] as const)('change(fn) on a %s', (host) => {
  async function open() {
    const name = `space-${++spaceCount}`
    const stored = it.node.space(name).doc<Plan>('plan')
    const change = async (make: (draft: Plan) => unknown) =>
      host === 'node' ? stored.change(make) : client.space(name).doc<Plan>('plan').change(make)
    await change((draft) => void Object.assign(draft, { title: 'Launch', steps: [], votes: new A.Counter(0) }))
    return { stored, change }
  }

  test('writes all edits as one change, and sees the changes of other writers', async () => {
    const { stored, change } = await open()
    stored.set(['steps'], ['write'])
    await change((draft) => {
      draft.steps.push(`review ${draft.steps.join()}`)
      draft.votes.increment(2)
      A.splice(draft, ['title'], 0, 0, 'The ')
    })
    expect(stored.get().value).toEqual({ title: 'The Launch', steps: ['write', 'review write'], votes: 2 })
    expect(A.getAllChanges(stored.asDoc())).toHaveLength(3)
  })

  test('runs concurrent calls in order, under one actor', async () => {
    const { stored, change } = await open()
    await Promise.all([0, 1, 2].map(() => change((draft) => void draft.steps.push(`step ${draft.steps.length}`))))
    expect(stored.get().value.steps).toEqual(['step 0', 'step 1', 'step 2'])
    expect(A.stats(stored.asDoc()).numActors).toBe(1)
  })

  test('writes nothing if the function edits nothing, throws, is asynchronous or adds too much', async () => {
    const { stored, change } = await open()
    const { version } = stored.get()
    await change(() => undefined)
    const throwing = (draft: Plan): void => {
      draft.title = 'lost'
      throw new RangeError('no')
    }
    await expect(change(throwing)).rejects.toThrow(RangeError)
    const asynchronous = async (draft: Plan): Promise<void> => void (draft.title = await Promise.resolve('lost'))
    await expect(change(asynchronous)).rejects.toThrow('must be synchronous')
    const lists = Array.from({ length: 30_000 }, () => [])
    await expect(change((draft) => void Object.assign(draft, { lists }))).rejects.toMatchObject({ code: 'too_large' })
    expect(stored.get().version).toBe(version)

    await change((draft) => void draft.steps.push('kept'))
    expect(stored.get().value).toEqual({ title: 'Launch', steps: ['kept'], votes: 0 })
  })

  test('an edit to a draft after the function has returned throws', async () => {
    const { stored, change } = await open()
    let steps: string[] = []
    await change((draft) => void (steps = draft.steps))
    expect(() => steps.push('lost')).toThrow('must not be used after')
    await change((draft) => void draft.steps.push('kept'))
    expect(stored.get().value.steps).toEqual(['kept'])
  })

  test('starts from an empty document after the entry was deleted', async () => {
    const { stored, change } = await open()
    stored.delete()
    await change((draft) => void (draft.title = `after ${Object.keys(draft).length}`))
    expect(stored.get().value).toEqual({ title: 'after 0' })
  })
})

test('a client is told if the entry was deleted while its function ran', async () => {
  const stored = it.node.space('deleted').doc('plan')
  stored.set(['title'], 'Launch')
  const changing = client
    .space('deleted')
    .doc('plan')
    .change((draft) => {
      stored.delete()
      draft['title'] = 'lost'
    })
  await expect(changing).rejects.toMatchObject({ code: 'version_mismatch' })
})

test('a change function is rejected in a transaction', () => {
  expect(() => it.node.space('transactions').transact((tx) => tx.doc('plan').change(() => {}))).toThrow('transaction')
  // @ts-expect-error It takes only bytes.
  expect(() => client.space('transactions').transact((tx) => tx.doc('plan').change(() => {}))).toThrow('transaction')
})

test('an edit to the result of asDoc throws', () => {
  const plan = it.node.space('frozen').doc<Plan>('plan')
  plan.set(['steps'], ['write'])
  const copy = plan.asDoc()
  expectTypeOf(copy).toEqualTypeOf<Readonly<Plan>>()
  expect(() => copy.steps.push('lost')).toThrow(TypeError)
  expect(() => Object.assign(copy, { title: 'lost' })).toThrow(TypeError)
})
