/** Applies agent and plan manifests to their records. Everything is validated before anything is written. */
import { digestOf, encodeValue } from '@skein/core/codecs'
import { asFields, countText, didYouMean, durationText, SkeinError, type Fields, type Value } from '@skein/core/base'
import type { EntryVersions } from '@skein/core/primitives'
import { parseAgent, validateManifest, checkWithPlan, parseHolds, parsePlan } from './manifest.ts'
import type { AgentManifest, AgentRecord, AgentPlan } from './manifest.ts'
import {
  compareManifest,
  followsSubscription,
  manifestFieldsOf,
  parseRevisions,
  maxRevisions,
  type FieldChange,
  type Revision,
} from './three-way-merge.ts'
import { controllerMarkerKey } from '@skein/core/permissions'
import { controllerMarker } from './agent-permissions.ts'
import { parseConditions } from './conditions.ts'
import { areRepairsOn, observeOnlyUntil, repairsKey } from './observe-only.ts'
import { beginRollout } from './plan-rollout.ts'
import { recordedStatePrefix, rejectSecrets } from '@skein/core/tasks'
import type { SpaceHandle } from '@skein/core'
import {
  agentOf,
  requirePermission,
  turnOf,
  type Caller,
  type KeyedOperation,
  type RequestTurn,
  type Service,
  type WriteRequest,
} from '@skein/core/plugin'
import {
  agentEvidence,
  readControllerStatus,
  listAgentRecords,
  recordOf,
  desiredKey,
  revisionsKey,
  type ManifestKind,
} from './agent-records.ts'
import type { applied, applyArguments } from './operations.ts'
import type { ValueOf } from '@skein/core/schema'
import { isEqual } from '@skein/worker/drift'

export type ApplyResponse = ValueOf<typeof applied>
export type ManifestChange = ApplyResponse['changes'][number]
/** `basedOn` is the version of the record, in a request with one agent's manifest, which has waited for `turn`. */
type ApplyQuery = ValueOf<typeof applyArguments> & { readonly basedOn?: string; readonly turn?: RequestTurn }

/** The space that a change is written to, and the author and reason to record with the change. */
export interface Authored extends Pick<WriteRequest, 'agent' | 'reason'> {
  readonly space: string
}

/** Maximum encoded size of one manifest. This allows for a few hundred fields. */
const maxManifestBytes = 16_384
/**
 * Maximum number of operations per delta. Each agent needs two operations, one for its record and one for its revision,
 * so a delta covers four agents. Even with four manifests of the maximum size, the delta stays far below its size
 * limits.
 */
const operationsPerDelta = 8

interface Change extends ManifestChange {
  readonly before: Fields
  readonly after: Fields
}

/** Returns the turn for which an agent's manifest with `basedOn` waits. */
export function turnToApply(
  { node }: Service,
  caller: Caller,
  { name, ...query }: Omit<ApplyQuery, 'manifests'> & { readonly name: string },
): RequestTurn | undefined {
  if (query.basedOn === undefined || query.dryRun === true) return undefined
  const key = desiredKey('agent', name)
  requirePermission(caller, 'read', query.space, key)
  requirePermission(caller, 'write', query.space, key)
  // Without the space there is no plan, so the request will fail.
  if (node.replica.find(query.space) === undefined) return undefined
  const operations = [
    { key, type: 'record', op: 'replace' },
    { key: revisionsKey('agent', name), type: 'log', op: 'append' },
  ]
  return turnOf(node, caller, operations, { ...query, key })
}

