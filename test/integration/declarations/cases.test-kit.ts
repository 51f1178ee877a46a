/** Everything that can be declared for a space, and for each setting two values that differ in it. */
import { z } from 'zod'

/** The arguments of `defineSpace`, and the limits and the schedule of the space. */
export type Declared = Readonly<Record<string, unknown>>

export interface Case {
  /** The field of `Declared` that has the setting. */
  readonly part: string
  readonly first: unknown
  readonly second: unknown
  /** Set if the test's data cannot show the difference, so that only the stored declaration is compared. */
  readonly isStoredOnly?: true
}

type Settings = Readonly<Record<string, unknown>>

const protections = [
  { rule: 'effect', name: 'refunds', prefix: 'refund/', receipt: 'receipt' },
  { rule: 'unique', name: 'mail', prefix: 'user/', field: 'mail' },
]
/** No policy decides during the test. A conflict names the one that will. */
const afterMs = 3_600_000
const Card = z.object({ title: z.string() })

/** What the first release declares. */
export const everything: Declared = {
  rules: protections,
  disable: ['text'],
  lastWriteWins: ['seenAt'],
  approvers: ['ada'],
  due: { low: 9_000_000 },
  policies: [{ name: 'mails', resolution: 'keep-both', rules: ['mail'], afterMs }],
  schemas: { 'card/': Card },
  indexes: [{ prefix: 'user/', fields: ['mail'] }],
  refill: { amount: 100, every: '0 0 1 1 *', timeZone: 'Europe/Berlin' },
  rate: { limit: 10, perMs: 3_600_000 },
  schedule: { cron: '0 0 1 1 *', timeZone: 'Europe/Berlin', missed: 'all' },
}

const booking = { team: 'nlp', gpu: 'g0', hours: 10, status: 'held', order: 'o1', owner: 'ann' }

/** What each side of a partition writes before anything is declared. */
export const data: readonly Readonly<Record<string, Settings>>[] = [
  {
    'res/1': { ...booking, room: 1, start: 0, late: 7, end: 4, receipt: 'r1' },
    'res/old/1': { ...booking, team: 'web', room: 2, status: 'cancelled', order: 'o2', owner: 'eve' },
    'job/1': { state: 'done', note: 'a', seenAt: 1 },
    'user/ann': { mail: 'a@example.com' },
    'card/1': { title: 'Plan' },
  },
  {
    'res/2': { ...booking, room: 2, start: 2, late: 5, end: 6, receipt: 'r2' },
    'job/1': { state: 'cancelled', note: 'b', seenAt: 2 },
    'user/bob': { mail: 'a@example.com' },
  },
]

function rule(first: Settings, change: Settings): Case {
  return { part: 'rules', first: [...protections, first], second: [...protections, { ...first, ...change }] }
}

function policy(first: Settings, change: Settings): Case {
  const base = { name: 'tidy', resolution: 'keep-both', rules: ['mail'], afterMs, ...first }
  return { part: 'policies', first: [base], second: [{ ...base, ...change }] }
}

function setting(part: string, change: Settings): Case {
  return { part, first: everything[part], second: { ...(everything[part] as Settings), ...change } }
}

function list(part: string, second: unknown): Case {
  return { part, first: everything[part], second }
}

const storedOnly = (each: Case): Case => ({ ...each, isStoredOnly: true })

const prefix = 'res/'
const where = { status: 'held' }
const waitlist = { where, loser: { status: 'waitlisted' } }
const otherLoser = { loser: { status: 'rejected' } }
const unique = { rule: 'unique', prefix, field: 'gpu' }
const overlap = { rule: 'overlap', prefix, start: 'start', end: 'end' }
const bound = { rule: 'bound', prefix, field: 'hours', max: 15 }
const sum = { ...bound, together: true }
const check = { rule: 'check', prefix, require: { hours: { lt: 5 } } }
const reference = { rule: 'reference', prefix, field: 'owner', to: 'user/' }
const exclusive = { rule: 'exclusive', prefix: 'job/', field: 'state', values: [['done', 'cancelled']] }
const transition = { rule: 'transition', prefix: 'job/', field: 'state', steps: { open: ['done', 'cancelled'] } }
const effect = { rule: 'effect', prefix, receipt: 'receipt', key: 'order' }
const meaning = { rule: 'meaning', prefix, detector: 'judge' }
const accept = { resolution: 'accept', from: ['bob'] }
const combine = { resolution: 'combine', fields: ['hours'] }

