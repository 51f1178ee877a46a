/** What happens to a hired agent when its customer, its manifest and an operator all change something. */
import { expect, test, vi } from 'vitest'
import type { FakeSubscription } from '../../../packages/agents/fakes/index.ts'
import type { AgentsSettings } from '../../../packages/agents/controller/settings.ts'
import type { AgentExplanation } from '../../../packages/agents/agent-lifecycle.ts'
import { decodeRecordedState, type RecordedState } from '../../../packages/worker/reconciler/drift-entry-point.ts'
import { skeinAgents } from '../../support/cli/cli.test-kit.ts'
import { conditions, soon } from '../../support/controller.test-kit.ts'
import { openShop, welcomed } from '../../support/provisioning.test-kit.ts'

function tokens(amount: number): object {
  return { models: { tokens: { amount, every: 'month' } } }
}

/** Opens a shop with the plans `pro` and `team`, whose first customer has bought `pro`. */
async function hire({
  pro,
  team,
  ...settings
}: AgentsSettings & { readonly pro?: object; readonly team?: object } = {}) {
  const shop = await openShop(undefined, settings)
  const { space, fleet } = shop
  shop.plan(pro)
  shop.plan({ plan: 'team', price: 'price_team', ...team })
  await shop.start()
  const name = `a-${(await shop.buy('ada@shop.example')).slice(-10)}`
  await welcomed(shop, 'ada@shop.example')
  const subscription = shop.stripe.state.subscriptions[0] as FakeSubscription
  const record = space.record(`want/agent/${name}`)
  const budget = space.budget(`tokens/${name}`)
  const ask = async (method: string, path: string, body?: object): Promise<Readonly<Record<string, unknown>>> =>
    (await fleet.ask(method, `/v1/agents/cloud/${name}${path}`, body && { body })).body
  const why = (): Promise<AgentExplanation> => ask('GET', '/why') as Promise<AgentExplanation>
  const recorded = (kind: string): RecordedState =>
    decodeRecordedState(space.record(`.skein/seen/${kind}/${name}`).get().value)
  await expect.poll(why, soon).toMatchObject({ phase: 'ready' })
  return {
    shop,
    name,
    subscription,
    record,
    budget,
    ask,
    why,
    recorded,
    command: (): unknown => shop.agents.running.get(name)?.found.fields['command'],
    async apply(fields: object, options?: object): Promise<unknown> {
      const body = { manifests: [{ agent: name, tenant: 'acme', plan: 'pro', ...fields }], ...options }
      const response = await fleet.ask('POST', '/v1/agents/cloud', { body })
      expect(response.body).toHaveProperty('changes')
      return response.body
    },
    hasTokens: (available: number) => expect.poll(() => budget.get().value?.available, soon).toBe(available),
    async moveTo(plan: string): Promise<void> {
      Object.assign(subscription.items.data[0]?.price ?? {}, { id: `price_${plan}` })
      await vi.waitFor(async () => {
        await shop.deliverEvents()
        expect(record.get().value).toMatchObject({ plan })
      }, soon)
    },
    /** Resolves when the controller has observed the agent's resource of this kind. */
    async observe(kind: string): Promise<void> {
      const request = crypto.randomUUID()
      const task = `skein:${kind}:look/${request}`
      await space.tasks.add(task, { input: { request, id: name } })
      await expect.poll(async () => (await space.tasks.get(task))?.state, soon).toBe('done')
    },
    async repairOff(): Promise<void> {
      expect(await skeinAgents(['repair', 'off'], { environment: { SKEIN_NODE: fleet.url } })).toMatchObject({
        code: 0,
      })
    },
    [Symbol.asyncDispose]: () => shop[Symbol.asyncDispose](),
  }
}

const skipped = { drift: [{ skipReason: expect.stringContaining('repairs are disabled') as string }] }