export async function applyManifests(service: Service, caller: Caller, query: ApplyQuery): Promise<ApplyResponse> {
  const { space, from, prune = false, dryRun = false } = query
  const manifests = new Map<string, ParsedManifest>()
  for (const [at, file] of query.manifests.entries()) {
    const manifest = withManifestIndex(at, () => parseManifest(file, at))
    if (manifests.has(manifest.key)) {
      const message = `${manifest.kind} ${manifest.id} is defined by two manifests`
      throw new SkeinError('invalid_argument', message, { manifest: at })
    }
    manifests.set(manifest.key, manifest)
  }
  for (const key of [...manifests.keys(), ...(prune ? [desiredKey('agent', '')] : [])]) {
    requirePermission(caller, 'read', space, key)
    if (!dryRun) requirePermission(caller, 'write', space, key)
  }
  service.node.firstCatchUp.check(space)
  const handle = service.node.replica.find(space) && service.requireSpace(space)
  if (query.turn?.failure !== undefined) throw query.turn.failure
  // A request that has a turn must write without awaiting anything.
  const needsOthers = prune || [...manifests.values()].some(({ kind }) => kind === 'plan')
  const others = handle === undefined || !needsOthers ? [] : await listAgentRecords(handle, caller)
  // Except in a dry run, nothing is awaited from here until all writes are applied, so no other write can change the
  // records in between.
  const author = authorOf(service, caller, query)
  const planner = new ApplyPlanner(handle, query, author)
  const [firstKey = ''] = manifests.keys()
  const basedOn = query.basedOn === undefined ? undefined : { [firstKey]: query.basedOn }
  // Check the precondition now, so that it also applies to a dry run and to a manifest that changes nothing.
  if (basedOn !== undefined) handle?.atomically(() => undefined, { basedOn })
  const plansFirst = [...manifests.values()].sort((a, b) => (a.kind === b.kind ? 0 : a.kind === 'plan' ? -1 : 1))
  const { scheduler } = service.node
  const changes: Change[] = []
  for (const { kind, id, file, at } of plansFirst) {
    if (dryRun && !scheduler.tryContinue(caller.id)) await scheduler.enter(caller.id)
    changes.push(
      withManifestIndex(at, () => (kind === 'plan' ? planner.plan(id, file, others) : planner.agent(id, file))),
    )
  }
  if (prune) {
    // A hired agent exists for its subscription, and so needs no manifest.
    const unnamed = others.filter(({ agent, from: source, deleting, billing }) => {
      const isFromHere = source !== undefined && source === from && billing?.subscription === undefined
      return isFromHere && deleting === undefined && !manifests.has(desiredKey('agent', agent))
    })
    changes.push(...unnamed.map(({ agent }) => planner.deletion(agent)))
  }
  const reported = changes.filter(({ action, skipped }) => action !== 'nothing' || skipped.length > 0)
  const response = {
    changes: reported.map(({ before: _before, after: _after, ...change }) => change),
    fingerprint: planner.fingerprintOf(reported),
  }
  if (dryRun) return response
  if (query.fingerprint !== undefined && query.fingerprint !== response.fingerprint) {
    const message = `the changes no longer match fingerprint ${query.fingerprint} (now ${response.fingerprint}); review them with --dry-run`
    throw new SkeinError('version_mismatch', message, { fingerprint: response.fingerprint })
  }
  const writes = changes.flatMap((change) => {
    const isOnlyExempted = change.action === 'change' && change.fields.every(({ isSkipped }) => isSkipped)
    return writesOf(handle, isOnlyExempted ? { ...change, action: 'nothing' } : change, author)
  })
  // Protect the space from its first manifest on, so that no records can be planted before a controller starts.
  const marker = { key: controllerMarkerKey, type: 'record', op: 'set', fields: controllerMarker }
  const needsMarker = writes.length > 0 && handle?.has(controllerMarkerKey) !== true
  await writeAll(service, caller, query, needsMarker ? [marker, ...writes] : writes, basedOn, query.turn)
  return response
}

/** Who changed, stopped, paused or deleted an agent, with the time and the reason. */
type Author = Pick<Revision, 'by' | 'at' | 'reason'>

export function authorOf({ node }: Service, caller: Caller, { agent, reason }: Authored): Author {
  const by = agentOf(caller, agent) ?? node.settings.agent
  return { by, at: node.now(), ...(reason !== undefined && { reason }) }
}

/** Returns the writes that store the new record and append its revision. */
export function writesOf(
  handle: SpaceHandle | undefined,
  { kind, id, action, before, after }: Pick<Change, 'kind' | 'id' | 'action' | 'before' | 'after'>,
  author: Author,
): readonly KeyedOperation[] {
  if (isEqual(before, after)) return []
  const write = { key: desiredKey(kind, id), type: 'record', op: 'replace', fields: after }
  if (action === 'nothing') return [write]
  const key = revisionsKey(kind, id)
  const revision = { number: (lastRevision(handle, key)?.number ?? 0) + 1, ...author, fields: manifestFieldsOf(after) }
  return [write, { key, type: 'log', op: 'append', values: [revision], keep: maxRevisions }]
}

function lastRevision(handle: SpaceHandle | undefined, key: string): Revision | undefined {
  return handle?.has(key, 'log') === true
    ? parseRevisions(handle.read(key, 'log', { newest: 1 })?.value).at(-1)
    : undefined
}

/** Writes the operations in batches. All batches are applied in the same tick, so they reach the disk together. */
export async function writeAll(
  service: Service,
  caller: Caller,
  { space, agent, reason }: Authored,
  operations: readonly KeyedOperation[],
  basedOn?: EntryVersions,
  turn?: RequestTurn,
): Promise<void> {
  const writing = {
    ...(basedOn !== undefined && { basedOn }),
    ...(turn !== undefined && { turn }),
    allowReserved: true,
    ...(agent !== undefined && { agent }),
    ...(reason !== undefined && { reason }),
  }
  const batches = Array.from({ length: Math.ceil(operations.length / operationsPerDelta) }, (_, at) =>
    operations.slice(at * operationsPerDelta, (at + 1) * operationsPerDelta),
  )
  await Promise.all(batches.map((batch) => service.writes.transact(caller, space, batch, writing, { hasRead: true })))
}

