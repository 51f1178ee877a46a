/** How urgent a conflict is. A snooze or a notification stores this, and no longer applies once the conflict exceeds it. */
import { asFields, type Value } from '../../base/encoding/value.ts'
import { severities, type Severity } from '../rules/rule-interface.ts'

export type Urgency = {
  readonly severity: Severity
  readonly hold: boolean
  readonly needsPerson: boolean
}

export function urgencyOf({ severity, hold, needsPerson }: Urgency): Urgency {
  return { severity, hold, needsPerson }
}

/** Reports whether `a` exceeds `b` in any one respect. Each of two urgencies may therefore exceed the other. */
export function isMoreUrgent(a: Urgency, b: Urgency): boolean {
  const isMoreSevere = severities.indexOf(a.severity) > severities.indexOf(b.severity)
  return isMoreSevere || (a.hold && !b.hold) || (a.needsPerson && !b.needsPerson)
}

/** Reports whether a conflict is more urgent than a stored scope. What 0.10 wrote has no scope, and is never exceeded. */
export function exceedsUrgency(conflict: Urgency, scope: Value | undefined): boolean {
  if (scope === undefined) return false
  const { severity, hold, needsPerson } = asFields(scope)
  return isMoreUrgent(conflict, {
    severity: severity as Severity,
    hold: hold === true,
    needsPerson: needsPerson === true,
  })
}
