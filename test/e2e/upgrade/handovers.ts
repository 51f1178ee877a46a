/** Tasks that one node starts and a node of another version continues. Both must read each record alike. */
import assert from 'node:assert/strict'
import { eventually, type Body, type Requester } from './api.ts'

/** The task API of one node, for one space. */
class Tasks {
  readonly #request: Requester
  readonly #path: string

  constructor(request: Requester, space: string) {
    this.#request = request
    this.#path = `/v1/tasks/${space}`
  }

  async add(task: string, settings: Body): Promise<void> {
    await this.#request('POST', this.#path, { task, input: 1, ...settings })
  }

  async take(task: string): Promise<Body> {
    const body = { names: task.split('/', 1), task, waitMs: 20_000 }
    const { task: taken } = await this.#request('POST', `${this.#path}/next`, body)
    assert.ok(taken !== undefined, `${task} did not become ready`)
    return taken as Body
  }

  /** Takes the task, ends the attempt with `outcome`, and returns the task as it was taken. */
  async attempt(task: string, outcome: Body): Promise<Body> {
    const taken = await this.take(task)
    await this.#request('POST', `${this.#path}/finish`, { task, attempt: taken['attempt'], ...outcome })
    return taken
  }

  async decide(task: string, choice: string): Promise<void> {
    await this.#request('POST', `${this.#path}/decide`, { task, choice })
  }

  /** Waits until the task has the `expected` fields, and returns it. */
  until(task: string, expected: Body): Promise<Body> {
    return eventually(() => this.#request('GET', `${this.#path}/${encodeURIComponent(task)}`), expected)
  }
}

/** Throws at the first difference. `space` must be new. */
export async function checkHandovers(from: Requester, to: Requester, space: string): Promise<void> {
  const [first, second] = [new Tasks(from, space), new Tasks(to, space)]
  /** Waits until both nodes show the task with the `expected` fields. */
  const both = (task: string, expected: Body): Promise<readonly Body[]> =>
    Promise.all([first.until(task, expected), second.until(task, expected)])
  /** Checks that both nodes derive the same conflict from the task, and decides it on the second. */
  const decide = async (task: string, reason: string, choice: string): Promise<void> => {
    const views = await both(task, { state: 'escalated', escalation: { reason } })
    const [conflict, other] = views.map((view) => (view['escalation'] as Body)['conflict'])
    assert.ok(typeof conflict === 'string' && conflict === other, `the nodes derive different conflicts for ${task}`)
    await second.decide(task, choice)
    const decisions = [{ choice: { kind: 'write', value: choice } }]
    await eventually(() => from('GET', `/v1/conflicts/${conflict}`), { stage: 'resolved', decisions })
  }

  // An effect with an unknown outcome is retried with the same idempotency key, and is charged once.
  const budget = `/v1/spaces/${space}/entries/money`
  await from('POST', `${budget}/ops`, { type: 'budget', op: 'grant', amount: 10 })
  const settings = {
    effect: { idempotencyWindowMs: 3_600_000, visibilityDelayMs: 100 },
    spend: { budget: 'money', amount: 3, nonRefundable: true },
  }
  await first.add('keyed/1', settings)
  const { idempotencyKey } = await first.attempt('keyed/1', { error: 'connection reset' })
  await both('keyed/1', { attempts: [{ end: 'unknown' }] })
  const retried = await second.attempt('keyed/1', { result: 1, receipt: 're_1' })
  assert.partialDeepStrictEqual(retried, { idempotencyKey, settings, isDoubtful: false })
  await both('keyed/1', { state: 'done', receipt: 're_1' })
  for (const request of [from, to]) await eventually(() => request('GET', budget), { value: { spent: 3, held: 0 } })

  // Without a key, the next worker learns that an attempt is in doubt, and that the visibility delay has passed.
  await first.add('findable/1', { effect: { visibilityDelayMs: 100 } })
  await first.attempt('findable/1', { error: 'connection reset' })
  await first.attempt('findable/1', { laterMs: 100, wasNotFound: true })
  await both('findable/1', { attempts: [{ end: 'unknown' }, { end: 'later' }] })
  const found = await second.attempt('findable/1', { result: 1 })
  assert.partialDeepStrictEqual(found, { isDoubtful: true, hasWaited: true })

  // A non-retryable rejection after a call without a response means that the key no longer protects.
  await first.add('rejected/1', { effect: settings.effect })
  await first.attempt('rejected/1', { error: 'connection reset' })
  await first.attempt('rejected/1', { error: 'the card is closed', isNonRetryable: true })
  await both('rejected/1', { attempts: [{ end: 'unknown' }, { end: 'failed' }] })
  assert.partialDeepStrictEqual(await second.attempt('rejected/1', { result: 1 }), { isDoubtful: true })

  await first.add('unverifiable/1', { effect: {} })
  await first.attempt('unverifiable/1', { error: 'connection reset', isUnknown: true })
  await decide('unverifiable/1', 'unknown', 'done re_2')
  await both('unverifiable/1', { state: 'done', receipt: 're_2' })

  // An approval survives a retry that the other version decides.
  await first.add('approved/1', { approve: true, attempts: 1 })
  await decide('approved/1', 'approve', 'yes')
  await first.attempt('approved/1', { error: 'no access' })
  await decide('approved/1', 'attempts_exhausted', 'retry')
  await first.attempt('approved/1', { error: 'still no access' })
  await decide('approved/1', 'attempts_exhausted', 'drop')
  await both('approved/1', { state: 'cancelled', decision: { choice: 'drop' } })

  await first.add('step/1', {})
  await first.add('workflow/1', {})
  await first.attempt('workflow/1', { laterMs: 0, blockedBy: 'step/1' })
  await both('workflow/1', { state: 'blocked', after: ['step/1'] })
  await second.attempt('step/1', { result: 1 })
  await second.attempt('workflow/1', { result: 1 })
  await both('workflow/1', { state: 'done' })
}
