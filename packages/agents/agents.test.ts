import type { Fields } from '../../src/base/value.ts'
import { describe, expect, test } from 'vitest'
import { emptyRecordedState, type Difference, type RecordedState } from '../../src/tasks/drift/difference.ts'
import { check } from '../../src/base/schema.ts'
import { agentIn, agentSchema, checkWithPlan, holdsIn, planIn, planSchema, withPlan } from './agent.ts'
import type { AgentRecord, AgentPlan } from './agent.ts'
import { conditionsOf, agentPhase } from './conditions.ts'
import type { Condition, Conditions, AgentObservation, SeenPart } from './conditions.ts'
import { beginObserveOnly, observeOnlyUntil } from './first-day.ts'
import { chooseHost, childResourcesOf, type AgentContext } from './parts.ts'
import { beginRollout, planFor, parseRollout, advanceRollout } from './rollout.ts'
import { causeOf, formatDiagnosis, type AgentEvidence } from './why.ts'

const bea: AgentRecord = {
  agent: 'bea',
  tenant: 'zeta',
  plan: 'pro',
  host: 'node-1',
  channels: { telegram: { secret: 'bea-telegram' } },
}
const pro: AgentPlan = {
  plan: 'pro',
  price: 'price_pro',
  runtime: {
    image: 'assistant:1.4',
    memory: '512MiB',
    env: { PORT: 80, TENANT: '{tenant}', KEY: { secret: '{agent}-key' } },
  },
  models: { use: ['small'], pool: 'eu', tokens: { amount: 5_000_000, every: 'month' } },
  channels: { most: 1, telegram: { webhook: 'https://agents.example/{agent}' } },
  tools: { allow: ['search', 'mail.read'], deny: ['shell'] },
}

describe('the files', () => {
  test.each<[object, string]>([
    [{ chanels: {} }, 'chanels is not known here. Did you mean channels?'],
    [{ runtime: { memroy: '1GiB' } }, 'runtime.memroy is not known here. Did you mean memory?'],
    [{ runtime: { memory: 'much' } }, 'runtime.memory must look like 512MiB or 2GiB'],
    [{ rights: ['all:docs'] }, 'rights[0] must look like read:docs or read,write:shop/{tenant}/'],
    [{ agent: 'Ada' }, 'agent must look like ada-7'],
    [{ agent: 'delete-agent' }, 'agent must look like ada-7'],
    [{ tenant: undefined }, 'tenant is missing'],
    [{ version: 2 }, 'version must be a whole number from 1 to 1'],
    [{ runtime: { env: { A: ['x'] } } }, 'runtime.env.A must be an object'],
    [{ runtime: { env: { A: { secrt: 'x' } } } }, 'runtime.env.A.secrt is not known here. Did you mean secret?'],
    [{ runtime: { command: [] } }, 'runtime.command must have 1 to 100 items'],
  ])('a file with %j is refused with the reason', (fields, why) => {
    const { host: _, ...file } = { ...bea, ...fields }
    expect(() => check(agentSchema, file)).toThrow(why)
  })

  test('the fields of the agent win, maps are merged, lists are replaced, and names are filled in', () => {
    const own = { runtime: { memory: '1GiB', env: { PORT: 81 } }, tools: { allow: ['calendar', 'shell'] } }
    expect(withPlan({ ...bea, ...own }, pro)).toMatchObject({
      price: 'price_pro',
      runtime: {
        image: 'assistant:1.4',
        memory: '1GiB',
        env: { PORT: 81, TENANT: 'zeta', KEY: { secret: 'bea-key' } },
      },
      channels: { telegram: { secret: 'bea-telegram', webhook: 'https://agents.example/bea' } },
      tools: { allow: ['calendar'], deny: ['shell'] },
    })
    const { channels } = withPlan({ ...bea, channels: {} }, pro)
    expect(channels).toEqual({})
  })

  test.each<[object, string]>([
    [{ tools: { allow: ['shell'] } }, 'tools.allow exceeds the plan: the plan pro denies shell'],
    [{ models: { tokens: { amount: 200_000, every: 'day' } } }, 'models.tokens exceeds the plan'],
    [{ channels: { telegram: {} } }, 'channels.telegram.secret is missing'],
  ])('%j is more than the plan gives, or less than an agent needs', (fields, why) => {
    expect(() => checkWithPlan({ ...bea, ...fields }, pro)).toThrow(why)
  })

  test('a customer cannot get the rights of others by the choice of a name', () => {
    const shared = { ...pro, rights: ['read,write:of-{tenant}', 'read:shop/{tenant}/'] }
    check(planSchema, shared)
    expect(withPlan(bea, shared).rights).toEqual(['read,write:of-zeta', 'read:shop/zeta/'])
    const guest = { ...bea, tenant: 'zeta/orders' }
    expect(() => checkWithPlan(guest, shared)).toThrow('tenant is in the rights of the plan pro')
    expect(withPlan(guest, shared).rights).toEqual([])
    for (const open of ['read:{tenant}', 'read:{agent}', 'read:shop/{tenant}', 'read:{tenant}-docs'])
      expect(() => check(planSchema, { ...pro, rights: [open] })).toThrow('rights[0] must look like')
  })

  test('a record that anybody may have written is read without the parts that make no sense', () => {
    expect(agentIn({ ...bea, runtime: { image: 7, cpus: 1 }, later: true })).toEqual({ ...bea, runtime: { cpus: 1 } })
    expect([agentIn(7), agentIn({ agent: 'x' }), planIn([]), holdsIn({ stop: 'x' })]).toEqual([
      undefined,
      undefined,
      undefined,
      {},
    ])
  })
})