test("a manifest and a change of plan leave each other's fields alone", async () => {
  await using it = await hire({ pro: tokens(100), team: tokens(1_000) })
  const billing = { customer: it.subscription.customer, subscription: it.subscription.id }
  await it.moveTo('team')
  const manifest = { plan: 'team', runtime: { command: ['own'] }, ...tokens(500) }
  await it.apply(manifest)
  expect(it.record.get().value).toMatchObject({ billing, seats: 1 })
  await expect.poll(it.command, soon).toEqual(['own'])
  await it.hasTokens(500)
  it.record.set({ runtime: { command: ['hotfix'] } })
  // The manifest exceeds the smaller plan, which must not keep the customer on the larger one.
  await it.moveTo('pro')
  await it.hasTokens(100)
  expect(await it.apply(manifest)).toMatchObject({ changes: [{ action: 'nothing' }] })
  expect(it.record.get().value).toMatchObject({ billing, plan: 'pro', runtime: { command: ['hotfix'] } })
  const { revisions } = await it.ask('GET', '/history')
  expect(revisions).toContainEqual(
    expect.objectContaining({ number: 4, by: 'controller@a', reason: 'subscription changed to plan pro' }),
  )
})

test("a change of plan applies to this period's tokens once, and spares an operator's grant", async () => {
  await using it = await hire({ pro: tokens(100), team: tokens(1_000) })
  await vi.waitFor(async () => it.budget.spend(100), soon)
  await expect.poll(it.why, soon).toMatchObject({ cause: { reason: 'no_tokens' } })
  await it.moveTo('team')
  await it.hasTokens(900)
  await expect.poll(it.why, soon).toMatchObject({ phase: 'ready' })
  await it.budget.grant(7)
  await it.shop.controller?.kill()
  await it.shop.start()
  await it.observe('access')
  await it.moveTo('pro')
  await it.hasTokens(7)
  await it.moveTo('team')
  await it.hasTokens(907)
})

test('a plan without tokens sets no limit, and one with 0 tokens leaves the agent not ready', async () => {
  await using it = await hire({ team: tokens(1_000) })
  await vi.waitFor(async () => it.budget.spend(600), soon)
  await it.moveTo('team')
  await it.hasTokens(400)
  await it.moveTo('pro')
  await vi.waitFor(async () => it.budget.spend(1_000_000), soon)
  await it.apply(tokens(0))
  await expect.poll(it.why, soon).toMatchObject({ phase: 'degraded', cause: { reason: 'no_tokens' } })
  await it.budget.grant(5)
  await expect.poll(it.why, soon).toMatchObject({ phase: 'ready' })
})

test('an agent may spend without limit if it was hired after its plan lost its tokens, until the plan has some again', async () => {
  await using it = await hire({ pro: tokens(100) })
  await it.hasTokens(100)
  it.shop.plan()
  const budget = it.shop.space.budget(`tokens/a-${(await it.shop.buy('bea@shop.example')).slice(-10)}`)
  await welcomed(it.shop, 'bea@shop.example')
  await vi.waitFor(async () => budget.spend(600), soon)
  it.shop.plan(tokens(1_000))
  await expect.poll(() => budget.get().value?.available, soon).toBe(400)
  it.shop.plan()
  await vi.waitFor(async () => budget.spend(5_000), soon)
  it.shop.plan({ models: { tokens: { amount: 50, every: 'day' } } })
  await expect.poll(() => budget.get().value?.available, soon).toBeLessThanOrEqual(50)
  await expect(async () => budget.spend(51)).rejects.toMatchObject({ code: 'budget_exceeded' })
})

test("a hired agent is restarted on its controller's first day, until `repair off`", async () => {
  await using it = await hire({ repair: 'after 1d' })
  const crash = async (): Promise<void> => {
    await it.shop.agents.remove({ id: '', desiredId: it.name, fields: {} })
    await it.observe('runtime-a')
  }
  await it.shop.controller?.kill()
  await it.shop.start()
  await it.observe('runtime-a')
  await crash()
  await expect.poll(it.command, soon).toEqual(['agent'])
  await it.repairOff()
  await crash()
  expect(it.recorded('runtime-a')).toMatchObject(skipped)
  expect(it.command()).toBeUndefined()
})