interface ParsedManifest {
  readonly kind: ManifestKind
  readonly id: string
  readonly key: string
  readonly file: Fields
  /** The manifest's index in the request. */
  readonly at: number
}

function parseManifest(file: unknown, at: number): ParsedManifest {
  const fields = asFields(file)
  const kind = validateManifest(file)
  const id = fields[kind] as string
  // `encodeValue` measures the manifest's size here, and also throws if a value cannot be stored.
  if (encodeValue(fields).length > maxManifestBytes) {
    throw new SkeinError('too_large', `the manifest of ${kind} ${id} must not exceed ${maxManifestBytes} bytes`)
  }
  const advice =
    'Manifests are replicated to every node: use `{ secret: NAME }`, and store the value on the hosts that need it'
  rejectSecrets(fields, id, advice)
  return { kind, id, key: desiredKey(kind, id), file: fields, at }
}

/** Runs `work` and tags its errors with the manifest's index, which the command line maps to a path and line. */
function withManifestIndex<T>(at: number, work: () => T): T {
  try {
    return work()
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    throw new SkeinError(error.code, error.message, { ...error.details, manifest: at }, error)
  }
}

/** Computes the changes of one `apply` call. All its methods are synchronous. */
class ApplyPlanner {
  readonly #handle: SpaceHandle | undefined
  readonly #query: ApplyQuery
  readonly #author: Author
  /** The plans as they will be after this apply. */
  readonly #plans = new Map<string, AgentPlan>()

  constructor(handle: SpaceHandle | undefined, query: ApplyQuery, author: Author) {
    this.#handle = handle
    this.#query = query
    this.#author = author
  }

