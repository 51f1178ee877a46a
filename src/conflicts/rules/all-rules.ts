/** The table of rules. To add one, write its file and add a line here. */
import type { RuleKind } from './rule.ts'
import { bound } from './bound.ts'
import { custom } from './custom.ts'
import { deletion } from './deletion.ts'
import { documentOverlap } from './document.ts'
import { doubleClaim } from './double-claim.ts'
import { doubleEffect } from './effect.ts'
import { exclusive } from './exclusive.ts'
import { fence } from './fence.ts'
import { field } from './field.ts'
import { meaning } from './meaning.ts'
import { question } from './question.ts'
import { reference } from './reference.ts'
import { schema } from './schema.ts'
import { stale } from './stale.ts'
import { textOverlap } from './text.ts'
import { transition } from './transition.ts'
import { typesUnderOneKey } from './types.ts'
import { unique } from './unique.ts'

export const ruleKinds: readonly RuleKind[] = [
  field,
  deletion,
  doubleClaim,
  fence,
  exclusive,
  transition,
  doubleEffect,
  unique,
  bound,
  reference,
  stale,
  typesUnderOneKey,
  schema,
  custom,
  textOverlap,
  documentOverlap,
  meaning,
  question,
]

const byName = new Map(ruleKinds.map((kind) => [kind.name, kind]))

/** Undefined for a kind that only a newer version knows. */
export function ruleKind(name: string): RuleKind | undefined {
  return byName.get(name)
}
