import type { Fields } from '../../src/base/encoding/value.ts'
import { describe, expect, test } from 'vitest'
import type { Difference } from '../../src/tasks/drift/drift-types.ts'
import { check } from '../../src/base/schema.ts'
import { parseAgent, agentSchema, checkWithPlan, parseHolds, parsePlan, planSchema, withPlan } from './manifest.ts'
import type { AgentRecord, AgentPlan } from './manifest.ts'
import { agentConditionsOf, agentPhase, rolledBackText } from './conditions.ts'
import type { AgentCondition, Conditions, AgentObservation, ChildObservation } from './conditions.ts'
import { beginObserveOnly, observeOnlyUntil } from './observe-only.ts'
import { chooseHost, childResourcesOf, type AgentContext } from './child-resources.ts'
import { beginRollout, planFor, parseRollout, advanceRollout } from './plan-rollout.ts'
import { causeOf, formatDiagnosis, type AgentEvidence } from './diagnosis.ts'
import { emptyRecordedState, type RecordedState } from '../worker/reconciler/resource-types.ts'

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

describe('manifests', () => {
  test.each<[object, string]>([
    [{ chanels: {} }, 'chanels is not a known field. Did you mean channels?'],
    [{ runtime: { memroy: '1GiB' } }, 'runtime.memroy is not a known field. Did you mean memory?'],
    [{ runtime: { memory: 'much' } }, 'runtime.memory must look like 512MiB or 2GiB'],
    [{ rights: ['all:docs'] }, 'rights[0] must look like read:docs or read,write:shop/{tenant}/'],
    [{ agent: 'Ada' }, 'agent must look like ada-7'],
    [{ agent: 'delete-agent' }, 'agent must look like ada-7'],
    [{ tenant: undefined }, 'tenant is missing'],
    [{ version: 2 }, 'version must be an integer from 1 to 1'],
    [{ runtime: { env: { A: ['x'] } } }, 'runtime.env.A must be an object'],
    [{ runtime: { env: { A: { secrt: 'x' } } } }, 'runtime.env.A.secrt is not a known field. Did you mean secret?'],
    [{ runtime: { command: [] } }, 'runtime.command must have 1 to 100 items'],
  ])('a manifest with %j is rejected with the reason', (fields, message) => {
    const { host: _, ...file } = { ...bea, ...fields }
    expect(() => check(agentSchema, file)).toThrow(message)
  })

  test("the agent's fields override the plan's, maps are merged, lists are replaced, and placeholders are substituted", () => {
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
    [{ tools: { allow: ['shell'] } }, 'tools.allow exceeds the plan: plan pro denies shell'],
    [{ models: { tokens: { amount: 200_000, every: 'day' } } }, 'models.tokens exceeds the plan'],
    [{ channels: { telegram: {} } }, 'channels.telegram.secret is required'],
  ])('%j exceeds the plan or lacks a required field', (fields, message) => {
    expect(() => checkWithPlan({ ...bea, ...fields }, pro)).toThrow(message)
  })

  test("a tenant cannot gain another tenant's permissions through its name", () => {
    const shared = { ...pro, rights: ['read,write:of-{tenant}', 'read:shop/{tenant}/'] }
    check(planSchema, shared)
    expect(withPlan(bea, shared).rights).toEqual(['read,write:of-zeta', 'read:shop/zeta/'])
    const guest = { ...bea, tenant: 'zeta/orders' }
    expect(() => checkWithPlan(guest, shared)).toThrow('tenant is used in the rights of plan pro')
    expect(withPlan(guest, shared).rights).toEqual([])
    for (const open of ['read:{tenant}', 'read:{agent}', 'read:shop/{tenant}', 'read:{tenant}-docs'])
      expect(() => check(planSchema, { ...pro, rights: [open] })).toThrow('rights[0] must look like')
  })

  test('stored records are parsed leniently, dropping invalid fields', () => {
    expect(parseAgent({ ...bea, runtime: { image: 7, cpus: 1 }, later: true })).toEqual({
      ...bea,
      runtime: { cpus: 1 },
    })
    expect([parseAgent(7), parseAgent({ agent: 'x' }), parsePlan([]), parseHolds({ stop: 'x' })]).toEqual([
      undefined,
      undefined,
      undefined,
      {},
    ])
  })
})