function known(
  fields: RecordedState['looks'][string][number]['fields'],
  drift: RecordedState['drift'] = [],
): { known: RecordedState } {
  return { known: { ...emptyRecordedState, looks: { system: [{ id: 'x', fields }] }, drift } }
}
const well: AgentObservation['seen'] = {
  access: known({ status: 'active' }),
  'runtime-node-1': known({ image: 'assistant:1.4' }),
  key: known({ models: { small: 'eu-main' } }),
  telegram: known({ error: null }),
}
const dayMs = 86_400_000
const minuteMs = 60_000

function look(given: Partial<AgentObservation>): Conditions {
  return conditionsOf({ agent: bea, plan: pro, holds: {}, before: {}, seen: well, nowMs: dayMs, ...given })
}

function phase(given: Partial<AgentObservation>): string {
  const all = { agent: bea, holds: {}, ...given }
  return agentPhase({ ...all, conditions: look(given) })
}

describe('conditions', () => {
  test('an agent is ready when all of them hold, and degraded when one fails later', () => {
    const ready = look({})
    expect(Object.values(ready).map(({ is }) => is)).toEqual(Array(6).fill('yes'))
    const seen = { ...well, telegram: { ...well['telegram'], known: emptyRecordedState, error: 'webhook answers 502' } }
    expect(look({ seen, before: ready, nowMs: 2 * dayMs })).toMatchObject({
      Paid: { is: 'yes', since: dayMs },
      Reachable: { is: 'no', since: 2 * dayMs, reason: 'channel_fails', says: 'telegram: webhook answers 502' },
      Ready: { is: 'no', reason: 'degraded' },
    })
    const question = { class: 'unclear', why: 'two', question: 'q/1', triage: 'danger' } as unknown as Difference
    const asking = { ...well, telegram: known({}, [question]) }
    expect([phase({ seen: asking }), phase({ seen: asking, holds: { stop: { by: 'ann', at: 0 } } })]).toEqual(
      Array(2).fill('needs_decision'),
    )
    expect([phase({}), phase({ seen }), phase({ seen, before: ready })]).toEqual(['ready', 'starting', 'degraded'])
  })

  test('a payment that fails is waited for as long as the plan says, and one that never came is not', () => {
    const seen = { ...well, access: known({ status: 'past_due' }) }
    const late = look({ seen, before: look({}), nowMs: 2 * dayMs })
    expect(late.Paid).toMatchObject({ is: 'yes', reason: 'late', since: 2 * dayMs })
    expect(look({ seen, before: late, nowMs: 5 * dayMs - 1 }).Paid?.is).toBe('yes')
    expect(look({ seen, before: late, nowMs: 5 * dayMs }).Paid).toMatchObject({ is: 'no', reason: 'unpaid' })
    expect(look({ seen }).Paid?.is).toBe('no')
    expect(phase({ seen })).toBe('unpaid')
  })

  test.each<[string, Partial<AgentObservation>, Partial<Condition>]>([
    ['Running', { goneHost: 'node-1' }, { is: 'unknown', reason: 'host_gone' }],
    ['Running', { goneHost: 'node-2' }, { is: 'unknown', reason: 'moving' }],
    [
      'Running',
      { seen: { ...well, 'runtime-node-1': { known: emptyRecordedState, error: 'no such image' } } },
      { is: 'no', says: 'no such image' },
    ],
    ['Running', { seen: { ...well, 'runtime-node-2': known({}) } }, { is: 'yes', reason: 'copy' }],
    ['Running', { seen: {} }, { is: 'unknown', reason: 'not_looked' }],
    ['ModelReady', { seen: { ...well, key: known({ models: { large: 'eu-main' } }) } }, { is: 'no', reason: 'no_key' }],
    ['Paid', { plan: undefined }, { is: 'unknown', reason: 'no_plan' }],
    ['Paid', { plan: { ...pro, price: undefined } as never }, { is: 'yes', reason: 'free' }],
  ])('%s: case %#', (name, given, expected) => {
    expect(look(given)[name as keyof Conditions]).toMatchObject(expected)
  })
})

