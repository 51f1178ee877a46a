/**
 * Three-way comparison of one external resource with its desired state. Several providers may know the resource. Each
 * field has one authority: a provider, or the desired-state record. The baseline, which holds the values that all sides
 * last agreed on, shows which side has changed.
 */
import type { Value, Fields } from '../../src/base/value.ts'
import { isEqual, isDestructive, isSameDifference, desiredSource } from '../../src/tasks/drift/difference.ts'
import type {
  Difference,
  Found,
  RecordedState,
  Observation,
  DriftRules,
  Triage,
} from '../../src/tasks/drift/difference.ts'
import { followPrefix, keepAnswers } from '../../src/tasks/drift/answers.ts'
import { referenceOf, type Reference } from './reference.ts'

export function compare(
  desired: Fields | undefined,
  observations: Readonly<Record<string, Observation>>,
  recorded: RecordedState,
  rules: DriftRules,
  nowMs: number,
  id?: string,
): Pick<RecordedState, 'drift' | 'agreed'> {
  const comparison = new Comparison(desired, observations, recorded, rules, nowMs, id)
  return { drift: comparison.drift, agreed: comparison.agreed() }
}

/** Returns the sides whose state determines whether this difference exists. */
export function evidenceSources(
  { class: kind, system, to = {} }: Pick<Difference, 'class' | 'system' | 'to'>,
  { authority }: Pick<DriftRules, 'authority'>,
): readonly string[] {
  const fields = kind === 'missing' || kind === 'extra' ? ['exists'] : Object.keys(to)
  return [system, ...fields.map((field) => authority(field) ?? system)]
}

/**
 * Returns how long a difference may take to resolve by itself. A provider may not list a resource for a while after
 * creating it.
 */
export function lagMs(
  { class: kind, system, thing }: Pick<Difference, 'class' | 'system' | 'thing'>,
  { graceMs, showsAfterMs }: Pick<DriftRules, 'graceMs' | 'showsAfterMs'>,
): number {
  return kind === 'missing' && thing !== undefined ? showsAfterMs(system) : graceMs
}

type NewDifference = Omit<Difference, 'since' | 'triage' | 'leftAlone'> & { readonly triage?: Triage }

/** Maximum number of resources named in one message. Untuned: about one screen. */
const maxNamedResources = 10

class Comparison {
  readonly drift: Difference[] = []
  /** The id of the desired resource, if ownership is to be checked. */
  readonly #id: string | undefined
  readonly #desired: Fields | undefined
  readonly #observations: Readonly<Record<string, Observation>>
  readonly #recorded: RecordedState
  readonly #rules: DriftRules
  readonly #nowMs: number
  readonly #reference: Reference
  /** The side that is the authority on whether the resource exists. */
  readonly #existenceAuthority: string
  readonly #shouldExist: boolean | undefined

  constructor(
    desired: Fields | undefined,
    observations: Readonly<Record<string, Observation>>,
    recorded: RecordedState,
    rules: DriftRules,
    nowMs: number,
    id: string | undefined,
  ) {
    this.#id = id
    this.#desired = desired
    this.#observations = this.#withoutQuarantine(observations)
    this.#recorded = recorded
    this.#rules = rules
    this.#nowMs = nowMs
    this.#reference = referenceOf(desired, this.#observations, recorded.agreed, rules.authority)
    this.#existenceAuthority = rules.authority('exists') ?? desiredSource
    // Draw no conclusion from a resource whose owner is unknown.
    const isUnowned = this.#observations[this.#existenceAuthority]?.found.some(
      (resource) => resource.of === undefined && recorded.links[this.#existenceAuthority] !== resource.id,
    )
    this.#shouldExist =
      desired === undefined && isUnowned === true ? undefined : this.#existsIn(this.#existenceAuthority)
    for (const system of Object.keys(observations).sort())
      this.#compareProvider(system, this.#observations[system] as Observation)
    this.#reportQuarantine(observations)
    if (this.#existenceAuthority !== desiredSource) this.#checkRecord()
    if (desired !== undefined) this.#compareFields(desiredSource, desired)
    this.#reportDisputes()
    for (const before of recorded.drift) this.#keepUnproven(before)
  }

  #withoutQuarantine(observations: Readonly<Record<string, Observation>>): Readonly<Record<string, Observation>> {
    if (!hasQuarantine(observations)) return observations
    const entries = Object.entries(observations).map(([system, { found, isComplete }]) => {
      return [system, { found: found.filter((resource) => !isQuarantined(resource)), isComplete }] as const
    })
    return Object.fromEntries(entries)
  }

