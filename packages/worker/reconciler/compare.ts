/**
 * Finds the differences between one external resource and its desired state. Several sides can hold a value for a
 * field: the desired-state record, and each provider that knows the resource. When they disagree, the correct value is
 * that of the field's authority. The baseline holds the values that all sides last agreed on, and tells which has changed.
 *
 * Do not reword any `reason`: its text is part of the stored format. An operator's decision applies only while the
 * reason is unchanged, and the reason is hashed into the id of the escalation.
 */
import type { Fields, Value } from '@skein/core/base'
import type { Difference, DriftClass, Triage } from '@skein/core/tasks'
import { keepDecisions } from './decisions.ts'
import {
  desiredSource,
  followsRecord,
  isDestructive,
  isEqual,
  isSameDifference,
  isAsDesired,
  type DriftRules,
  type Observation,
  type ObservedResource,
  type RecordedState,
} from './resource-types.ts'

export function compare(
  desired: Fields | undefined,
  observations: Readonly<Record<string, Observation>>,
  recorded: RecordedState,
  rules: DriftRules,
  nowMs: number,
  id?: string,
): Pick<RecordedState, 'drift' | 'baseline'> {
  const comparison = new Comparison(desired, observations, recorded, rules, nowMs, id)
  return { drift: comparison.drift, baseline: comparison.baseline() }
}

/** Returns the sides (providers, or the desired-state record) whose state determines whether this difference exists. */
export function evidenceSources(
  { class: kind, adapter, to = {} }: Pick<Difference, 'class' | 'adapter' | 'to'>,
  { authority }: Pick<DriftRules, 'authority'>,
): readonly string[] {
  const fields = kind === 'missing' || kind === 'extra' ? ['exists'] : Object.keys(to)
  return [adapter, ...fields.map((field) => authority(field))]
}

/**
 * Returns how long a new difference is treated as lag, that is, as likely to resolve by itself. This is normally
 * `graceMs`. If a resource is missing although the provider's id for it is recorded, the provider's visibility delay
 * applies instead, because the provider may not list a new resource at once.
 */
export function lagMs(
  { class: kind, adapter, externalId }: Pick<Difference, 'class' | 'adapter' | 'externalId'>,
  { graceMs, visibleAfterMs }: Pick<DriftRules, 'graceMs' | 'visibleAfterMs'>,
): number {
  return kind === 'missing' && externalId !== undefined ? visibleAfterMs(adapter) : graceMs
}

type NewDifference = Omit<Difference, 'since' | 'triage' | 'skipReason'> & { readonly triage?: Triage }

/** Maximum number of resources named in one message. They fill about one screen. */
const maxNamedResources = 10

/** The classes of difference that only a desired resource has. */
const classesOfDesired: readonly DriftClass[] = ['missing', 'different', 'unlinked', 'stuck']

class Comparison {
  readonly drift: Difference[] = []
  /**
   * The resource's desired-state id. If undefined, the comparison does not check whether the provider's resources are
   * tagged with this id.
   */
  readonly #id: string | undefined
  readonly #desired: Fields | undefined
  readonly #observations: Readonly<Record<string, Observation>>
  readonly #recorded: RecordedState
  readonly #rules: DriftRules
  readonly #nowMs: number
  /** The value of each field at its authority. */
  readonly #values: Fields
  /** The provider, or the desired-state record, that is the authority on whether the resource should exist. */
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
    this.#values = authoritativeValues(desired, this.#observations, rules)
    this.#existenceAuthority = rules.authority('exists')
    // One side is configured to decide whether the resource should exist. If that side is a provider, look at what it
    // lists. A listed resource that has no tag and no recorded id may belong to another owner, so it does not prove
    // that this resource should exist.
    const isUnowned = this.#observations[this.#existenceAuthority]?.resources.some(
      (resource) => resource.desiredId === undefined && recorded.externalIds[this.#existenceAuthority] !== resource.id,
    )
    this.#shouldExist =
      desired === undefined && isUnowned === true ? undefined : this.#existsIn(this.#existenceAuthority)
    for (const adapter of Object.keys(observations).sort())
      this.#compareProvider(adapter, this.#observations[adapter] as Observation)
    this.#reportQuarantine(observations)
    if (this.#existenceAuthority !== desiredSource) this.#checkRecord()
    if (desired !== undefined) this.#compareFields(desiredSource, desired)
    for (const before of recorded.drift) this.#keepUnproven(before)
  }