const conditions = look({})
const no: Condition = { is: 'no', since: 0, reason: 'test', says: '' }
const unknown: Condition = { ...no, is: 'unknown' }
const all = ['access', 'key', 'runtime-node-1', 'telegram']

function parts(given: Partial<AgentContext>): readonly string[] | undefined {
  return childResourcesOf({
    agent: bea,
    plan: pro,
    holds: {},
    conditions,
    begun: all,
    left: [],
    nowMs: 1,
    ...given,
  })?.map(({ kind }) => kind)
}

describe('parts', () => {
  const stopped = ['access', 'key', 'telegram']
  const deleting = { ...bea, deleting: { at: 0, by: 'ann' } }
  test.each<[string, Partial<AgentContext>, readonly string[] | undefined]>([
    ['a new agent without payment', { begun: [], conditions: {} }, ['access']],
    [
      'one that has paid, before its container runs',
      { begun: [], conditions: { ...conditions, Running: no } },
      all.slice(0, 3),
    ],
    ['needs that come and go', { conditions: { Paid: unknown, ModelReady: no, Running: no } }, all],
    ['a payment that has ended', { conditions: { ...conditions, Paid: no } }, stopped],
    ['a hold', { holds: { stop: { by: 'ann', at: 0 } } }, stopped],
    ['a file that says stopped', { agent: { ...bea, state: 'stopped' } }, stopped],
    ['a pause', { holds: { pause: { by: 'ann', at: 0 } } }, undefined],
    ['a plan that is not on record', { plan: undefined }, undefined],
    ['a channel that left the file', { agent: { ...bea, channels: {} } }, all.slice(0, 3)],
    ['a copy on another host', { begun: ['runtime-node-2'] }, stopped],
    ['a deletion: first the channels', { agent: deleting, left: all }, ['runtime-node-1', 'key', 'access']],
    ['then the runtime', { agent: deleting, left: all.slice(0, 3) }, ['access']],
    ['then payment', { agent: deleting, left: ['access'] }, []],
    ['a deletion with a channel that cannot be turned off', { agent: deleting, left: all, nowMs: 10 * minuteMs }, []],
    ['then nothing', { agent: deleting, left: [] }, []],
  ])('%s', (_, given, expected) => {
    expect(parts(given)).toEqual(expected)
  })

  test('a runtime has all of its fields, so that one which leaves the file is a difference', () => {
    const all = childResourcesOf({ agent: bea, plan: pro, holds: {}, conditions, begun: [], left: [], nowMs: 1 })
    expect(all?.find(({ kind }) => kind === 'runtime-node-1')?.fields).toEqual({
      image: 'assistant:1.4',
      command: null,
      memory: '512MiB',
      cpus: null,
      volume: null,
      env: { PORT: '80', TENANT: 'zeta', KEY: { secret: 'bea-key' } },
    })
  })

  test('things outside of an agent follow its payment, so that a CRM needs no program for that', () => {
    const crm = { status: '{status}', plan: '{plan}', seats: '{seats}', name: '{name}' }
    const given = { agent: { ...bea, seats: 3 }, holds: {}, conditions, begun: [], left: [], nowMs: 1 }
    const fieldsOf = (seen: AgentObservation['seen'], more: object = {}): unknown =>
      childResourcesOf({ ...given, plan: { ...pro, outside: { crm }, ...more }, seen })?.find(
        ({ kind }) => kind === 'outside-crm',
      )?.fields
    const fields = { status: 'active', plan: 'pro', seats: '3', name: '{name}', due: null }
    expect(fieldsOf(well)).toEqual(fields)
    expect(fieldsOf({ access: known({ status: 'past_due' }) })).toEqual({ ...fields, status: 'past_due' })
    expect(fieldsOf({}, { price: undefined })).toEqual({ ...fields, status: 'free' })
  })

  test('a new agent goes to the host with the fewest agents that can run it', () => {
    const hosts = ['node-1', 'node-2', 'node-3'].map((host) => ({ host, kind: host === 'node-3' ? 'pm2' : 'docker' }))
    expect(chooseHost(withPlan(bea, pro), [bea], hosts)).toBe('node-2')
    expect(chooseHost({ ...bea, runtime: { host: 'node-9' } }, [], hosts)).toBe('node-9')
    expect(chooseHost({ ...bea, runtime: { command: ['node'] } }, [], hosts)).toBe('node-3')
  })
})

