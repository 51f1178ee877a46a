/** The registry of rule kinds. To add a kind, write its file and list it here. */
import type { RuleKind } from './rule-interface.ts'
import { bound } from './bounded-sum.ts'
import { deletion } from './deletion.ts'
import { documentOverlap } from './document.ts'
import { doubleClaim } from './double-claim.ts'
import { doubleEffect } from './duplicate-effect.ts'
import { exclusive } from './incompatible-values.ts'
import { fence } from './fence.ts'
import { field } from './field.ts'
import { meaning } from './meaning.ts'
import { question } from './task-escalation.ts'
import { reference } from './reference.ts'
import { schema } from './schema.ts'
import { stale } from './stale-read.ts'
import { textOverlap } from './text.ts'
import { transition } from './transition.ts'
import { typesUnderOneKey } from './type-mismatch.ts'
import { unique } from './unique.ts'

export const ruleKinds = [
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
  textOverlap,
  documentOverlap,
  meaning,
  question,
] as const

const byName = new Map<string, RuleKind>(ruleKinds.map((kind) => [kind.name, kind]))

/** Returns undefined for a kind that only a newer version knows. */
export function ruleKind(name: string): RuleKind | undefined {
  return byName.get(name)
}
