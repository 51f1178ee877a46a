/** The registry of rule kinds. To add a kind, write its file and list it here. */
import { field } from './field.ts'
import { deletion } from './deletion.ts'
import { race, rivalDecisions } from './race.ts'
import { schema } from './schema.ts'
import { reference } from './reference.ts'
import { doubleClaim } from './double-claim.ts'
import { stale } from './stale-premise.ts'
import { textOverlap } from './text.ts'
import { exclusive, transition } from './transition.ts'
import { doubleEffect } from './duplicate-effect.ts'
import { unique } from './unique.ts'
import { overlap } from './overlap.ts'
import { recordCheck } from './check.ts'
import { bound } from './bounded-sum.ts'
import { documentOverlap } from './document.ts'
import { meaning, raised } from './meaning.ts'
import { question } from './task-escalation.ts'
import type { RuleKind } from './rule-interface.ts'
import { deletedSpace } from './deleted-space.ts'

export const ruleKinds = [
  field,
  deletion,
  race,
  doubleClaim,
  stale,
  textOverlap,
  exclusive,
  transition,
  doubleEffect,
  unique,
  overlap,
  bound,
  recordCheck,
  reference,
  schema,
  documentOverlap,
  meaning,
  question,
] as const

const byName = new Map<string, RuleKind>(ruleKinds.map((kind) => [kind.name, kind]))

/** Returns undefined for a kind that only a newer version knows. */
export function ruleKind(name: string): RuleKind | undefined {
  return byName.get(name)
}

/** The kinds of conflict that need no rule, and cannot be declared. A policy can name them. */
export const builtInKinds: readonly RuleKind[] = [raised, deletedSpace, rivalDecisions]