export const cases: Readonly<Record<string, Case>> = {
  rules: list('rules', [protections[1]]),
  'rules.rule': rule({ ...unique, name: 'gpus' }, { rule: 'reference', to: 'gpu/' }),
  'rules.name': rule(unique, { name: 'one booking' }),
  'rules.prefix': rule(unique, { prefix: 'res/old/' }),
  'rules.except': rule(unique, { except: ['res/old/'] }),
  'rules.severity': rule(unique, { severity: 'critical' }),
  'rules.hold': rule(unique, { hold: true }),
  'rules.needsPerson': rule(unique, { needsPerson: true }),
  'rules.field.fields': rule(
    { rule: 'field', name: 'states', prefix: 'job/', fields: ['state'] },
    { fields: ['owner'] },
  ),
  'rules.exclusive.field': rule(exclusive, { field: 'note' }),
  'rules.exclusive.values': rule(exclusive, { values: [['done', 'failed']] }),
  'rules.transition.field': rule(transition, { field: 'phase' }),
  'rules.transition.steps': rule(transition, { steps: { done: ['cancelled'], cancelled: ['done'] } }),
  'rules.effect.receipt': rule(effect, { receipt: 'team' }),
  'rules.effect.key': rule(effect, { key: 'room' }),
  'rules.unique.field': rule(unique, { field: 'room' }),
  'rules.unique.fields': rule({ rule: 'unique', prefix, fields: ['gpu', 'team'] }, { fields: ['gpu', 'room'] }),
  'rules.unique.where': rule(unique, { where }),
  'rules.unique.loser': rule({ ...unique, ...waitlist }, otherLoser),
  'rules.overlap.by': rule(overlap, { by: ['room'] }),
  'rules.overlap.start': rule(overlap, { start: 'late' }),
  'rules.overlap.end': rule({ ...overlap, end: 'late' }, { end: 'room' }),
  'rules.overlap.where': rule(overlap, { where: { room: 1 } }),
  'rules.overlap.loser': rule({ ...overlap, ...waitlist }, otherLoser),
  'rules.bound.keys': rule(bound, { keys: ['res/1', 'res/2'] }),
  'rules.bound.together': rule(bound, { together: true }),
  'rules.bound.by': rule({ ...bound, by: ['team'] }, { by: ['room'] }),
  'rules.bound.field': rule(sum, { field: 'room' }),
  'rules.bound.count': rule(sum, { field: undefined, together: undefined, count: true }),
  'rules.bound.where': rule(sum, { where: { room: 1 } }),
  'rules.bound.min': rule(bound, { min: 12 }),
  'rules.bound.max': rule(sum, { max: 40 }),
  'rules.bound.loser': rule({ ...sum, ...waitlist }, otherLoser),
  'rules.check.require': rule(check, { require: { hours: { lt: 50 } } }),
  'rules.check.where': rule(check, { where }),
  'rules.reference.field': rule(reference, { field: 'team' }),
  'rules.reference.to': rule(reference, { to: 'staff/' }),
  'rules.reference.where': rule(reference, { where }),
  'rules.schema.schema': rule(
    { rule: 'schema', name: 'shape', prefix, schema: { required: ['team'] } },
    { schema: { required: ['start'] } },
  ),
  'rules.meaning.detector': storedOnly(rule(meaning, { detector: 'other' })),
  'rules.meaning.threshold': storedOnly(rule(meaning, { threshold: 0.3 })),
  'rules.meaning.fields': storedOnly(rule(meaning, { fields: ['note'] })),
  'rules.meaning.window': storedOnly(rule(meaning, { window: 3 })),
  'rules.question.reason': storedOnly(rule({ rule: 'question' }, { reason: 'approve' })),
  'rules.question.needsPerson': storedOnly(rule({ rule: 'question' }, { needsPerson: true })),
  disable: list('disable', ['field']),
  lastWriteWins: list('lastWriteWins', [{ prefix: 'job/' }]),
  approvers: list('approvers', ['bob']),
  due: list('due', { high: 5_000_000 }),
  'due.low': setting('due', { low: 5_000_000 }),
  'due.medium': storedOnly(setting('due', { medium: 5_000_000 })),
  'due.high': setting('due', { high: 5_000_000 }),
  'due.critical': storedOnly(setting('due', { critical: 5_000_000 })),
  policies: list('policies', []),
  'policies.name': policy({}, { name: 'neat' }),
  'policies.resolution': policy({}, { resolution: 'person' }),
  'policies.rules': policy({}, { rules: ['field'] }),
  'policies.severities': policy({}, { severities: ['low'] }),
  'policies.prefix': policy({}, { prefix: 'job/' }),
  'policies.afterMs': storedOnly(policy({}, { afterMs: 2 * afterMs })),
  'policies.from': storedOnly(policy(accept, { from: ['cyd'] })),
  'policies.confidence': storedOnly(policy(accept, { confidence: 0.9 })),
  'policies.resolver': policy(accept, { resolver: 'model' }),
  'policies.fields': storedOnly(policy(combine, { fields: ['room'] })),
  'policies.opening': storedOnly(policy(combine, { opening: 0 })),
  'policies.action': storedOnly(policy({ resolution: 'compensate', rules: ['refunds'], action: 'a' }, { action: 'b' })),
  schemas: list('schemas', { 'card/': Card.extend({ owner: z.string() }) }),
  indexes: storedOnly(list('indexes', [{ prefix, fields: ['team'] }])),
  'indexes.prefix': storedOnly(list('indexes', [{ prefix, fields: ['mail'] }])),
  'indexes.fields': storedOnly(list('indexes', [{ prefix: 'user/', fields: ['mail', 'name'] }])),
  'refill.amount': setting('refill', { amount: 1_000 }),
  'refill.every': storedOnly(setting('refill', { every: '0 0 1 7 *' })),
  'refill.timeZone': storedOnly(setting('refill', { timeZone: 'Asia/Tokyo' })),
  'rate.limit': storedOnly(setting('rate', { limit: 30 })),
  'rate.perMs': storedOnly(setting('rate', { perMs: 7_200_000 })),
  'schedule.cron': setting('schedule', { cron: '0 0 1 7 *' }),
  'schedule.timeZone': setting('schedule', { timeZone: 'Asia/Tokyo' }),
  'schedule.missed': setting('schedule', { missed: 'none' }),
}