  plan(id: string, file: Fields, agents: readonly AgentRecord[]): Change {
    const change = this.#compare('plan', id, file)
    const plan = parsePlan(change.after)
    if (plan !== undefined) this.#plans.set(id, plan)
    if (change.action !== 'change') return change
    const users = agents.filter((agent) => agent.plan === id)
    const canary = this.#canaryAmong(users)
    const order = canary === undefined ? '' : `: ${canary} first, then a tenth of them, then the rest`
    return {
      ...change,
      ...(users.length > 0 && { effect: `changes ${countText(users.length, 'agent')}${order}` }),
      after: { ...change.after, ...beginRollout(change.before, canary, this.#author.at) },
    }
  }

  /**
   * Chooses the agent that gets a changed plan first: a ready one, or else one whose state is unknown. Such an agent may
   * well be serving its customer, and without a canary all agents would get the plan at once.
   */
  #canaryAmong(agents: readonly AgentRecord[]): string | undefined {
    const handle = this.#handle
    if (handle === undefined) return undefined
    const controllers = readControllerStatus(handle)
    const firstWith = (readiness: 'yes' | 'unknown'): string | undefined =>
      agents.find(({ agent }) => agentEvidence(handle, agent, controllers)?.conditions.Ready?.is === readiness)?.agent
    return firstWith('yes') ?? firstWith('unknown')
  }

  agent(id: string, file: Fields): Change {
    const change = this.#compare('agent', id, file)
    const isOtherPlan = followsSubscription(change.before, 'plan') && change.after['plan'] !== file['plan']
    const own = { ...file, ...(isOtherPlan && { plan: change.after['plan'] }) } as unknown as AgentManifest
    const plan = this.#plans.get(own.plan) ?? parsePlan(this.#read(desiredKey('plan', own.plan)))
    if (plan === undefined) {
      const suggestion = didYouMean(own.plan, this.#plans.keys())
      throw new SkeinError('invalid_argument', `${id}: plan ${own.plan} not found.${suggestion}`, {
        argument: 'plan',
        agent: id,
      })
    }
    try {
      // A customer's downgrade must not make a request fail that leaves their agent unchanged.
      if (!isOtherPlan || change.action !== 'nothing') checkWithPlan(own, plan)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      throw new SkeinError(error.code, `${id}: ${error.message}`, { ...error.details, agent: id }, error)
    }
    const { from } = this.#query
    const { tenant = own.tenant } = lastRevision(this.#handle, revisionsKey('agent', id))?.fields ?? {}
    if (change.action === 'add' && tenant !== own.tenant) {
      const message = `${id} previously belonged to tenant ${JSON.stringify(tenant)} and would inherit its entries and tasks; choose another name`
      throw new SkeinError('invalid_argument', message, { argument: 'agent', agent: id })
    }
    const isApproved = change.before['now'] !== true && this.#isExempt(change.action)
    const after = { ...change.after, ...(from !== undefined && { from }), ...(isApproved && { now: true }) }
    const { stop } = parseHolds(this.#read(`hold/agent/${id}`))
    const { deleting, host }: Partial<AgentRecord> = parseAgent(after) ?? {}
    const skipped = [...change.skipped]
    if (stop !== undefined && own.state !== 'stopped') {
      skipped.push(
        `state is running in the manifest, but ${stop.by} stopped the agent ${this.#ago(stop.at)}${reasonText(stop)}. The hold remains`,
      )
    }
    if (deleting !== undefined) {
      skipped.push(`${deleting.by} requested its deletion ${this.#ago(deleting.at)}. \`agents start ${id}\` cancels it`)
    }
    const replaced = change.fields.some(
      ({ field, isSkipped }) => isSkipped === undefined && /^(?:plan|runtime\b)/.test(field),
    )
    if (isApproved && change.action === 'nothing') {
      return { ...change, action: 'change', effect: 'takes effect despite the observe-only mode', after, skipped }
    }
    if (change.action === 'add' && !isApproved && observeOnlyUntil(this.#read(repairsKey)) > this.#author.at) {
      return {
        ...change,
        effect: 'not started yet: the controller is in observe-only mode. --now starts it',
        after,
        skipped,
      }
    }
    const isRestarted = change.action === 'change' && replaced && host !== undefined
    return { ...change, after, skipped, ...(isRestarted && { effect: `restarts it on ${host}` }) }
  }

  deletion(id: string): Change {
    const before = this.#read(desiredKey('agent', id))
    const deleting = { at: this.#author.at, by: this.#author.by }
    const after = { ...before, deleting, ...(this.#isExempt('delete') && { now: true }) }
    return { kind: 'agent', id, action: 'delete', fields: [], skipped: [], before, after }
  }

  /** Reports whether the request needs an exemption from the observe-only mode for a change, and asks for one. */
  #isExempt(action: Change['action']): boolean {
    const { now = false, fingerprint } = this.#query
    const isAsked = now || (fingerprint !== undefined && action !== 'nothing')
    return isAsked && !areRepairsOn(this.#read(repairsKey), this.#author.at)
  }

  /**
   * Returns a fingerprint of the changes. Eight digits suffice, because the fingerprint guards against accidental
   * changes since the dry run, not against attackers.
   */
  fingerprintOf(changes: readonly Change[]): string {
    const inputs = changes.map(({ kind, id, action, fields, before }) => {
      const conditions = Object.values(parseConditions(this.#read(`${recordedStatePrefix}${kind}/${id}`)))
      return [kind, id, action, fields, before, conditions.map(({ is, reason }) => [is, reason])]
    })
    return digestOf(inputs as unknown as Value).slice(0, 8)
  }

  #compare(kind: ManifestKind, id: string, file: Fields): Change {
    const key = desiredKey(kind, id)
    if (this.#handle?.has(key) === true && !this.#handle.has(key, 'record')) {
      throw new SkeinError('type_mismatch', `entry ${key} must be a record`, { key })
    }
    const before = this.#read(key)
    const { changes, record } = compareManifest(before, file, this.#query.overwrite)
    const isNew = Object.keys(before).length === 0
    const isChanged = changes.some(({ isSkipped }) => isSkipped === undefined)
    const skipped = changes.filter(({ isSkipped }) => isSkipped === true)
    return {
      kind,
      id,
      action: isNew ? 'add' : isChanged ? 'change' : 'nothing',
      fields: changes,
      skipped: skipped.length === 0 ? [] : this.#authors(key, before, skipped),
      before,
      after: record,
    }
  }

  #authors(key: string, record: Fields, skipped: readonly FieldChange[]): readonly string[] {
    const cells = this.#handle?.siblings(key, 'record') ?? []
    return skipped.map(({ field }) => {
      if (followsSubscription(record, field)) return 'it follows the subscription'
      const cell = cells.findLast(({ path }) => Array.isArray(path) && path.join('.') === field)
      const author = cell === undefined ? 'another writer removed it' : `${cell.agent} changed it ${this.#ago(cell.at)}`
      return `${author}. \`--overwrite ${field}\` applies the manifest's value`
    })
  }

  #read(key: string): Fields {
    return recordOf(this.#handle, key)
  }

  #ago(at: number): string {
    return `${durationText(Math.max(0, this.#author.at - at))} ago`
  }
}

function reasonText({ reason }: { readonly reason?: string }): string {
  return reason === undefined ? '' : `: ${reason}`
}