  #withoutQuarantine(observations: Readonly<Record<string, Observation>>): Readonly<Record<string, Observation>> {
    if (!hasQuarantine(observations)) return observations
    const entries = Object.entries(observations).map(([adapter, { resources, isComplete }]) => {
      return [adapter, { resources: resources.filter((resource) => !isQuarantined(resource)), isComplete }] as const
    })
    return Object.fromEntries(entries)
  }

  #reportQuarantine(observations: Readonly<Record<string, Observation>>): void {
    // Fast path: most resources are not quarantined, and there may be very many.
    if (this.#observations === observations) return
    for (const [adapter, { resources }] of Object.entries(observations)) {
      const ids = resources.filter(isQuarantined).map(({ id }) => id)
      if (ids.length === 0) continue
      const reason = `${namesOf(ids)} in ${adapter} was stopped, and is kept until somebody has looked at it`
      this.#add({ class: 'quarantined', adapter, externalId: ids[0] ?? '', confidence: 1, reason })
    }
  }

  /**
   * Carries an earlier difference forward if a provider that it depends on could not be observed this time. The
   * difference gets a lower confidence, so that it is not repaired until it has been observed again.
   */
  #keepUnproven({ skipReason: _before, triage, ...before }: Difference): void {
    const isUnproven = evidenceSources(before, this.#rules).some(
      (adapter) => Object.hasOwn(this.#observations, adapter) && !this.#isObserved(adapter),
    )
    const isReplaced = this.drift.some((now) => now.class === before.class && now.adapter === before.adapter)
    if (!isUnproven || isReplaced) return
    this.#add({ ...before, ...(triage !== 'lag' && { triage }), confidence: 0.3 })
  }

  #add(difference: NewDifference, graceMs: number = lagMs(difference, this.#rules)): void {
    const recorded = this.#recorded.drift.find((other) => isSameDifference(difference, other))
    // A decided difference ends when its reason changes. If it kept its start, which is part of the escalation's id, a
    // return of the old reason would find the old escalation, and its decision.
    const isDecided = recorded?.escalation !== undefined && recorded.decision !== undefined
    const before = isDecided && recorded.reason !== difference.reason ? undefined : recorded
    // Keep the time at which the difference was first seen, unless a wrong clock put that time in the future.
    const since = Math.min(before?.since ?? this.#nowMs, this.#nowMs)
    // Treat a difference as lag during the grace period. A difference that calls for a removal or a restart is also lag
    // when first observed, so that a single observation never causes either.
    const isYoung = this.#nowMs - since < graceMs || (before === undefined && isDestructive(difference.plannedAction))
    const triage = difference.triage ?? (isYoung ? 'lag' : 'drift')
    // An operator's decision applies only to the `reason` text that the operator read, so it is dropped when that text
    // changes.
    const { escalation, decision } = before?.reason === difference.reason ? before : {}
    this.drift.push({
      ...difference,
      triage,
      since,
      ...(escalation !== undefined && { escalation }),
      ...(decision !== undefined && { decision }),
    })
  }

  /**
   * Returns the earliest time at which a resource without desired state may be removed. A resource that Skein has never
   * recorded must first reach a minimum age, since its desired state may not have replicated here yet. Returns
   * undefined for a resource that was already recorded, which may be removed at once.
   */
  #removableAt(adapter: string, { id, createdMs = this.#nowMs }: ObservedResource): number | undefined {
    if (this.#recorded.externalIds[adapter] === id) return undefined
    const before = this.#recorded.drift.find(
      (difference) => difference.class === 'extra' && difference.adapter === adapter && difference.externalId === id,
    )
    if (before !== undefined) return before.notBefore
    const wasThere = this.#recorded.observed[adapter]?.some((resource) => resource.id === id) === true
    const wasDesired = this.#earlier(adapter, 'missing') !== undefined
    return wasThere || wasDesired ? undefined : createdMs + this.#rules.minAgeMs
  }

  /** Returns the difference of this class that the last observation found at the provider. */
  #earlier(adapter: string, kind: DriftClass): Difference | undefined {
    return this.#recorded.drift.find((before) => before.adapter === adapter && before.class === kind)
  }

  /** Reports whether a resource is missing because it is newly desired, rather than because it has vanished. */
  #isCreationWanted(adapter: string): boolean {
    if (this.#existenceAuthority !== desiredSource) return false
    const recordedId = this.#recorded.externalIds[adapter]
    const before = this.#earlier(adapter, 'missing')
    if (before !== undefined) return before.wanted !== undefined && before.externalId === recordedId
    if (this.#earlier(adapter, 'extra') !== undefined) return true
    return recordedId === undefined && this.#recorded.observed[adapter] === undefined
  }

  /** Reports whether a recorded resource is extra because its desired state was deleted. */
  #isRemovalWanted(adapter: string): boolean {
    if (this.#existenceAuthority !== desiredSource) return false
    const before = this.#recorded.drift.filter((difference) => difference.adapter === adapter)
    return before.every(({ class: kind, wanted }) => wanted !== undefined || classesOfDesired.includes(kind))
  }

  /**
   * Reports whether the field's desired value has changed since the provider last had it. The value that was desired at
   * the last observation is the one that its repair would write, or else the one that the provider had.
   */
  #isUpdateWanted(adapter: string, field: string): boolean {
    if (adapter === desiredSource || !followsRecord(field, this.#rules)) return false
    const { wanted = [], to = {} } = this.#earlier(adapter, 'different') ?? this.#earlier(adapter, 'missing') ?? {}
    if (wanted.includes(field) || wanted.includes('exists')) return true
    const { observed, baseline } = this.#recorded
    const last = [to, observed[adapter]?.[0]?.fields ?? {}, baseline].find((fields) => Object.hasOwn(fields, field))
    return !isAsDesired(last?.[field], this.#values[field])
  }

  #notBefore(atMs: number | undefined): Pick<Difference, 'notBefore'> {
    return atMs !== undefined && atMs > this.#nowMs ? { notBefore: atMs } : {}
  }

  /** Reports whether the resource exists on one side, or undefined if that is unknown. */
  #existsIn(adapter: string): boolean | undefined {
    if (adapter === desiredSource) return this.#desired !== undefined
    return this.#isObserved(adapter) ? (this.#observations[adapter]?.resources.length ?? 0) > 0 : undefined
  }

  #isObserved(adapter: string): boolean {
    const observation = this.#observations[adapter]
    return observation !== undefined && (observation.resources.length > 0 || observation.isComplete)
  }

  #compareProvider(adapter: string, { resources, isComplete }: Observation): void {
    const [resource] = resources
    const authority = sideText(this.#existenceAuthority)
    if (resource === undefined) {
      if (!isComplete || this.#shouldExist !== true || adapter === this.#existenceAuthority) return
      const reason = `${authority} has it, and ${adapter} does not`
      const recordedId = this.#recorded.externalIds[adapter]
      return this.#add({
        class: 'missing',
        adapter,
        plannedAction: 'create',
        to: this.#values,
        ...(recordedId !== undefined && { externalId: recordedId }),
        ...(this.#isCreationWanted(adapter) && { wanted: ['exists'] }),
        confidence: 1,
        reason,
      })
    }
    if (resources.length > 1) {
      // Sort the ids to keep `reason` stable. Providers list in any order, and a change in `reason` would discard an
      // operator's decision about this difference.
      const reason = `${adapter} has it ${resources.length} times: ${namesOf(resources.map(({ id }) => id).sort())}`
      // Offer the decisions `keep-newest` and `keep-oldest` only if all creation times are known and distinct. Two
      // listed resources with the same creation time may really be one resource under two names. Removing either name
      // would then remove the resource that was meant to stay.
      const creationTimes = new Set(resources.flatMap(({ createdMs }) => createdMs ?? []))
      const options = creationTimes.size === resources.length ? keepDecisions : []
      return this.#add({ class: 'duplicate', adapter, triage: 'danger', confidence: 1, reason, options })
    }
    const recordedId = this.#recorded.externalIds[adapter]
    if (
      recordedId === resource.id &&
      resource.desiredId !== undefined &&
      resource.desiredId !== this.#id &&
      this.#id !== undefined
    ) {
      const reason = `${resource.id} in ${adapter} belongs to ${resource.desiredId} by its tag, and to ${this.#id} by the record`
      return this.#add({
        class: 'unclear',
        adapter,
        triage: 'danger',
        externalId: resource.id,
        confidence: 0.3,
        reason,
      })
    }
    // An untagged resource is never removed, even if Skein created it, because another owner may have taken it over.
    if (resource.desiredId === undefined && (recordedId !== resource.id || this.#shouldExist === false)) {
      const resemblance = this.#desired === undefined || this.#id === undefined ? '' : `looks like ${this.#id}, and `
      const reason = `${resource.id} in ${adapter} ${resemblance}has no tag that says to whom it belongs`
      return this.#add({
        class: 'unowned',
        adapter,
        triage: 'unowned',
        externalId: resource.id,
        confidence: 0.3,
        reason,
      })
    }
    if (this.#shouldExist === false) {
      const reason = `${adapter} has it, and ${authority} does not`
      const notBefore = this.#removableAt(adapter, resource)
      return this.#add({
        class: 'extra',
        adapter,
        plannedAction: 'remove',
        from: resource.fields,
        externalId: resource.id,
        confidence: 1,
        reason,
        ...(notBefore === undefined && this.#isRemovalWanted(adapter) && { wanted: ['exists'] }),
        ...this.#notBefore(notBefore),
        ...lossOf(resource),
      })
    }
    if (recordedId !== resource.id) {
      const reason = `${adapter} calls it ${resource.id}, ${recordedId === undefined ? 'which is not on record' : `and the record ${recordedId}`}`
      this.#add({ class: 'unlinked', adapter, plannedAction: 'link', externalId: resource.id, confidence: 1, reason })
    }
    this.#compareFields(adapter, resource.fields, resource)
    this.#checkActivity(adapter, resource)
  }

  /** Compares the fields of one side with the authoritative values. */
  #compareFields(adapter: string, fields: Fields, resource?: ObservedResource): void {
    const values = this.#values
    const { authority } = this.#rules
    const differing = Object.keys(fields).filter(
      (field) =>
        Object.hasOwn(values, field) && authority(field) !== adapter && !isAsDesired(fields[field], values[field]),
    )
    if (differing.length === 0) return
    const wanted = differing.filter((field) => this.#isUpdateWanted(adapter, field))
    const isOutOfBand =
      adapter !== desiredSource &&
      wanted.length === 0 &&
      differing.every((field) => isEqual(this.#recorded.baseline[field], values[field]))
    const reasons = differing.map((field) => {
      const here = `${field} is ${valueText(fields[field])} in ${sideText(adapter)}`
      return `${here}, and ${valueText(values[field])} in ${sideText(authority(field))}`
    })
    this.#add({
      class: 'different',
      adapter,
      plannedAction: adapter === desiredSource ? 'import' : 'update',
      to: pick(values, differing),
      from: pick(fields, differing),
      ...(resource !== undefined && { externalId: resource.id }),
      ...(isOutOfBand && { isOutOfBand }),
      ...(wanted.length > 0 && { wanted }),
      confidence: 1,
      reason: `${reasons.join('; ')}${isOutOfBand ? '; it was changed outside' : ''}`,
      ...(resource !== undefined && lossOf(resource)),
    })
  }

  #checkActivity(adapter: string, { id, activity, createdMs }: ObservedResource): void {
    if (activity === undefined) return
    const { lastHeartbeatMs, lastProgressMs = 0, isBusy = false, ifStuck = 'restart' } = activity
    const { graceMs, stuckMs, minAgeMs } = this.#rules
    if (this.#nowMs - Math.max(lastHeartbeatMs ?? 0, lastProgressMs) <= stuckMs) return
    // Mention the threshold in the reason, not the elapsed time. The elapsed time would change the text at every
    // observation, and a changed reason discards an operator's decision.
    const reason = `${adapter} has seen no sign of life and no progress for more than ${stuckMs / 1_000} s`
    // Plan no repair for a busy agent. A long tool call looks the same as a hang, and a restart would lose its work.
    const verdict = isBusy
      ? { reason: `${reason}, but it is in the middle of something`, confidence: 0.6 }
      : { reason, plannedAction: ifStuck, confidence: 1 }
    const notBefore = ifStuck === 'remove' ? (createdMs ?? lastProgressMs) + minAgeMs : undefined
    // Report the resource as stuck after the usual grace period. If the time of its last heartbeat is unknown, wait
    // `stuckMs` instead, counted from the first observation that found it stuck.
    this.#add(
      { class: 'stuck', adapter, externalId: id, ...verdict, ...this.#notBefore(notBefore) },
      lastHeartbeatMs === 0 ? stuckMs : graceMs,
    )
  }

  /**
   * Reports a difference if the desired-state record disagrees with a provider about whether the resource exists.
   * Called only if that provider is the authority on existence, so the planned repair creates or deletes the record.
   */
  #checkRecord(): void {
    const [exists, shouldExist] = [this.#desired !== undefined, this.#shouldExist]
    if (shouldExist === undefined || exists === shouldExist) return
    const [adapter, authority] = [desiredSource, this.#existenceAuthority]
    if (shouldExist) {
      const reason = `${authority} has it, and it is not on record`
      this.#add({
        class: 'missing',
        adapter,
        plannedAction: 'import',
        to: this.#values,
        confidence: 1,
        reason,
      })
    } else
      this.#add({
        class: 'extra',
        adapter,
        plannedAction: 'remove',
        confidence: 1,
        reason: `${authority} does not have it any more`,
      })
  }

  /**
   * Returns the new baseline. A field on which the desired state and all providers agree gets its current value. Every
   * other field keeps its value from the previous baseline.
   */
  baseline(): Fields {
    const sides = [this.#desired, ...Object.values(this.#observations).map(({ resources }) => resources[0]?.fields)]
    const baseline: Record<string, Value> = { ...this.#recorded.baseline }
    for (const field of new Set(sides.flatMap((fields) => Object.keys(fields ?? {})))) {
      const values = sides.flatMap((fields) => (fields?.[field] === undefined ? [] : [fields[field]]))
      if (values.every((value) => isAsDesired(value, values[0]))) baseline[field] = values[0] as Value
    }
    return baseline
  }
}

/** Returns the value of each field at its authority. A field that its authority lacks is left out, and not compared. */
function authoritativeValues(
  desired: Fields = {},
  observations: Readonly<Record<string, Observation>>,
  { authority }: DriftRules,
): Fields {
  const providers = Object.entries(observations).map(([name, { resources }]) => [name, resources[0]?.fields] as const)
  const sides = [[desiredSource, desired] as const, ...providers]
  return Object.fromEntries(
    sides.flatMap(([side, fields = {}]) => Object.entries(fields).filter(([field]) => authority(field) === side)),
  )
}

/**
 * If repairing the resource would lose data, returns the fields that mark the difference as dangerous, so that the
 * repair needs an operator's approval.
 */
function lossOf({ loss }: ObservedResource): Partial<Pick<Difference, 'triage' | 'reason'>> {
  return loss === undefined ? {} : { triage: 'danger', reason: loss }
}

function hasQuarantine(observations: Readonly<Record<string, Observation>>): boolean {
  for (const adapter in observations) if (observations[adapter]?.resources.some(isQuarantined) === true) return true
  return false
}

function isQuarantined(resource: ObservedResource): boolean {
  return resource.isQuarantined === true
}

function namesOf(ids: readonly string[]): string {
  return `${ids.slice(0, maxNamedResources).join(', ')}${ids.length > maxNamedResources ? ' and more' : ''}`
}

export function pick(fields: Fields, names: readonly string[]): Fields {
  return Object.fromEntries(names.map((name) => [name, fields[name] ?? null]))
}

function sideText(adapter: string): string {
  return adapter === desiredSource ? 'the record' : adapter
}

function valueText(value: Value | undefined): string {
  return value === undefined ? 'nothing' : typeof value === 'string' ? value : JSON.stringify(value)
}
