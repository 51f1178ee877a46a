/**
 * Contradictions and harmless pairs for every rule. The expected outcomes follow from what the guide promises, and not
 * from how the rules are implemented: a pair is a contradiction if the merged state is wrong or has lost an update, and
 * harmless otherwise, also if it was wrong for a while and one agent repaired it before the replicas met.
 */
import type { RuleDeclaration } from '../../../src/index.ts'
import {
  acquire,
  addTo,
  append,
  assign,
  derive,
  ifUnchanged,
  incr,
  release,
  remove,
  set,
  setPath,
  splice,
  unset,
  unsetPath,
  workUnder,
  type Step,
} from './steps.ts'

interface Traits {
  /** A step of the second agent is invalid once its node has the writes of the first, so that node may reject it. */
  readonly mayBeRejected?: true
  /** The second agent writes again after the contradiction. If its node has found the conflict by then, the entry is held. */
  readonly mayBeHeld?: true
  /** The pair is harmless if the second agent's node has the writes of the first. */
  readonly needsPartition?: true
}

/** The steps of the first agent all happen before those of the second, by the clock. */
type Pair = readonly [name: string, first: readonly Step[], second: readonly Step[], traits?: Traits]

interface Group {
  /**
   * Undefined for a space that has the default rules. Any other space disables them, so that they can neither hide a miss
   * of a declared rule nor add to its findings.
   */
  readonly rules: readonly RuleDeclaration[] | undefined
  readonly setup?: readonly Step[]
  readonly contradictions?: readonly Pair[]
  readonly harmless?: readonly Pair[]
}

export interface ConflictScenario extends Traits {
  readonly name: string
  /** The kind of the declared rule, or `default`. */
  readonly rule: string
  readonly rules: Group['rules']
  readonly isContradiction: boolean
  /** Both agents only edit texts or documents, whose collisions the state does not show. */
  readonly isAboutEdits: boolean
  /** Written by the second agent, and replicated to all nodes before the pair starts. */
  readonly setup: readonly Step[]
  readonly first: readonly Step[]
  readonly second: readonly Step[]
}

const mayBeRejected = { mayBeRejected: true } as const

const mail = (user: number, address: string | null): Step => set(`user-${user}`, { mail: address })
const stay = (id: number, room: number, from: number, to: number): Step => set(`stay-${id}`, { room, from, to })
const waitlist = (id: number): Step => set(`stay-${id}`, { isWaitlisted: true })
const pay = (entry: number, order: number, receipt: string): Step => set(`pay-${entry}`, { order, receipt })
const task = (project: string): Step => set('task-1', { project })
const stock = (by: number): Step => incr('stock', by)
const order = (fields: Parameters<typeof set>[1]): Step => set('order', fields)
const status = (value: string): Step => order({ status: value })
const work = workUnder('result', 'job', 'second', 1)
const noReceipt = unset('order', 'receipt')
const noOrder = remove('order')
const take = ifUnchanged(status('taken'))
const takeOver = [remove('job'), acquire('job')]
const counting = (from: number): Step[] => Array.from({ length: 10 }, (_, step) => order({ total: from + step }))

const plan = append('plan', 'Intro. Deploy on Monday. Outro.\nAda is on call.')
const friday = splice('plan', 17, 6, 'Friday')
const freeze = splice('plan', 7, 16, 'Freeze all deploys')
const onCall = splice('plan', 32, 3, 'Robert')
const preface = splice('plan', 0, 5, 'Preface')

const spec = setPath('spec', ['limits'], { cpu: 1, memory: 1 })
const limit = (name: string, value: number): Step => setPath('spec', ['limits', name], value)

