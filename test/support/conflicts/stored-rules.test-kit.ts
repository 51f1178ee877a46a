/** Rule sets that only an earlier release could declare, and that must stay in force. */
import { encodeValue } from '../../../src/base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../../src/base/encoding/msgpack.ts'
import { asFields, type Value } from '../../../src/base/encoding/value.ts'
import {
  declareRules,
  type RuleDeclaration,
  type RuleSet,
  type RuleSetOptions,
} from '../../../src/conflicts/rule-set.ts'

/** Like `declareRules` of 0.11, which took `keep-first` and `keep-last` without `rules`. */
export function storedRules(rules: readonly RuleDeclaration[], version: number, options: RuleSetOptions): RuleSet {
  const { policies = [] } = options
  const set = declareRules(rules, version, { ...options, policies: [] })
  const stored = asFields(tryDecodeValue(set.bytes))
  const escalation = { ...asFields(stored['escalation']), policies: policies as unknown as Value }
  return {
    ...set,
    escalation: { ...set.escalation, policies: policies.map((policy) => ({ afterMs: 0, prefix: '', ...policy })) },
    bytes: encodeValue({ ...stored, escalation }).slice(),
  }
}