function recorded(
  fields: RecordedState['observed'][string][number]['fields'],
  drift: RecordedState['drift'] = [],
): { recorded: RecordedState } {
  return { recorded: { ...emptyRecordedState, observed: { system: [{ id: 'x', fields }] }, drift } }
}
const healthy: AgentObservation['observations'] = {
  access: recorded({ status: 'active' }),
  'runtime-node-1': recorded({ image: 'assistant:1.4' }),
  key: recorded({ models: { small: 'eu-main' } }),
  telegram: recorded({ error: null }),
}
const dayMs = 86_400_000
const minuteMs = 60_000

function observe(overrides: Partial<AgentObservation>): Conditions {
  return agentConditionsOf({
    agent: bea,
    plan: pro,
    holds: {},
    before: {},
    observations: healthy,
    nowMs: dayMs,
    ...overrides,
  })
}

function phase(overrides: Partial<AgentObservation>): string {
  const all = { agent: bea, holds: {}, ...overrides }
  return agentPhase({ ...all, conditions: observe(overrides) })
}

describe('conditions', () => {
  test('an agent is ready when all conditions hold, and degraded when one fails later', () => {
    const ready = observe({})
    expect(Object.values(ready).map(({ is }) => is)).toEqual(Array(6).fill('yes'))
    const observations = {
      ...healthy,
      telegram: { ...healthy['telegram'], recorded: emptyRecordedState, error: 'webhook answers 502' },
    }
    expect(observe({ observations, before: ready, nowMs: 2 * dayMs })).toMatchObject({
      Paid: { is: 'yes', since: dayMs },
      Reachable: { is: 'no', since: 2 * dayMs, reason: 'channel_fails', says: 'telegram: webhook answers 502' },
      Ready: { is: 'no', reason: 'degraded' },
    })
    const escalation = { class: 'unclear', reason: 'two', escalation: 'q/1', triage: 'danger' } as unknown as Difference
    const escalated = { ...healthy, telegram: recorded({}, [escalation]) }
    expect([
      phase({ observations: escalated }),
      phase({ observations: escalated, holds: { stop: { by: 'ann', at: 0 } } }),
    ]).toEqual(Array(2).fill('needs_decision'))
    expect([phase({}), phase({ observations }), phase({ observations, before: ready })]).toEqual([
      'ready',
      'starting',
      'degraded',
    ])
  })

  test("a failed payment gets the plan's grace period, and an agent that was never paid for gets none", () => {
    const observations = { ...healthy, access: recorded({ status: 'past_due' }) }
    const late = observe({ observations, before: observe({}), nowMs: 2 * dayMs })
    expect(late.Paid).toMatchObject({ is: 'yes', reason: 'late', since: 2 * dayMs })
    expect(observe({ observations, before: late, nowMs: 5 * dayMs - 1 }).Paid?.is).toBe('yes')
    expect(observe({ observations, before: late, nowMs: 5 * dayMs }).Paid).toMatchObject({ is: 'no', reason: 'unpaid' })
    expect(observe({ observations }).Paid?.is).toBe('no')
    expect(phase({ observations })).toBe('unpaid')
  })

  test.each<[string, Partial<AgentObservation>, Partial<AgentCondition>]>([
    ['Running', { unreachableHost: 'node-1' }, { is: 'unknown', reason: 'host_gone' }],
    ['Running', { unreachableHost: 'node-2' }, { is: 'unknown', reason: 'moving' }],
    [
      'Running',
      { observations: { ...healthy, 'runtime-node-1': { recorded: emptyRecordedState, error: 'no such image' } } },
      { is: 'no', says: 'no such image' },
    ],
    ['Running', { observations: { ...healthy, 'runtime-node-2': recorded({}) } }, { is: 'yes', reason: 'copy' }],
    ['Running', { observations: {} }, { is: 'unknown', reason: 'not_looked' }],
    [
      'ModelReady',
      { observations: { ...healthy, key: recorded({ models: { large: 'eu-main' } }) } },
      { is: 'no', reason: 'no_key' },
    ],
    ['Paid', { plan: undefined }, { is: 'unknown', reason: 'no_plan' }],
    ['Paid', { plan: { ...pro, price: undefined } as never }, { is: 'yes', reason: 'free' }],
  ])('%s: case %#', (name, overrides, expected) => {
    expect(observe(overrides)[name as keyof Conditions]).toMatchObject(expected)
  })
})

