/** Mistakes in a space definition. Each must fail to compile, and must also be rejected at run time. */
import { expect, test } from 'vitest'
import { z } from 'zod'
import { defineSpace } from './define-space.ts'
import { openNode } from './open.ts'

const values = [['paid', 'cancelled']]
const Order = z.object({ status: z.string(), receipt: z.string().optional() })
const schemas = {
  'order/': Order,
  'order/draft/': z.object({ note: z.string() }),
  'user/': z.object({ email: z.string() }),
  'ledger/': { log: z.object({ payment: z.string() }) },
  'any/': z.looseObject({}),
}

test('a misspelt rule or setting is rejected, with the nearest name', () => {
  // @ts-expect-error Misspelt rule.
  expect(() => defineSpace({ rules: [{ rule: 'exclusiv', values }] })).toThrow(
    /^rules\[0\]\.rule must be .* Did you mean exclusive\?$/,
  )
  // @ts-expect-error No `values`.
  expect(() => defineSpace({ rules: [{ rule: 'field' }, { rule: 'exclusive' }] })).toThrow('rules[1].values is missing')
  // @ts-expect-error Misspelt setting.
  expect(() => defineSpace({ rules: [{ rule: 'exclusive', values, feild: 'status' }] })).toThrow('Did you mean field?')
  // @ts-expect-error A setting of another rule.
  expect(() => defineSpace({ rules: [{ rule: 'field', values }] })).toThrow('rules[0].values is not a known field')
  // @ts-expect-error Not a list of groups.
  expect(() => defineSpace({ rules: [{ rule: 'exclusive', values: ['a', 'b'] }] })).toThrow('values[0] must be a list')
  // @ts-expect-error Misspelt option.
  expect(() => defineSpace({ rules: [], aprovers: ['ada'] })).toThrow('Did you mean approvers?')
  // @ts-expect-error Misspelt type.
  expect(() => defineSpace({ schemas: { 'a/': { lgo: Order } } })).toThrow('Did you mean log?')
})

test('a rule must name fields that the schemas of its keys have', () => {
  expect(() =>
    // @ts-expect-error Misspelt field.
    defineSpace({ schemas, rules: [{ rule: 'exclusive', prefix: 'order/', field: 'staus', values }] }),
  ).toThrow('rules[0].field must name a field of a schema for the prefix order/, not staus. Did you mean status?')
  expect(() =>
    // @ts-expect-error Misspelt field.
    defineSpace({ schemas, rules: [{ rule: 'delete' }, { rule: 'effect', prefix: 'order/7', receipt: 'reciept' }] }),
  ).toThrow('Did you mean receipt?')
  expect(() =>
    // @ts-expect-error A field of another prefix.
    defineSpace({ schemas, rules: [{ rule: 'field', prefix: 'user/', fields: ['email', 'status'] }] }),
  ).toThrow('not status. Known: email')
  // @ts-expect-error A field of a shorter prefix.
  expect(() => defineSpace({ schemas, rules: [{ rule: 'unique', prefix: 'order/draft/', field: 'status' }] })).toThrow(
    'Known: note',
  )
  // @ts-expect-error Misspelt field, in a rule for all keys.
  expect(() => defineSpace({ schema: Order, rules: [{ rule: 'unique', field: 'reciept' }] })).toThrow(
    'Did you mean receipt?',
  )
})

test('the fields of groups, ranges and filters are checked too, at any depth', () => {
  const schema = z.object({
    room: z.number(),
    stay: z.object({ from: z.string(), to: z.string() }),
    status: z.string(),
  })
  const where = { status: { ne: 'cancelled' } }
  const range = { rule: 'overlap', start: 'stay.from', end: 'stay.to' } as const
  const { rules } = defineSpace({
    schema,
    rules: [
      { ...range, by: ['room'], where },
      { rule: 'unique', fields: ['room', 'stay.from'], where },
      { rule: 'bound', by: ['room'], count: true, max: 1, where },
      { rule: 'check', require: { 'stay.to': { gt: { field: 'stay.from' } }, room: { gte: 1 } }, where },
    ],
  })
  expect(rules?.declared).toHaveLength(4)
  // @ts-expect-error Misspelt nested field.
  expect(() => defineSpace({ schema, rules: [{ ...range, end: 'stay.too' }] })).toThrow('Did you mean to?')
  // @ts-expect-error Misspelt field of a group.
  expect(() => defineSpace({ schema, rules: [{ ...range, by: ['rom'] }] })).toThrow('Did you mean room?')
  const misspelt = { room: 1, staus: 'booked' }
  // @ts-expect-error Misspelt field of a filter that is not written in place.
  expect(() => defineSpace({ schema, rules: [{ ...range, where: misspelt }] })).toThrow('Did you mean status?')
  // @ts-expect-error Misspelt field of a requirement.
  expect(() => defineSpace({ schema, rules: [{ rule: 'check', require: { rom: { gt: 0 } } }] })).toThrow('not rom')
  expect(() =>
    // @ts-expect-error Misspelt operand.
    defineSpace({ schema, rules: [{ rule: 'check', require: { 'stay.to': { gt: { field: 'stay.form' } } } }] }),
  ).toThrow('Did you mean from?')
})

test('a rule may name a field of any schema under its prefix, and any field where there is no schema', () => {
  const { rules } = defineSpace({
    schemas,
    rules: [
      { rule: 'field', name: 'orders', prefix: 'order/', fields: ['status', 'note'] },
      { rule: 'effect', prefix: 'ledger/', receipt: 'payment' },
      { rule: 'unique', prefix: 'other/', field: 'whatever' },
      { rule: 'bound', prefix: 'any/', max: 1, field: 'whatever' },
    ],
  })
  expect(rules?.declared).toHaveLength(4)
})

test('only a default rule can be disabled, and lastWriteWins must name fields of the schema', () => {
  // @ts-expect-error Not a default rule.
  expect(() => defineSpace({ disable: ['unique'] })).toThrow('disable[0] must be')
  expect(() => defineSpace({ schema: Order, lastWriteWins: ['staus'] })).toThrow('Did you mean status?')
  expect(defineSpace({ schema: Order, lastWriteWins: ['status'] }).rules?.lastWriteWins).toEqual(['status'])
})

test('a definition may index a field that its own schema adds', async () => {
  await using node = await openNode({ memory: true })
  node.space('jobs', defineSpace({ schema: z.object({ title: z.string() }) }))
  const schema = z.object({ title: z.string(), status: z.string() })
  const jobs = node.space('jobs', defineSpace({ schema, indexes: [{ fields: ['status'] }] }))
  expect(await jobs.indexes()).toMatchObject([{ fields: ['status'] }])
})
