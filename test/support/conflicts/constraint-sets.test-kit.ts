/** Sets of rules that constrain the fields which the agents of `disputing-agents.test-kit.ts` write. */
import type { Prng } from '../../../src/base/prng.ts'
import type { RuleDeclaration, RuleSet, RuleSetOptions } from '../../../src/conflicts/rule-set.ts'
import type { Operation } from './conflicts-in-use.test-model.ts'
import type { Observed } from './observed-values.test-model.ts'
import { storedRules } from './stored-rules.test-kit.ts'

/** The sets have the versions from this one on. An owner only raises the version, so a run that begins with one stays with them. */
export const firstConstraintVersion: number = 1_000

const prefix = 'card/'
const where = { status: { ne: 'cancelled' } }
const loser = { status: 'cancelled' }
const advice = { name: 'advice', resolution: 'accept', from: ['resolver:*'] } as const

const span = { rule: 'overlap', name: 'span', prefix, start: 'amount', end: 'seat' } as const
const order = { rule: 'check', name: 'order', prefix, require: { amount: { lte: { field: 'seat' } } } } as const
const successor = { rule: 'reference', name: 'successor', prefix, field: 'amount', to: prefix } as const

/** Neighbouring sets share a rule, give one name to different rules, or change whether a rule holds or requires a person. */
const constraintSets: readonly (readonly [readonly RuleDeclaration[], RuleSetOptions])[] = [
  [
    [
      { ...span, where, loser },
      { rule: 'bound', name: 'load', prefix, by: ['status'], field: 'amount', max: 2 },
      { ...successor, where },
    ],
    { policies: [advice, { name: 'last', resolution: 'keep-last' }] },
  ],
  [
    [
      { ...span, where, loser },
      { rule: 'unique', name: 'pair', prefix, fields: ['status', 'amount'] },
      { ...order, hold: true },
    ],
    { lastWriteWins: ['updatedAt', 'seat'], policies: [advice] },
  ],
  [
    [
      { rule: 'unique', name: 'pair', prefix, field: 'place', where, loser },
      { rule: 'bound', name: 'load', prefix, together: true, field: 'seat', max: 4, where, loser, hold: false },
      { ...order, where },
    ],
    { policies: [advice, { name: 'both', resolution: 'keep-both', afterMs: 2_000 }] },
  ],
  [
    [
      { ...span, needsPerson: true },
      { rule: 'bound', name: 'cover', prefix, by: ['place.city'], count: true, min: 1, where: { status: 'open' } },
      { ...order, needsPerson: true },
    ],
    { approvers: ['pia'], policies: [advice, { name: 'first', resolution: 'keep-first' }] },
  ],
  [
    [
      { ...span, by: ['status'], hold: true },
      { rule: 'bound', name: 'load', prefix, by: ['amount'], count: true, max: 1, where, loser, needsPerson: true },
      { ...successor, field: 'seat' },
    ],
    { approvers: ['pia'], policies: [advice] },
  ],
  [
    [
      { rule: 'unique', name: 'pair', prefix, field: 'amount', where, loser },
      { rule: 'bound', name: 'load', prefix, together: true, field: 'seat', max: 3, where, loser },
    ],
    { policies: [advice, { name: 'first', resolution: 'keep-first' }] },
  ],
]

export const constraintSetCount: number = constraintSets.length

export function constraintSetOf(version: number): RuleSet {
  const [rules, options] = constraintSets[version % constraintSets.length] as (typeof constraintSets)[number]
  return storedRules(rules, version, options)
}

/** Under these sets, most writes to a card are of the fields that the rules read. Otherwise few cards would have them all. */
export function aimAtConstraints(node: Observed, operation: Operation, random: Pick<Prng, 'below'>): Operation {
  const isConstrained = node.layer.rules.set.version >= firstConstraintVersion
  if (!isConstrained || operation.type !== 'record' || operation.op !== 'set') return operation
  const amount = random.below(3)
  const status = ['open', 'open', 'done', 'cancelled'][random.below(4)]
  const whole = { amount, seat: amount + random.below(3), status }
  const fields = [whole, whole, { amount }, { seat: random.below(3) }, { status }, undefined][random.below(6)]
  return fields === undefined ? operation : { ...operation, args: { fields } }
}