const conditions = observe({})
const no: AgentCondition = { is: 'no', since: 0, reason: 'test', says: '' }
const unknown: AgentCondition = { ...no, is: 'unknown' }
const all = ['access', 'key', 'runtime-node-1', 'telegram']

function childKinds(overrides: Partial<AgentContext>): readonly string[] | undefined {
  return childResourcesOf({
    agent: bea,
    plan: pro,
    holds: {},
    conditions,
    desiredKinds: all,
    remainingKinds: [],
    nowMs: 1,
    ...overrides,
  })?.map(({ kind }) => kind)
}

describe('child resources', () => {
  const stopped = ['access', 'key', 'telegram']
  const deleting = { ...bea, deleting: { at: 0, by: 'ann' } }
  test.each<[string, Partial<AgentContext>, readonly string[] | undefined]>([
    ['a new agent without payment', { desiredKinds: [], conditions: {} }, ['access']],
    [
      'a paid agent whose container is not running yet',
      { desiredKinds: [], conditions: { ...conditions, Running: no } },
      all.slice(0, 3),
    ],
    ['preconditions that no longer hold', { conditions: { Paid: unknown, ModelReady: no, Running: no } }, all],
    ['an ended subscription', { conditions: { ...conditions, Paid: no } }, stopped],
    ['a hold', { holds: { stop: { by: 'ann', at: 0 } } }, stopped],
    ['a manifest with state stopped', { agent: { ...bea, state: 'stopped' } }, stopped],
    ['a pause', { holds: { pause: { by: 'ann', at: 0 } } }, undefined],
    ['a missing plan', { plan: undefined }, undefined],
    ['a channel removed from the manifest', { agent: { ...bea, channels: {} } }, all.slice(0, 3)],
    ['an instance on another host', { desiredKinds: ['runtime-node-2'] }, stopped],
    ['a deletion: first the channels', { agent: deleting, remainingKinds: all }, ['runtime-node-1', 'key', 'access']],
    ['then the runtime', { agent: deleting, remainingKinds: all.slice(0, 3) }, ['access']],
    ['then payment', { agent: deleting, remainingKinds: ['access'] }, []],
    [
      'a deletion with a channel that cannot be disabled',
      { agent: deleting, remainingKinds: all, nowMs: 10 * minuteMs },
      [],
    ],
    ['then nothing', { agent: deleting, remainingKinds: [] }, []],
  ])('%s', (_, overrides, expected) => {
    expect(childKinds(overrides)).toEqual(expected)
  })

  test('the desired runtime lists every field, so that a field removed from the manifest is drift', () => {
    const all = childResourcesOf({
      agent: bea,
      plan: pro,
      holds: {},
      conditions,
      desiredKinds: [],
      remainingKinds: [],
      nowMs: 1,
    })
    expect(all?.find(({ kind }) => kind === 'runtime-node-1')?.fields).toEqual({
      image: 'assistant:1.4',
      command: null,
      memory: '512MiB',
      cpus: null,
      volume: null,
      env: { PORT: '80', TENANT: 'zeta', KEY: { secret: 'bea-key' } },
    })
  })

  test('infrastructure variables track the subscription, so that a CRM stays in sync without custom code', () => {
    const crm = { status: '{status}', plan: '{plan}', seats: '{seats}', name: '{name}' }
    const context = {
      agent: { ...bea, seats: 3 },
      holds: {},
      conditions,
      desiredKinds: [],
      remainingKinds: [],
      nowMs: 1,
    }
    const fieldsOf = (observations: AgentObservation['observations'], more: object = {}): unknown =>
      childResourcesOf({ ...context, plan: { ...pro, outside: { crm }, ...more }, observations })?.find(
        ({ kind }) => kind === 'outside-crm',
      )?.fields
    const fields = { status: 'active', plan: 'pro', seats: '3', name: '{name}', due: null }
    expect(fieldsOf(healthy)).toEqual(fields)
    expect(fieldsOf({ access: recorded({ status: 'past_due' }) })).toEqual({ ...fields, status: 'past_due' })
    expect(fieldsOf({}, { price: undefined })).toEqual({ ...fields, status: 'free' })
  })

  test('a new agent is placed on the capable host with the fewest agents', () => {
    const hosts = ['node-1', 'node-2', 'node-3'].map((host) => ({ host, kind: host === 'node-3' ? 'pm2' : 'docker' }))
    expect(chooseHost(withPlan(bea, pro), [bea], hosts)).toBe('node-2')
    expect(chooseHost({ ...bea, runtime: { host: 'node-9' } }, [], hosts)).toBe('node-9')
    expect(chooseHost({ ...bea, runtime: { command: ['node'] } }, [], hosts)).toBe('node-3')
  })
})

