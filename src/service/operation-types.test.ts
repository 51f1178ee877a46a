/**
 * The compiler checks operations and their callers. If it stops doing so, an expected error is missing, and `npm run
 * check` fails.
 */
import { expect, test } from 'vitest'
import type { ResponseOf, CallInput } from './operation-types.ts'
import { operation } from './operation.ts'
import { object, string } from '../base/schema.ts'

test('an operation must respond according to its schema', () => {
  const row = {
    summary: '',
    permission: 'any',
    repeat: 'read',
    parameters: object({}),
    response: object({ name: string }),
    codes: [],
  } as const
  const definitions = [
    operation({ ...row, run: () => ({ name: 'ada' }) }),
    // @ts-expect-error The name must be a string.
    operation({ ...row, run: () => ({ name: 1 }) }),
    // @ts-expect-error The name is missing.
    operation({ ...row, run: () => ({}) }),
    // @ts-expect-error The schema lacks `age`, so the registry rejects this operation.
    operation({ ...row, run: () => ({ name: 'ada', age: 36 }) })['~types'],
  ]
  expect(definitions).toHaveLength(4)
})

test('callers are checked against the name, arguments and response fields of an operation', () => {
  const inputs: CallInput<'task'>[] = [
    { space: 'fleet', task: 'review/40', waitMs: undefined },
    // @ts-expect-error The task is missing.
    { space: 'fleet' },
    // @ts-expect-error `wait` is not known.
    { space: 'fleet', task: 'review/40', wait: 1 },
  ]
  const state = (response: ResponseOf<'task'>): string => response.state
  // @ts-expect-error The response has no `stat`.
  const wrong = (response: ResponseOf<'task'>): unknown => response.stat
  // @ts-expect-error No operation has this name.
  const unknown = (response: ResponseOf<'tasc'>): unknown => response
  expect([...inputs, state, wrong, unknown]).toHaveLength(6)
})