test('a changed plan reaches one agent, a tenth and then the rest, and is taken back if an agent is degraded by it', () => {
  const names = Array.from({ length: 100 }, (_, at) => `a-${at}`)
  const ready: Condition = { is: 'yes', since: 0, reason: 'ready', says: '' }
  const agents = names.map((agent) => ({ agent, conditions: { Ready: ready } }))
  const next = { ...pro, runtime: { image: 'assistant:1.5' } }
  let record = { ...next, ...beginRollout({ ...pro } as unknown as Fields, 'a-7', 0) } as unknown as Fields
  const count = (): number => names.filter((name) => planFor(name, record)?.runtime?.image === 'assistant:1.5').length
  const go = (nowMs: number, all = agents): number => {
    record = { ...record, ...advanceRollout(record, all, nowMs) }
    return count()
  }
  expect([count(), planFor('a-7', record)?.runtime?.image]).toEqual([1, 'assistant:1.5'])
  expect(go(minuteMs)).toBe(1)
  const tenth = go(6 * minuteMs)
  expect(tenth).toBeGreaterThan(3)
  expect(tenth).toBeLessThan(25)

  const ill: Condition = { is: 'no', since: 7 * minuteMs, reason: 'degraded', says: 'Running: it keeps ending' }
  const failing = [...agents, { agent: 'a-7', conditions: { Ready: ill } }]
  expect(go(8 * minuteMs, failing)).toBe(tenth)
  const before = record
  expect(go(13 * minuteMs, failing)).toBe(0)
  expect(parseRollout(record)?.stopped).toBe('a-7 is degraded since it has the plan: Running: it keeps ending')

  record = before
  const asking = { agent: 'a-7', conditions: { Ready: { ...ill, reason: 'asks' } } }
  expect(go(13 * minuteMs, [...agents, asking])).toBe(0)

  record = before
  expect(go(13 * minuteMs)).toBe(100)
  expect(advanceRollout(record, agents, 99 * minuteMs)).toBeUndefined()
})