test('a changed plan rolls out to one agent, a tenth and then all, and rolls back if it degrades an agent', () => {
  const names = Array.from({ length: 100 }, (_, at) => `a-${at}`)
  const ready: AgentCondition = { is: 'yes', since: 0, reason: 'ready', says: '' }
  const agents = names.map((agent) => ({ agent, conditions: { Ready: ready } }))
  const next = { ...pro, runtime: { image: 'assistant:1.5' } }
  let record = { ...next, ...beginRollout({ ...pro } as unknown as Fields, 'a-7', 0) } as unknown as Fields
  const count = (): number => names.filter((name) => planFor(name, record)?.runtime?.image === 'assistant:1.5').length
  const advance = (nowMs: number, all = agents): number => {
    record = { ...record, ...advanceRollout(record, all, nowMs) }
    return count()
  }
  expect([count(), planFor('a-7', record)?.runtime?.image]).toEqual([1, 'assistant:1.5'])
  expect(advance(minuteMs)).toBe(1)
  // The stage does not end while the canary is unknown, or just after the controller has come back.
  expect(advance(6 * minuteMs, [{ agent: 'a-7', conditions: { Ready: { ...ready, is: 'unknown' } } }])).toBe(1)
  expect(advanceRollout(record, agents, 6 * minuteMs, 5 * minuteMs)).toBeUndefined()
  const tenth = advance(6 * minuteMs)
  expect(tenth).toBeGreaterThan(3)
  expect(tenth).toBeLessThan(25)

  const degraded: AgentCondition = {
    is: 'no',
    since: 7 * minuteMs,
    reason: 'degraded',
    says: 'Running: it keeps ending',
  }
  const failing = [...agents, { agent: 'a-7', conditions: { Ready: degraded } }]
  expect(advance(8 * minuteMs, failing)).toBe(tenth)
  const before = record
  expect(advance(13 * minuteMs, failing)).toBe(0)
  expect(parseRollout(record)?.stopped).toBe('a-7 became degraded on the new plan: Running: it keeps ending')

  record = before
  const escalated = { agent: 'a-7', conditions: { Ready: { ...degraded, reason: 'asks' } } }
  expect(advance(13 * minuteMs, [...agents, escalated])).toBe(0)

  // An agent that has spent more than a lowered allowance is no fault of the plan, unless something else fails too.
  record = before
  const ModelReady = { ...degraded, reason: 'no_tokens' }
  const exhausted = (more?: object): { agent: string; conditions: Conditions & { Ready: AgentCondition } }[] => [
    { agent: 'a-7', conditions: { Ready: { ...degraded, says: 'ModelReady: exhausted' }, ModelReady, ...more } },
  ]
  expect(advance(13 * minuteMs, exhausted())).toBe(100)
  for (const more of [
    { Running: degraded },
    { Reachable: degraded },
    { Ready: { ...degraded, says: rolledBackText } },
  ]) {
    record = before
    expect(advance(13 * minuteMs, exhausted(more))).toBe(0)
  }

  record = before
  expect(advance(13 * minuteMs)).toBe(100)
  expect(advanceRollout(record, agents, 99 * minuteMs)).toBeUndefined()
})

