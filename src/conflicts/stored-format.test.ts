/** Cases, rule sets and audit lines are stored, replicated and hashed, so they must keep the names of version 0.3. */
import { expect, test } from 'vitest'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { decodeValue } from '../base/encoding/msgpack.ts'
import type { Value } from '../base/encoding/value.ts'
import { begin, fieldRule, set } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { auditLines, auditPages } from './record/audit-log.ts'
import { auditEventName } from './record/case-events.ts'
import { dotCellAt } from './record/case-paths.ts'
import { decodeEscalation } from './resolve/escalation-policy-codec.ts'
import { declareRules } from './rule-set.ts'

test('a rule set stores its escalation policy under the names of version 0.3', () => {
  const declaration = {
    approvers: ['ada'],
    due: { high: 1_000 },
    policies: [{ name: 'newest', resolution: 'keep-last' }],
  } as const
  const { bytes, escalation } = declareRules([{ rule: 'field' }], 2, declaration)
  const stored = {
    version: 2,
    rules: [{ rule: 'field', name: 'field', judged: 1 }],
    workflow: { people: ['ada'], due: { high: 1_000 }, policies: [{ name: 'newest', settle: 'keep-last' }] },
  }
  expect([...bytes]).toEqual([...encodeValue(stored)])
  expect(decodeEscalation(stored)).toEqual(declaration)
  expect(escalation).toMatchObject({ approvers: ['ada'], policies: [{ resolution: 'keep-last' }] })
})

test('branches, decisions and audit lines are stored under the names of version 0.3', () => {
  const [history, left, right] = begin(fieldRule)
  set('k', { a: 1, b: 1 })(left)
  set('k', { a: 2, c: 2 })(right)
  history.heal()
  left.resolve(left.ids()[0] as string, { kind: 'keep-both' })
  left.commit()

  const writes = history.written.flatMap(({ delta }) => delta.writes)
  const fieldsOf = (prefix: string, kind: string): string[] => {
    const write = writes.find(({ key, path }) => key.startsWith(prefix) && dotCellAt(path)?.kind === kind)
    return Object.keys(decodeValue(write?.value as Uint8Array) as Record<string, Value>).sort()
  }
  expect(fieldsOf('\u0000case/', 'branch')).toEqual(['agent', 'beside', 'news', 'parts', 'reason', 'time'])
  const decision = ['agent', 'kind', 'over', 'reason', 'revision', 'seen', 'settles', 'time']
  expect(fieldsOf('\u0000case/', 'decision')).toEqual(decision)
  expect(fieldsOf('\u0000thread/', 'decision')).toEqual(['case', 'over'])

  const lines = left.rows.list(auditPages()).flatMap(([key, page]) => [...auditLines(key, page)])
  expect(lines.at(-1)).toMatchObject({ what: 'settled', details: { kind: 'keep-both', settles: { length: 2 } } })
  expect(auditEventName('extended')).toBe('grown')
})