describe('why', () => {
  const runtime = (part: Partial<SeenPart>): AgentObservation['seen'] => ({
    ...well,
    'runtime-node-1': { known: emptyRecordedState, ...part },
  })
  const drift = (kind: Difference['class']): RecordedState['drift'] => [
    { class: kind, why: kind, triage: 'drift', would: 'restart' } as Difference,
  ]
  const hanging = known({ image: 'assistant:1.4' }, drift('stuck'))
  const mute = known({ error: 'Wrong response from the webhook: 502' })
  const earlier = look({})
  const stop = { by: 'ann', at: 0, reason: 'incident 12' }

  // The later ones of several causes are symptoms of the first.
  test.each<[string, string, Partial<AgentObservation & AgentEvidence>]>([
    ['a deletion', 'deleting', { agent: { ...bea, deleting: { at: 0, by: 'ann' } }, holds: { stop } }],
    ['a person who stopped it', 'stopped', { holds: { stop }, seen: {} }],
    ['a file that says stopped', 'stopped_by_file', { agent: { ...bea, state: 'stopped' } }],
    ['a plan that is not on record', 'no_plan', { plan: undefined }],
    ['a payment that never came', 'unpaid', { before: {}, seen: { ...well, access: known({ status: 'past_due' }) } }],
    ['a customer who has left', 'ended', { seen: { ...well, access: known({ status: 'canceled' }) } }],
    ['no keeper', 'no_keeper', { isKept: false, seen: {} }],
    ['the first day', 'only_looks', { looksUntil: 2 * dayMs, seen: runtime({}) }],
    [
      'an open question',
      'asks',
      {
        seen: runtime({
          known: { ...emptyRecordedState, drift: [{ ...drift('missing')[0], question: 'q/1' } as Difference] },
        }),
      },
    ],
    [
      'a missing secret',
      'no_secret',
      { seen: runtime({ error: 'the secret openai is missing: there is no file /run/secrets/openai' }) },
    ],
    [
      'a missing secret of the payment provider',
      'no_secret',
      { seen: { ...well, access: { known: emptyRecordedState, failed: 'stripe: the secret stripe is missing' } } },
    ],
    [
      'an image that does not exist',
      'no_image',
      { seen: runtime({ error: 'docker: 404 No such image: assistant:9' }) },
    ],
    ['a host that is gone', 'host_gone', { goneHost: 'node-1', seen: { ...well, telegram: mute } }],
    ['a host that is gone, and from which it moves', 'moving', { goneHost: 'node-2' }],
    ['no host that can run it', 'no_host', { agent: { ...bea, host: undefined } as never }],
    [
      'a model key that was banned, so that the agent hangs',
      'no_key',
      { seen: { ...well, key: known({ key: null }), 'runtime-node-1': hanging, telegram: mute } },
    ],
    ['tokens that are used up', 'no_tokens', { tokensLeft: 0 }],
    [
      'a program that ends at once and writes about a secret',
      'start_fails',
      { seen: runtime({ error: 'ada was started, and does not run. It wrote: no secret key' }) },
    ],
    [
      'a container that keeps ending',
      'start_fails',
      { seen: { ...well, 'runtime-node-1': known({ problem: 'keeps ending' }) } },
    ],
    [
      'an agent that hangs between two calls, and so does not answer',
      'stuck',
      { seen: { ...well, 'runtime-node-1': hanging, telegram: mute } },
    ],
    [
      'a Docker daemon that is down',
      'cannot_ask',
      { seen: runtime({ failed: 'docker: connect ENOENT /var/run/docker.sock' }) },
    ],
    ['a webhook that answers 502', 'channel', { seen: { ...well, telegram: mute } }],
    ['a payment that is late', 'late', { before: earlier, seen: { ...well, access: known({ status: 'past_due' }) } }],
    ['nothing', 'ready', {}],
  ])('%s is the cause %s', (_, reason, given) => {
    const evidence = {
      agent: bea,
      holds: {},
      space: 'cloud',
      isKept: true,
      nowMs: dayMs,
      ...given,
      conditions: look({ before: earlier, ...given }),
    }
    const cause = causeOf(evidence)
    expect(cause?.reason ?? 'ready').toBe(reason)
    expect(formatDiagnosis(evidence, cause)).toMatch(/^bea (?:is|has been) .*\.$/)
  })
})

test('the first keeper of a space says how long all of them only look, until a person decides', () => {
  const old = beginObserveOnly(undefined, 'node-1', 'after 1d', 0)
  expect([observeOnlyUntil(undefined), observeOnlyUntil(old)]).toEqual([0, dayMs])
  expect(beginObserveOnly(old, 'node-2', 'never', 9)).toBeUndefined()
  // The node of a new host did not know the entry yet, and got it later.
  const both = { begun: { ...old?.begun, ...beginObserveOnly({}, 'node-2', 'never', 9)?.begun } }
  expect(observeOnlyUntil(both)).toBe(dayMs)
  expect(observeOnlyUntil(beginObserveOnly(both, 'node-1', 'now', 99))).toBe(0)
  expect(observeOnlyUntil({ ...both, until: 7 })).toBe(7)
})