test('`repair off` ends the exemption of a change that has not taken effect', async () => {
  await using it = await hire({ repair: 'never' })
  await expect.poll(() => it.record.get().value, soon).not.toHaveProperty('now')
  await it.shop.controller?.kill()
  await it.apply({ runtime: { command: ['urgent'] } }, { now: true })
  await it.repairOff()
  await it.shop.start()
  await expect.poll(() => it.recorded('runtime-a'), soon).toMatchObject(skipped)
  expect(it.command()).toEqual(['agent'])
})

test('`now` exempts the hiring and one change from the observe-only mode, and nothing after them', async () => {
  await using it = await hire({ repair: 'never' })
  const isExempt = (): boolean => 'now' in (it.record.get().value as object)
  await expect.poll(isExempt, soon).toBe(false)
  await it.apply({ runtime: { command: ['urgent'] } }, { now: true })
  await expect.poll(it.command, soon).toEqual(['urgent'])
  await expect.poll(isExempt, soon).toBe(false)
  await it.shop.agents.remove({ id: '', desiredId: it.name, fields: {} })
  await it.observe('runtime-a')
  expect(it.recorded('runtime-a')).toMatchObject(skipped)
  await expect.poll(it.why, soon).toMatchObject({ cause: { reason: 'observe_only' } })
  await it.apply({ runtime: { command: ['fixed'] } }, { now: true })
  await expect.poll(it.command, soon).toEqual(['fixed'])
})

test('`repair off` covers an agent that 0.11 has exempted, and `why` does not call it stopped while it runs', async () => {
  await using it = await hire()
  it.record.set({ now: true })
  await expect.poll(() => it.record.get().value, soon).not.toHaveProperty('now')
  const repairs = it.shop.space.record('hold/repairs')
  repairs.set({ until: Number.MAX_SAFE_INTEGER })
  await it.ask('PUT', '/holds/stop', {})
  await expect.poll(() => it.recorded('runtime-a'), soon).toMatchObject(skipped)
  const { phase, summary } = await it.why()
  expect([phase, it.command()]).toEqual(['stopping', ['agent']])
  expect(summary).toMatch(/was last seen running\..* Action required: .*`skein-agents repair on`/)
  expect((await it.shop.fleet.ask('GET', '/v1/health')).body['problems']).toContainEqual(
    expect.objectContaining({ summary: `${it.name} should be stopped, but was last seen running` }),
  )
  repairs.set({ until: 0 })
  await expect.poll(it.why, soon).toMatchObject({ phase: 'stopped' })
  expect(it.command()).toBeUndefined()
})

test('a paying agent keeps its subscription while its deletion awaits approval, and after a refusal', async () => {
  await using it = await hire({ escalate: ['delete'] })
  const { space } = it.shop
  const decideAfterObserving = async (decision: string): Promise<void> => {
    await it.ask('DELETE', '')
    await expect.poll(it.why, soon).toMatchObject({ phase: 'needs_decision' })
    await it.observe('access')
    expect(it.recorded('access').observed).toMatchObject({ stripe: [{ id: it.subscription.id }] })
    const { Ready } = (await it.why()).conditions
    await vi.waitFor(() => space.tasks.decide(Ready?.question ?? '', decision), soon)
  }
  await decideAfterObserving('no')
  await expect.poll(it.why, soon).toMatchObject({ phase: 'ready' })
  await it.moveTo('team')
  await it.moveTo('pro')
  await it.observe('access')
  expect(conditions(space, it.name)['Paid']?.reason).toBe('paid')
  await decideAfterObserving('yes')
  await expect.poll(() => it.record.get().exists, soon).toBe(false)
  expect(it.command()).toBeUndefined()
})
