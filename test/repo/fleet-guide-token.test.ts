/** What an agent can and cannot do with the token of the fleet guide, beside a trusted worker that pays. */
import { expect, test } from 'vitest'
import { connect } from '../../packages/client/index.ts'
import { createWorker } from '../../packages/worker/index.ts'
import { keyOfTask } from '../../src/base/reserved-keys.ts'
import { parseGrant } from '../../src/service/auth/permissions.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { guideAgent, guideGrants, guideTimerGrant } from '../support/fleet-guide-token.ts'
import { openNodeWithPlugins } from '../support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../support/service/http/server.test-kit.ts'

const patience = { timeout: 20_000 }
const pay = { input: 'x', effect: {}, undo: true }

async function openBoard(grants: readonly string[]) {
  await using stack = new AsyncDisposableStack()
  const tokens = new TokenStore(stack.use(await temporaryDir()).path('tokens.json'))
  const { token } = tokens.create({ agent: guideAgent, grants: grants.map((text) => parseGrant(text)!) })
  const { node, server } = stack.use(await serveNode(await openNodeWithPlugins({ memory: true }), { tokens }))
  const client = stack.use(await connect({ node: server.url, token }))
  const stop = new AbortController()
  const working: Promise<void>[] = []
  stack.defer(async () => {
    stop.abort()
    await Promise.all(working)
  })
  const work = (worker: Pick<typeof treasurer, 'work'>) => working.push(worker.work({ signal: stop.signal }))
  const trusted = node.space('board').as({ agent: 'treasurer' })
  const calls: string[] = []
  const treasurer = createWorker(trusted)
  treasurer.task<string, number>('pay', {
    key: (card) => card,
    once: { receipt: () => 'receipt' },
    run: () => calls.push('pay'),
    undo: () => void calls.push('reclaim'),
  })
  const reaches = (id: string, state: string) =>
    expect.poll(async () => (await trusted.tasks.get(id))?.state, patience).toBe(state)
  return Object.assign(stack.move(), { board: client.space('board'), trusted, treasurer, calls, work, reaches })
}

/** Starts a workflow of the agent that has the treasurer pay, asks a question, and writes the answer. */
async function startReview({ board, treasurer, work, reaches }: Awaited<ReturnType<typeof openBoard>>): Promise<void> {
  const worker = createWorker(board)
  const payment = worker.task<string>('pay')
  const review = worker.task('review', {
    async run(card: string, attempt) {
      await attempt.do(payment, card)
      const verdict = await attempt.ask('verdict', 'Merge it?', ['yes'])
      await attempt.write((tx) => tx.record(card).set({ verdict }))
    },
  })
  await review.add('1')
  for (const each of [treasurer, worker]) work(each)
  await reaches('skein:question/review/1/verdict', 'escalated')
}

test("the agent runs its workflow, with a question and another worker's payment as steps", async () => {
  await using it = await openBoard(guideGrants)
  await startReview(it)
  await it.trusted.tasks.decide('skein:question/review/1/verdict', 'yes')
  await it.reaches('review/1', 'done')
  expect([it.calls, it.trusted.record('1').get().value]).toEqual([['pay'], { verdict: 'yes' }])
})

test('[TA22] the agent compensates its workflow when an operator cancels it', async () => {
  await using it = await openBoard(guideGrants)
  await startReview(it)
  await it.trusted.tasks.decide('review/1', 'drop')
  const undos = async () => (await it.trusted.tasks.list({ name: 'review:undo' })).tasks
  await expect.poll(undos, patience).toMatchObject([{ state: 'done' }])
  expect(it.calls).toEqual(['pay', 'reclaim'])
})

test('[TA22] cancelling its workflow compensates no payment that another caller has requested first', async () => {
  await using it = await openBoard(guideGrants)
  await it.trusted.tasks.add('pay/1', { input: '1' })
  await startReview(it)
  await it.board.tasks.decide('review/1', 'drop')
  expect(await it.board.tasks.compensate('pay/1', 'review/1')).toBeUndefined()
  expect(await it.trusted.tasks.get('pay/1')).toMatchObject({ state: 'done' })
})

/** The treasurer's own `review/alice` has paid `pay/x`, and its record is gone. */
async function openBoardWithFormerReview() {
  const it = await openBoard(guideGrants)
  const { tasks } = it.trusted
  const { attempt = '' } = (await tasks.begin('review/alice', { input: 1 })) ?? {}
  const payment = await tasks.begin('pay/x', pay, { for: { id: 'review/alice', attempt } })
  await tasks.finish('pay/x', payment!.attempt, { result: 1, receipt: 'receipt' })
  await tasks.finish('review/alice', attempt, { result: null })
  // Retention deletes it like this.
  await it.trusted.withOnly({ agent: 'treasurer', allowReserved: true }).delete(keyOfTask('review/alice'))
  return it
}

test('[TA22] the agent cannot compensate a payment in the name of a workflow that was deleted', async () => {
  await using it = await openBoardWithFormerReview()
  await expect(it.board.tasks.compensate('pay/x', 'review/alice')).rejects.toMatchObject({ code: 'forbidden' })
})

test.each(['review/alice', 'review/2'])(
  '[TA22] the agent cannot compensate that payment by adding the workflow again, and requesting it from %s',
  async (requester) => {
    await using it = await openBoardWithFormerReview()
    const { tasks } = it.board
    for (const id of new Set(['review/alice', requester])) {
      const { attempt = '' } = (await tasks.begin(id, { input: 1 })) ?? {}
      if (id === requester) await tasks.add('pay/x', pay, { for: { id, attempt } })
      await tasks.decide(id, 'drop')
      expect(await tasks.compensate('pay/x', id)).toBeUndefined()
    }
    expect(await it.trusted.tasks.get('pay/x')).toMatchObject({ state: 'done' })
  },
)

test('a workflow sleeps with the grant that the guide adds for that', async () => {
  await using it = await openBoard([...guideGrants, guideTimerGrant])
  const review = createWorker(it.board).task('review', { run: (_: string, attempt) => attempt.sleep('pause', 1) })
  await review('1')
})

test("the agent cannot take, finish or cancel another's approved payment", async () => {
  await using it = await openBoard([...guideGrants, guideTimerGrant])
  const { tasks } = it.board
  const forbidden = { code: 'forbidden' }
  for (const name of ['pay', 'review-bonus']) {
    const id = `${name}/1`
    await it.trusted.tasks.add(id, { input: 90_000, effect: {}, approve: true })
    await it.trusted.as({ agent: 'boss' }).tasks.decide(id, 'yes')
    await expect(tasks.next([name])).rejects.toMatchObject(forbidden)
    await expect(tasks.next(['review'], { id })).rejects.toMatchObject(forbidden)
    await expect(tasks.begin(id, { input: 90_000 })).rejects.toMatchObject(forbidden)
    await expect(tasks.decide(id, 'drop')).rejects.toMatchObject(forbidden)
    const { attempt = '' } = (await it.trusted.tasks.next([name])) ?? {}
    await expect(tasks.finish(id, attempt, { result: null, receipt: 'paid' })).rejects.toMatchObject(forbidden)
    await it.reaches(id, 'running')
  }
})