  #reportQuarantine(observations: Readonly<Record<string, Observation>>): void {
    // Fast path: most resources are not quarantined, and there may be very many.
    if (this.#observations === observations) return
    for (const [system, { found }] of Object.entries(observations)) {
      const ids = found.filter(isQuarantined).map(({ id }) => id)
      if (ids.length === 0) continue
      const why = `${namesOf(ids)} in ${system} was stopped, and is kept until somebody has looked at it`
      this.#add({ class: 'quarantined', system, thing: ids[0] ?? '', confidence: 1, why })
    }
  }

  /** Reports all disputed fields as one difference, because they raise one question: which side is right? */
  #reportDisputes(): void {
    const { disputes } = this.#reference
    if (disputes.length === 0) return
    const reasons = disputes.map(({ field, sides }) => {
      const changes = sides.map(({ system, value }) => `${sideText(system)} to ${valueText(value)}`).join(' and in ')
      return `nobody is the authority for ${field}, and it changed in ${changes}`
    })
    const systems = [...new Set(disputes.flatMap(({ sides }) => sides.map(({ system }) => system)))]
    this.#add({
      class: 'unclear',
      system: systems[0] ?? desiredSource,
      triage: 'danger',
      confidence: 0.3,
      why: reasons.join('; '),
      answers: systems.map((system) => followPrefix + system),
    })
  }

  /** Retains an earlier difference while a provider that it depends on cannot be observed. No repair is made for it. */
  #keepUnproven({ leftAlone: _before, triage, ...before }: Difference): void {
    const isUnproven = evidenceSources(before, this.#rules).some(
      (system) => Object.hasOwn(this.#observations, system) && !this.#isObserved(system),
    )
    const isReplaced = this.drift.some((now) => now.class === before.class && now.system === before.system)
    if (!isUnproven || isReplaced) return
    this.#add({ ...before, ...(triage !== 'lag' && { triage }), confidence: 0.3 })
  }

  #add(difference: NewDifference, graceMs: number = lagMs(difference, this.#rules)): void {
    const before = this.#recorded.drift.find((other) => isSameDifference(difference, other))
    // A start time in the future comes from a clock that was wrong.
    const since = Math.min(before?.since ?? this.#nowMs, this.#nowMs)
    // A single observation never causes a removal or a restart.
    const isYoung = this.#nowMs - since < graceMs || (before === undefined && isDestructive(difference.would))
    const triage = difference.triage ?? (isYoung ? 'lag' : 'drift')
    // A decision applies only to the description that its author read.
    const { question, answer } = before?.why === difference.why ? before : {}
    this.drift.push({
      ...difference,
      triage,
      since,
      ...(question !== undefined && { question }),
      ...(answer !== undefined && { answer }),
    })
  }

  /**
   * Returns the earliest time at which an unrecorded resource may be removed. Returns undefined if the resource was
   * already recorded, for example because Skein created it.
   */
  #removableAt(system: string, { id, bornMs = this.#nowMs }: Found): number | undefined {
    if (this.#recorded.links[system] === id) return undefined
    const before = this.#recorded.drift.find(
      (difference) => difference.class === 'extra' && difference.system === system && difference.thing === id,
    )
    if (before !== undefined) return before.notBefore
    const wasThere = this.#recorded.looks[system]?.some((resource) => resource.id === id) === true
    return wasThere ? undefined : bornMs + this.#rules.leastAgeMs
  }

  #notBefore(atMs: number | undefined): Pick<Difference, 'notBefore'> {
    return atMs !== undefined && atMs > this.#nowMs ? { notBefore: atMs } : {}
  }

  /** Reports whether the resource exists on one side, or undefined if that is unknown. */
  #existsIn(system: string): boolean | undefined {
    if (system === desiredSource) return this.#desired !== undefined
    return this.#isObserved(system) ? (this.#observations[system]?.found.length ?? 0) > 0 : undefined
  }

  #isObserved(system: string): boolean {
    const observation = this.#observations[system]
    return observation !== undefined && (observation.found.length > 0 || observation.isComplete)
  }

  #compareProvider(system: string, { found, isComplete }: Observation): void {
    const [thing] = found
    const authority = sideText(this.#existenceAuthority)
    if (thing === undefined) {
      if (!isComplete || this.#shouldExist !== true || system === this.#existenceAuthority) return
      const why = `${authority} has it, and ${system} does not`
      const externalId = this.#recorded.links[system]
      return this.#add({
        class: 'missing',
        system,
        would: 'create',
        to: this.#reference.values,
        ...(externalId !== undefined && { thing: externalId }),
        confidence: 1,
        why,
      })
    }
    if (found.length > 1) {
      // Sort the ids, because providers list in any order and a decision applies only to the description that its
      // author read.
      const why = `${system} has it ${found.length} times: ${namesOf(found.map(({ id }) => id).sort())}`
      // Two resources with the same creation time may be one resource under two names, and removing either would remove
      // it.
      const creationTimes = new Set(found.flatMap(({ bornMs }) => bornMs ?? []))
      const answers = creationTimes.size === found.length ? keepAnswers : []
      return this.#add({ class: 'duplicate', system, triage: 'danger', confidence: 1, why, answers })
    }
    const externalId = this.#recorded.links[system]
    if (externalId === thing.id && thing.of !== undefined && thing.of !== this.#id && this.#id !== undefined) {
      const why = `${thing.id} in ${system} belongs to ${thing.of} by its tag, and to ${this.#id} by the record`
      return this.#add({ class: 'unclear', system, triage: 'danger', thing: thing.id, confidence: 0.3, why })
    }
    // An untagged resource is never removed, even if Skein created it, because another owner may have taken it over.
    if (thing.of === undefined && (externalId !== thing.id || this.#shouldExist === false)) {
      const resemblance = this.#desired === undefined || this.#id === undefined ? '' : `looks like ${this.#id}, and `
      const why = `${thing.id} in ${system} ${resemblance}has no tag that says to whom it belongs`
      return this.#add({ class: 'unowned', system, triage: 'unowned', thing: thing.id, confidence: 0.3, why })
    }
    if (this.#shouldExist === false) {
      const why = `${system} has it, and ${authority} does not`
      const notBefore = this.#removableAt(system, thing)
      return this.#add({
        class: 'extra',
        system,
        would: 'remove',
        from: thing.fields,
        thing: thing.id,
        confidence: 1,
        why,
        ...this.#notBefore(notBefore),
        ...lossOf(thing),
      })
    }
    if (externalId !== thing.id) {
      const why = `${system} calls it ${thing.id}, ${externalId === undefined ? 'which is not on record' : `and the record ${externalId}`}`
      this.#add({ class: 'unlinked', system, would: 'link', thing: thing.id, confidence: 1, why })
    }
    this.#compareFields(system, thing.fields, thing)
    this.#checkActivity(system, thing)
  }

  /** Compares the fields of one side with the authoritative values. */
  #compareFields(system: string, fields: Fields, thing?: Found): void {
    const { values, sourceOf, confidenceOf } = this.#reference
    const differing = Object.keys(fields).filter(
      (field) => Object.hasOwn(values, field) && sourceOf(field) !== system && !isEqual(fields[field], values[field]),
    )
    if (differing.length === 0) return
    const isOutside =
      system !== desiredSource && differing.every((field) => isEqual(this.#recorded.agreed[field], values[field]))
    const reasons = differing.map((field) => {
      const here = `${field} is ${valueText(fields[field])} in ${sideText(system)}`
      return `${here}, and ${valueText(values[field])} in ${sideText(sourceOf(field))}`
    })
    this.#add({
      class: 'different',
      system,
      would: system === desiredSource ? 'import' : 'update',
      to: pick(values, differing),
      from: pick(fields, differing),
      ...(thing !== undefined && { thing: thing.id }),
      ...(isOutside && { isOutside }),
      confidence: Math.min(...differing.map(confidenceOf)),
      why: `${reasons.join('; ')}${isOutside ? '; it was changed outside' : ''}`,
      ...(thing !== undefined && lossOf(thing)),
    })
  }

  #checkActivity(system: string, { id, activity, bornMs }: Found): void {
    if (activity === undefined) return
    const { seenMs, movedMs = 0, isBusy = false, ifStuck = 'restart' } = activity
    const { graceMs, stuckMs, leastAgeMs } = this.#rules
    if (this.#nowMs - Math.max(seenMs ?? 0, movedMs) <= stuckMs) return
    // Quote the threshold rather than the elapsed time, which would change the text with every observation.
    const why = `${system} has seen no sign of life and no progress for more than ${stuckMs / 1_000} s`
    // A long tool call looks the same, and a restart would lose its work.
    const verdict = isBusy
      ? { why: `${why}, but it is in the middle of something`, confidence: 0.6 }
      : { why, would: ifStuck, confidence: 1 }
    const notBefore = ifStuck === 'remove' ? (bornMs ?? movedMs) + leastAgeMs : undefined
    // If the time of the last activity is unknown, count from the first observation that found it stuck.
    this.#add(
      { class: 'stuck', system, thing: id, ...verdict, ...this.#notBefore(notBefore) },
      seenMs === 0 ? stuckMs : graceMs,
    )
  }

  /** A provider is the authority on existence, so the desired-state record must follow it. */
  #checkRecord(): void {
    const [exists, shouldExist] = [this.#desired !== undefined, this.#shouldExist]
    if (shouldExist === undefined || exists === shouldExist) return
    const [system, authority] = [desiredSource, this.#existenceAuthority]
    if (shouldExist) {
      const why = `${authority} has it, and it is not on record`
      this.#add({ class: 'missing', system, would: 'import', to: this.#reference.values, confidence: 1, why })
    } else
      this.#add({
        class: 'extra',
        system,
        would: 'remove',
        confidence: 1,
        why: `${authority} does not have it any more`,
      })
  }

  /**
   * Returns the new baseline: the current value of each field on which all sides agree, and the previous baseline for
   * the others.
   */
  agreed(): Fields {
    const sides = [this.#desired, ...Object.values(this.#observations).map(({ found }) => found[0]?.fields)]
    const agreed: Record<string, Value> = { ...this.#recorded.agreed }
    for (const field of new Set(sides.flatMap((fields) => Object.keys(fields ?? {})))) {
      const values = sides.flatMap((fields) => (fields?.[field] === undefined ? [] : [fields[field]]))
      if (values.every((value) => isEqual(value, values[0]))) agreed[field] = values[0] as Value
    }
    return agreed
  }
}

/** Escalates a repair that would lose data, so that it needs an operator's approval. */
function lossOf({ loss }: Found): Partial<Pick<Difference, 'triage' | 'why'>> {
  return loss === undefined ? {} : { triage: 'danger', why: loss }
}

function hasQuarantine(observations: Readonly<Record<string, Observation>>): boolean {
  for (const system in observations) if (observations[system]?.found.some(isQuarantined) === true) return true
  return false
}

function isQuarantined(resource: Found): boolean {
  return resource.isQuarantined === true
}

function namesOf(ids: readonly string[]): string {
  return `${ids.slice(0, maxNamedResources).join(', ')}${ids.length > maxNamedResources ? ' and more' : ''}`
}

function pick(fields: Fields, names: readonly string[]): Fields {
  return Object.fromEntries(names.map((name) => [name, fields[name] ?? null]))
}

function sideText(system: string): string {
  return system === desiredSource ? 'the record' : system
}

function valueText(value: Value | undefined): string {
  return value === undefined ? 'nothing' : typeof value === 'string' ? value : JSON.stringify(value)
}