// prettier-ignore
const groups: readonly Group[] = [
  {
    rules: [{ rule: 'unique', prefix: 'user-', field: 'mail' }],
    setup: [mail(1, 'one@x'), mail(2, 'two@x')],
    contradictions: [
      ['two new users with one address', [mail(3, 'a@x')], [mail(4, 'a@x')]],
      ['two users changed to one address', [mail(1, 'a@x')], [mail(2, 'a@x')]],
      ['a duplicate whose other fields changed later', [mail(3, 'a@x'), set('user-3', { age: 7 })], [mail(4, 'a@x')]],
      ['a duplicate that was changed and restored', [mail(3, 'a@x'), mail(3, 'b@x'), mail(3, 'a@x')], [mail(4, 'a@x')]],
    ],
    harmless: [
      ['different addresses', [mail(3, 'a@x')], [mail(4, 'b@x')]],
      ['one user created twice', [mail(3, 'a@x')], [mail(3, 'a@x')]],
      ['two users without an address', [mail(3, null)], [mail(4, null)]],
      ['the same address outside the prefix', [mail(3, 'a@x')], [set('guest-1', { mail: 'a@x' })]],
      ['the duplicate was changed', [mail(3, 'a@x'), mail(3, 'b@x')], [mail(4, 'a@x')]],
      ['the duplicate was deleted', [mail(3, 'a@x'), remove('user-3')], [mail(4, 'a@x')]],
      ['the later duplicate was changed', [mail(3, 'a@x')], [mail(4, 'a@x'), mail(4, 'b@x')], mayBeRejected],
    ],
  },
  {
    rules: [{ rule: 'overlap', prefix: 'stay-', by: ['room'], start: 'from', end: 'to', where: { isWaitlisted: { ne: true } } }],
    setup: [stay(1, 11, 1, 3), stay(2, 11, 6, 8)],
    contradictions: [
      ['two new stays share a night', [stay(3, 12, 1, 5)], [stay(4, 12, 4, 8)]],
      ['two stays extended into one gap', [set('stay-1', { to: 5 })], [set('stay-2', { from: 4 })]],
      ['a stay moved to a room that was booked', [stay(3, 12, 2, 4)], [set('stay-1', { room: 12 })]],
    ],
    harmless: [
      ['one stay ends as the other begins', [stay(3, 12, 1, 4)], [stay(4, 12, 4, 8)]],
      ['the same nights in different rooms', [stay(3, 12, 1, 5)], [stay(4, 13, 1, 5)]],
      ['the earlier stay was waitlisted', [stay(3, 12, 1, 5), waitlist(3)], [stay(4, 12, 4, 8)]],
      ['the later stay was waitlisted', [stay(3, 12, 1, 5)], [stay(4, 12, 4, 8), waitlist(4)], mayBeRejected],
    ],
  },
  {
    rules: [{ rule: 'check', require: { paid: { lte: { field: 'price' } } } }],
    setup: [order({ price: 100, paid: 20 })],
    contradictions: [
      ['a payment, and a lower price', [order({ paid: 80 })], [order({ price: 50 })]],
      ['a lower price, and a payment', [order({ price: 50 })], [order({ paid: 80 })]],
    ],
    harmless: [
      ['a payment of exactly the lower price', [order({ paid: 50 })], [order({ price: 50 })]],
      ['the payment was refunded', [order({ paid: 80 }), order({ paid: 0 })], [order({ price: 50 })]],
      ['the later price was raised again', [order({ paid: 80 })], [order({ price: 50 }), order({ price: 90 })], mayBeRejected],
    ],
  },
  {
    rules: [{ rule: 'effect', prefix: 'pay-', key: 'order', receipt: 'receipt' }],
    setup: [set('pay-8', { order: 8 }), set('pay-9', { order: 8 })],
    contradictions: [
      ['two receipts in two entries', [pay(1, 1, 'r1')], [pay(2, 1, 'r2')]],
      ['two receipts in one entry', [pay(1, 1, 'r1')], [pay(1, 1, 'r2')]],
      ['two receipts written after their key', [set('pay-8', { receipt: 'r1' })], [set('pay-9', { receipt: 'r2' })]],
      ['the second receipt was deleted', [pay(1, 1, 'r1')], [pay(2, 1, 'r2'), remove('pay-2')], { mayBeHeld: true }],
    ],
    harmless: [
      ['one receipt recorded in two entries', [pay(1, 1, 'r1')], [pay(2, 1, 'r1')]],
      ['receipts for different orders', [pay(1, 1, 'r1')], [pay(2, 2, 'r2')]],
      ['a receipt and an attempt without one', [pay(1, 1, 'r1')], [set('pay-2', { order: 1 })]],
    ],
  },
  {
    rules: [{ rule: 'effect', receipt: 'receipt' }],
    contradictions: [['two receipts under one entry key', [order({ receipt: 'r1' })], [order({ receipt: 'r2' })]]],
    harmless: [
      ['one receipt recorded twice', [order({ receipt: 'r1' })], [order({ receipt: 'r1' })]],
      ['a receipt and a note', [order({ receipt: 'r1' })], [order({ note: 'urgent' })]],
    ],
  },
  {
    rules: [{ rule: 'reference', prefix: 'task-', field: 'project', to: 'project-' }],
    setup: [set('project-a', { name: 'A' }), set('project-b', { name: 'B' }), set('task-2', { project: 'b' })],
    contradictions: [
      ['a child added to a deleted parent', [remove('project-a')], [task('a')]],
      ['the parent of a new child deleted', [task('a')], [remove('project-a')]],
      ['a child moved to a deleted parent', [remove('project-a')], [set('task-2', { project: 'a' })]],
    ],
    harmless: [
      ['another parent was deleted', [remove('project-a')], [task('b')]],
      ['the parent was updated', [set('project-a', { name: 'Z' })], [task('a')]],
      ['the orphan was deleted', [task('a'), remove('task-1')], [remove('project-a')]],
      ['the orphan was moved', [task('a'), task('b')], [remove('project-a')]],
      ['the parent was created again', [remove('project-a'), set('project-a', { name: 'A2' })], [task('a')]],
      ['the later orphan was deleted', [remove('project-a')], [task('a'), remove('task-1')], mayBeRejected],
    ],
  },
  {
    rules: [{ rule: 'bound', prefix: 'stock', min: 0 }],
    setup: [stock(10)],
    contradictions: [
      ['two withdrawals exceed the stock', [stock(-8)], [stock(-8)]],
      ['many withdrawals exceed the stock', [stock(-3), stock(-3), stock(-3)], [stock(-2), stock(-2)]],
    ],
    harmless: [
      ['withdrawals reach the bound exactly', [stock(-5)], [stock(-5)]],
      ['a delivery and a withdrawal', [stock(5)], [stock(-10)]],
      ['the stock was given back', [stock(-8), stock(8)], [stock(-8)]],
      ['the later withdrawal was given back', [stock(-8)], [stock(-8), stock(8)], mayBeRejected],
    ],
  },
  {
    rules: [{ rule: 'bound', keys: ['east', 'west'], max: 10 }],
    contradictions: [['the sum of two counters is too large', [incr('east', 6)], [incr('west', 6)]]],
    harmless: [['a counter outside the sum', [incr('east', 6)], [incr('north', 6)]]],
  },
  {
    rules: [{ rule: 'bound', prefix: 'booking-', together: true, field: 'seats', max: 10 }],
    contradictions: [['the sum under a prefix is too large', [set('booking-1', { seats: 6 })], [set('booking-2', { seats: 6 })]]],
    harmless: [
      ['a booking was cancelled', [set('booking-1', { seats: 6 }), remove('booking-1')], [set('booking-2', { seats: 6 })]],
    ],
  },
  {
    rules: [
      {
        rule: 'schema',
        schema: {
          if: { properties: { status: { const: 'paid' } }, required: ['status'] },
          // oxlint-disable-next-line unicorn/no-thenable -- a keyword of JSON Schema
          then: { required: ['receipt'] },
          not: { required: ['coupon', 'discount'] },
        },
      },
    ],
    setup: [order({ status: 'open', receipt: 'r1' })],
    contradictions: [
      ['a required field removed', [status('paid')], [noReceipt]],
      ['a removed field becomes required', [noReceipt], [status('paid')]],
      ['two fields that exclude each other', [order({ coupon: 'c', note: 'a' })], [order({ discount: 5, total: 9 })]],
    ],
    harmless: [
      ['unrelated fields', [status('paid')], [order({ coupon: 'c' })]],
      ['the receipt was put back', [noReceipt, order({ receipt: 'r2' })], [status('paid')]],
      ['the excluded field was removed', [order({ coupon: 'c' }), unset('order', 'coupon')], [order({ discount: 5 })]],
      ['the later removal was undone', [status('paid')], [noReceipt, order({ receipt: 'r2' })], mayBeRejected],
    ],
  },
  {
    rules: [{ rule: 'field' }],
    setup: [order({ status: 'open', total: 0 })],
    contradictions: [
      ['two values for one field', [status('packed')], [status('labelled')]],
      ['two values for a register', [assign('owner', 'ada')], [assign('owner', 'bob')]],
      ['two fields in one change', [order({ city: 'Lima', zip: 15001 })], [order({ city: 'Oslo', zip: 150 })]],
      ['a value against an object', [order({ address: 'unknown' })], [order({ address: { city: 'Oslo' } })]],
    ],
    harmless: [
      ['equal values', [status('packed')], [status('packed')]],
      ['different fields', [status('packed')], [order({ total: 9 })]],
      ['different nested fields', [order({ address: { zip: 150 } })], [order({ address: { city: 'Oslo' } })]],
      ['equal values in the end', [status('packed'), status('shipped')], [status('shipped')]],
      ['the entry was deleted on both sides', [status('packed'), noOrder], [status('labelled'), noOrder]],
    ],
  },
  {
    rules: [{ rule: 'delete' }],
    setup: [order({ status: 'open', receipt: 'r1' }), plan],
    contradictions: [
      ['a deleted entry updated', [noOrder], [status('paid')]],
      ['an updated entry deleted', [order({ status: 'paid', total: 9 })], [noOrder]],
      ['an updated field removed', [order({ receipt: 'r2' })], [noReceipt]],
      ['an edited text deleted', [friday], [remove('plan')]],
    ],
    harmless: [
      ['both deleted the entry', [noOrder], [noOrder]],
      ['another field was removed', [status('paid')], [noReceipt]],
      ['the updated entry was deleted on both sides', [status('paid'), noOrder], [noOrder]],
    ],
  },
  {
    rules: [{ rule: 'race' }],
    setup: [status('open')],
    contradictions: [
      ['two winners write one value', [take], [take]],
      ['two winners write different fields', [take], [ifUnchanged(order({ total: 9 }))]],
      ['both winners go on to finish', [take, status('done')], [take, status('done')]],
      ['both dequeue by deleting', [ifUnchanged(noOrder)], [ifUnchanged(noOrder)]],
    ],
    harmless: [
      ['different entries', [take], [ifUnchanged(set('other order', { status: 'taken' }))]],
      ['a winner and a plain write', [take], [order({ total: 9 })]],
      ['two plain deletions', [noOrder], [noOrder]],
    ],
  },
  {
    rules: [{ rule: 'claim' }],
    contradictions: [
      ['two holders', [acquire('job')], [acquire('job')]],
      ['released before it was acquired', [acquire('job'), release('job', 1)], [acquire('job')], { needsPartition: true }],
      ['expired before it was acquired', [acquire('job', 1)], [acquire('job')], { needsPartition: true }],
    ],
    harmless: [['different claims', [acquire('job')], [acquire('other job')]]],
  },
  {
    rules: [{ rule: 'claim' }],
    setup: [acquire('job')],
    contradictions: [['work after a takeover', takeOver, [work]]],
    harmless: [
      ['work before a takeover', [work], [release('job', 1), acquire('job')]],
      ['work while another claim changes hands', [acquire('other job')], [work]],
    ],
  },
  {
    rules: [{ rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] }],
    setup: [status('open')],
    contradictions: [
      ['done against cancelled', [status('done')], [status('cancelled')]],
      ['two fields in one change', [order({ status: 'done', total: 10 })], [order({ status: 'cancelled', total: 99 })]],
    ],
    harmless: [
      ['both are done', [status('done')], [status('done')]],
      ['values that do not exclude each other', [status('started')], [status('done')]],
      ['both cancelled in the end', [status('done'), status('started'), status('cancelled')], [status('cancelled')]],
      ['the excluded value was withdrawn', [status('done'), status('started')], [status('cancelled')]],
    ],
  },
  {
    rules: [
      { rule: 'transition', field: 'status', steps: { open: ['packed', 'held', 'void'], packed: ['sent', 'held'] } },
    ],
    setup: [status('open')],
    contradictions: [
      ['no step leads from one state to the other', [status('void')], [status('packed')]],
      ['a side is two steps ahead on another path', [status('packed'), status('sent')], [status('void')]],
    ],
    harmless: [
      ['the same step', [status('packed')], [status('packed')]],
      ['steps that follow each other', [status('packed')], [status('held')]],
      ['a side is one step ahead on the same path', [status('packed')], [status('packed'), status('sent')]],
    ],
  },
  {
    rules: [{ rule: 'stale' }],
    setup: [acquire('job')],
    contradictions: [['work that names its claim, after a takeover', takeOver, [derive('result', 'job')]]],
    harmless: [['work that names its claim, before a takeover', [derive('result', 'job')], takeOver]],
  },
  {
    rules: [{ rule: 'stale' }],
    setup: [status('open'), set('customer', { name: 'Ada' })],
    contradictions: [
      ['the input was changed', [order({ status: 'void', total: 0 })], [derive('invoice', 'order')]],
      ['the input was deleted', [noOrder], [derive('invoice', 'order')]],
    ],
    harmless: [
      ['another entry was changed', [set('customer', { name: 'Bob' })], [derive('invoice', 'order')]],
      ['two readers of one input', [derive('label', 'order')], [derive('invoice', 'order')]],
    ],
  },
  {
    rules: [{ rule: 'field' }],
    contradictions: [['a counter and a record', [incr('order', 1)], [order({ status: 'open', total: 1 })]]],
    harmless: [
      ['two counters', [incr('order', 1)], [incr('order', 2)]],
      ['the other type was deleted', [assign('order', 1), noOrder], [status('open')]],
    ],
  },
  {
    rules: [{ rule: 'text' }],
    setup: [plan],
    contradictions: [
      ['two rewrites of one word', [friday], [splice('plan', 17, 6, 'Sunday')]],
      ['an edit inside a rewritten sentence', [friday], [freeze]],
      // The rule promises a conflict for any two edits of one line, even if a reader would accept both.
      ['edits of different sentences of a line', [friday], [preface]],
      ['both append a sentence to a line', [append('plan', ' Ask Ada.')], [append('plan', ' Tell Bob.')]],
    ],
    harmless: [
      ['edits of different lines', [friday], [onCall]],
      ['both append a line', [append('plan', '\nAsk Ada.')], [append('plan', '\nTell Bob.')]],
    ],
  },
  {
    rules: [{ rule: 'document' }],
    setup: [spec],
    contradictions: [
      ['two values for one place', [limit('cpu', 2)], [limit('cpu', 4)]],
      ['an edited object removed', [limit('cpu', 2)], [unsetPath('spec', ['limits'])]],
    ],
    harmless: [
      ['different places', [limit('cpu', 2)], [limit('memory', 4)]],
      ['equal values', [limit('cpu', 2)], [limit('cpu', 2)]],
    ],
  },
  {
    rules: undefined,
    setup: [order({ status: 'open', total: -1 }), plan, spec],
    contradictions: [
      ['two values for one field', [status('packed')], [status('labelled')]],
      ['two fields in one change', [order({ city: 'Lima', zip: 15001 })], [order({ city: 'Oslo', zip: 150 })]],
      ['a hot key', counting(0), counting(100)],
      ['a deleted entry updated', [noOrder], [status('paid')]],
      ['an updated entry deleted', [status('paid')], [noOrder]],
      ['two holders of a claim', [acquire('job')], [acquire('job')]],
      ['overlapping edits of a text', [friday], [freeze]],
      ['two values for one place of a document', [limit('cpu', 2)], [limit('cpu', 4)]],
    ],
    harmless: [
      ['equal values', [status('packed')], [status('packed')]],
      ['different fields', [status('packed')], [order({ total: 9 })]],
      ['increments of a counter', [stock(1)], [stock(2)]],
      ['additions to a set', [addTo('tags', 'a')], [addTo('tags', 'b')]],
      ['edits of different lines', [friday], [onCall]],
      ['the entry was deleted on both sides', [status('packed'), noOrder], [status('labelled'), noOrder]],
    ],
  },
  { rules: [], harmless: [['all default rules are disabled', [status('packed')], [status('labelled')]]] },
]

export const conflictScenarios: readonly ConflictScenario[] = groups.flatMap((group) => {
  const { rules, setup = [], contradictions = [], harmless = [] } = group
  const rule = rules?.[0]?.rule ?? 'default'
  return [...contradictions, ...harmless].map((pair) => {
    const [name, first, second, traits] = pair
    const isContradiction = contradictions.includes(pair)
    const isAboutEdits = [...first, ...second].every(({ isEdit }) => isEdit)
    return { name: `${rule}: ${name}`, rule, rules, isContradiction, isAboutEdits, setup, first, second, ...traits }
  })
})