describe('diagnosis', () => {
  const runtime = (child: Partial<ChildObservation>): AgentObservation['observations'] => ({
    ...healthy,
    'runtime-node-1': { recorded: emptyRecordedState, ...child },
  })
  const drift = (kind: Difference['class']): RecordedState['drift'] => [
    { class: kind, reason: kind, triage: 'drift', plannedAction: 'restart' } as Difference,
  ]
  const hanging = recorded({ image: 'assistant:1.4' }, drift('stuck'))
  const failingChannel = recorded({ error: 'Wrong response from the webhook: 502' })
  const earlier = observe({})
  const stop = { by: 'ann', at: 0, reason: 'incident 12' }

  // Where a case has several faults, the later ones are symptoms of the first.
  test.each<[string, string, Partial<AgentObservation & AgentEvidence>]>([
    ['a deletion', 'deleting', { agent: { ...bea, deleting: { at: 0, by: 'ann' } }, holds: { stop } }],
    [
      'a deletion while repairs are off',
      'observe_only',
      { agent: { ...bea, deleting: { at: 0, by: 'ann' } }, observeOnlyUntilMs: 2 * dayMs, tokensLeft: 0 },
    ],
    ['a stop hold', 'stopped', { holds: { stop }, observations: {} }],
    ['a manifest with state stopped', 'stopped_by_manifest', { agent: { ...bea, state: 'stopped' } }],
    ['a stop that has had no effect yet', 'stopping', { holds: { stop }, hasInstance: true }],
    ['a stop of a paused agent', 'paused', { holds: { stop, pause: stop }, hasInstance: true }],
    [
      'a stop while repairs are off',
      'observe_only',
      { holds: { stop }, hasInstance: true, observeOnlyUntilMs: 2 * dayMs },
    ],
    ['a stop without a controller', 'no_controller', { holds: { stop }, hasInstance: true, hasController: false }],
    ['a stop on an unreachable host', 'stop_fails', { holds: { stop }, hasInstance: true, unreachableHost: 'node-1' }],
    [
      'a cancellation that has had no effect yet',
      'stopping',
      { hasInstance: true, observations: { ...healthy, access: recorded({ status: 'canceled' }) } },
    ],
    ['an exhausted token budget while repairs are off', 'no_tokens', { tokensLeft: 0, observeOnlyUntilMs: 2 * dayMs }],
    ['a missing plan', 'no_plan', { plan: undefined }],
    [
      'a subscription that was never paid',
      'unpaid',
      { before: {}, observations: { ...healthy, access: recorded({ status: 'past_due' }) } },
    ],
    ['a cancelled subscription', 'ended', { observations: { ...healthy, access: recorded({ status: 'canceled' }) } }],
    ['no controller', 'no_controller', { hasController: false, observations: {} }],
    ['the observe-only period', 'observe_only', { observeOnlyUntilMs: 2 * dayMs, observations: runtime({}) }],
    [
      'an open escalation',
      'escalated',
      {
        observations: runtime({
          recorded: { ...emptyRecordedState, drift: [{ ...drift('missing')[0], escalation: 'q/1' } as Difference] },
        }),
      },
    ],
    [
      'a missing secret',
      'no_secret',
      { observations: runtime({ error: 'the secret openai is missing: file /run/secrets/openai does not exist' }) },
    ],
    [
      'a missing secret of the payment provider',
      'no_secret',
      {
        observations: {
          ...healthy,
          access: { recorded: emptyRecordedState, failed: 'stripe: the secret stripe is missing' },
        },
      },
    ],
    [
      'an image that does not exist',
      'no_image',
      { observations: runtime({ error: 'docker: 404 No such image: assistant:9' }) },
    ],
    [
      'an unreachable host',
      'host_gone',
      { unreachableHost: 'node-1', observations: { ...healthy, telegram: failingChannel } },
    ],
    ['a move off an unreachable host', 'moving', { unreachableHost: 'node-2' }],
    ['no host that can run it', 'no_host', { agent: { ...bea, host: undefined } as never }],
    [
      'a revoked model key that makes the agent hang',
      'no_key',
      {
        observations: { ...healthy, key: recorded({ key: null }), 'runtime-node-1': hanging, telegram: failingChannel },
      },
    ],
    ['an exhausted token budget', 'no_tokens', { tokensLeft: 0 }],
    [
      'a process that exits immediately and logs something about a secret',
      'start_fails',
      { observations: runtime({ error: 'ada exited right after it was started. Last output: no secret key' }) },
    ],
    [
      'a container in a crash loop',
      'start_fails',
      { observations: { ...healthy, 'runtime-node-1': recorded({ problem: 'keeps ending' }) } },
    ],
    [
      'an agent that hangs between two calls and stops replying',
      'stuck',
      { observations: { ...healthy, 'runtime-node-1': hanging, telegram: failingChannel } },
    ],
    [
      'a Docker daemon that is down',
      'unobservable',
      { observations: runtime({ failed: 'docker: connect ENOENT /var/run/docker.sock' }) },
    ],
    ['a webhook that returns 502', 'channel', { observations: { ...healthy, telegram: failingChannel } }],
    [
      'a late payment',
      'late',
      { before: earlier, observations: { ...healthy, access: recorded({ status: 'past_due' }) } },
    ],
    ['nothing', 'ready', {}],
  ])('%s is diagnosed as %s', (_, reason, overrides) => {
    const evidence = {
      agent: bea,
      holds: {},
      space: 'cloud',
      hasController: true,
      nowMs: dayMs,
      ...overrides,
      conditions: observe({ before: earlier, ...overrides }),
    }
    const cause = causeOf(evidence)
    expect(cause?.reason ?? 'ready').toBe(reason)
    expect(formatDiagnosis(evidence, cause)).toMatch(/^bea (?:is|has been) .*\.$/)
  })
})

test('the first controller of a space sets the observe-only period for all, unless an operator overrides it', () => {
  const old = beginObserveOnly(undefined, 'node-1', 'after 1d', 0)
  expect([observeOnlyUntil(undefined), observeOnlyUntil(old)]).toEqual([0, dayMs])
  expect(beginObserveOnly(old, 'node-2', 'never', 9)).toBeUndefined()
  // The new host's node had not yet received the entry when its controller started.
  const both = { begun: { ...old?.begun, ...beginObserveOnly({}, 'node-2', 'never', 9)?.begun } }
  expect(observeOnlyUntil(both)).toBe(dayMs)
  expect(observeOnlyUntil(beginObserveOnly(both, 'node-1', 'now', 99))).toBe(0)
  expect(observeOnlyUntil({ ...both, until: 7 })).toBe(7)
})
