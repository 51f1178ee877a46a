/** Applies agent and plan manifests to their records. Everything is validated before anything is written. */
import { digestOf } from '../../src/base/digest.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { encodeValue } from '../../src/base/msgpack.ts'
import { didYouMean } from '../../src/base/nearest.ts'
import { countText, durationText } from '../../src/base/readable.ts'
import type { Value, Fields } from '../../src/base/value.ts'
import { agentIn, validateManifest, checkWithPlan, holdsIn, planIn } from './agent.ts'
import type { AgentManifest, AgentRecord, AgentPlan } from './agent.ts'
import {
  compareManifest,
  manifestFieldsOf,
  parseRevisions,
  maxRevisions,
  type FieldChange,
  type Revision,
} from './changes.ts'
import { conditionsIn } from './conditions.ts'
import { observeOnlyUntil, repairsKey } from './first-day.ts'
import { beginRollout } from './rollout.ts'
import { isEqual } from '../../src/tasks/drift/difference.ts'
import { fieldsIn } from '../../src/tasks/drift/known.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import { rejectSecrets } from '../../src/tasks/secrets.ts'
import { agentOf, requirePermission, type Caller } from '../../src/service/access-rights.ts'
import { listAgentRecords, recordOf, desiredKey, type ManifestKind } from './agent-records.ts'
import type { applied, applyArguments } from './operations.ts'
import type { ValueOf } from '../../src/base/schema.ts'
import type { Service } from '../../src/service/service.ts'
import {
  checkConditions,
  type VersionConditions,
  type KeyedOperation,
  type WriteRequest,
} from '../../src/service/writes.ts'

export type ApplyResponse = ValueOf<typeof applied>
export type ManifestChange = ApplyResponse['changes'][number]
type ApplyQuery = ValueOf<typeof applyArguments> & Pick<VersionConditions, 'ifMatch'>

/** A change to one space, with its attribution. */
export interface Authored extends Pick<WriteRequest, 'agent' | 'reason'> {
  readonly space: string
}

/** Maximum encoded size of one manifest. Untuned: a few hundred fields. */
const maxManifestBytes = 16_384
/** Operations per delta. Four agents of the maximum size stay far below a delta's limits. */
const operationsPerDelta = 8

interface Change extends ManifestChange {
  readonly before: Fields
  readonly after: Fields
}

export async function applyManifests(service: Service, caller: Caller, query: ApplyQuery): Promise<ApplyResponse> {
  const { space, files, from, prune = false, dryRun = false } = query
  const manifests = new Map<string, ParsedManifest>()
  for (const [at, file] of files.entries()) {
    const manifest = withManifestIndex(at, () => parseManifest(file, at))
    if (manifests.has(manifest.key)) {
      throw new SkeinError('invalid_argument', `${manifest.kind} ${manifest.id} is in two files`, { file: at })
    }
    manifests.set(manifest.key, manifest)
  }
  for (const key of [...manifests.keys(), ...(prune ? [desiredKey('agent', '')] : [])]) {
    requirePermission(caller, 'read', space, key)
    if (!dryRun) requirePermission(caller, 'write', space, key)
  }
  const handle = service.node.replica.find(space) && service.known(space)
  const others = handle === undefined ? [] : await listAgentRecords(handle, caller)
  // Nothing is awaited from here until all writes are applied.
  const author = authorOf(service, caller, query)
  const planner = new ApplyPlanner(handle, query, author)
  if (handle !== undefined) for (const key of manifests.keys()) checkConditions(handle, key, query)
  const changes = [...manifests.values()]
    .sort((a, b) => (a.kind === b.kind ? 0 : a.kind === 'plan' ? -1 : 1))
    .map(({ kind, id, file, at }) =>
      withManifestIndex(at, () => (kind === 'plan' ? planner.plan(id, file, others) : planner.agent(id, file))),
    )
  if (prune) {
    const unnamed = others.filter(({ agent, from: source, deleting }) => {
      return (
        source !== undefined && source === from && deleting === undefined && !manifests.has(desiredKey('agent', agent))
      )
    })
    changes.push(...unnamed.map(({ agent }) => planner.deletion(agent)))
  }
  const reported = changes.filter(({ does, left }) => does !== 'nothing' || left.length > 0)
  const response = {
    changes: reported.map(({ before: _before, after: _after, ...change }) => change),
    plan: planner.nameOf(reported),
  }
  if (dryRun) return response
  if (query.plan !== undefined && query.plan !== response.plan) {
    const message = `the plan ${query.plan} no longer holds: now it would be ${response.plan}. Look at it with --dry-run`
    throw new SkeinError('version_mismatch', message, { plan: response.plan })
  }
  await writeAll(
    service,
    caller,
    query,
    changes.flatMap((change) => writesOf(handle, change, author)),
  )
  return response
}

/** The author of a revision, a hold or a deletion. */
type Author = Pick<Revision, 'by' | 'at' | 'reason'>

export function authorOf({ node }: Service, caller: Caller, { agent, reason }: Authored): Author {
  const by = agentOf(caller, agent) ?? node.settings.agent
  return { by, at: node.now(), ...(reason !== undefined && { reason }) }
}

/** Returns the writes that store the new record and append its revision. */
export function writesOf(
  handle: SpaceHandle | undefined,
  { kind, id, does, before, after }: Pick<Change, 'kind' | 'id' | 'does' | 'before' | 'after'>,
  author: Author,
): readonly KeyedOperation[] {
  if (isEqual(before, after)) return []
  const write = { key: desiredKey(kind, id), type: 'record', op: 'replace', fields: after }
  if (does === 'nothing') return [write]
  const key = `history/${kind}/${id}`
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
): Promise<void> {
  const writing = { ...(agent !== undefined && { agent }), ...(reason !== undefined && { reason }) }
  const batches = Array.from({ length: Math.ceil(operations.length / operationsPerDelta) }, (_, at) =>
    operations.slice(at * operationsPerDelta, (at + 1) * operationsPerDelta),
  )
  await Promise.all(batches.map((batch) => service.writes.transact(caller, space, batch, writing)))
}

interface ParsedManifest {
  readonly kind: ManifestKind
  readonly id: string
  readonly key: string
  readonly file: Fields
  /** Its index in the request. */
  readonly at: number
}

function parseManifest(file: unknown, at: number): ParsedManifest {
  const fields = fieldsIn(file)
  const kind = validateManifest(file)
  const id = fields[kind] as string
  // Encoding also rejects values that cannot be stored.
  if (encodeValue(fields).length > maxManifestBytes) {
    throw new SkeinError('too_large', `${kind} ${id} has more than ${maxManifestBytes} bytes`)
  }
  const advice = 'Every node has the record: write `{ secret: NAME }`, and keep the value on the hosts that need it'
  rejectSecrets(fields, id, advice)
  return { kind, id, key: desiredKey(kind, id), file: fields, at }
}

/** Runs `work` and tags its errors with the manifest's index, which the command line maps to a path and line. */
function withManifestIndex<T>(at: number, work: () => T): T {
  try {
    return work()
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    throw new SkeinError(error.code, error.message, { ...error.details, file: at }, error)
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
    const plan = planIn(change.after)
    if (plan !== undefined) this.#plans.set(id, plan)
    if (change.does !== 'change') return change
    const users = agents.filter((agent) => agent.plan === id)
    const ready = users.find(({ agent }) => conditionsIn(this.#read(`seen/agent/${agent}`)).Ready?.is === 'yes')
    const order = ready === undefined ? '' : `: ${ready.agent} first, then a tenth of them, then the rest`
    return {
      ...change,
      ...(users.length > 0 && { effect: `changes ${countText(users.length, 'agent')}${order}` }),
      after: { ...change.after, ...beginRollout(change.before, ready?.agent, this.#author.at) },
    }
  }

  agent(id: string, file: Fields): Change {
    const own = file as unknown as AgentManifest
    const plan = this.#plans.get(own.plan) ?? planIn(this.#read(desiredKey('plan', own.plan)))
    if (plan === undefined) {
      const suggestion = didYouMean(own.plan, this.#plans.keys())
      throw new SkeinError('invalid_argument', `${id}: there is no plan ${own.plan}.${suggestion}`, {
        argument: 'plan',
        agent: id,
      })
    }
    try {
      checkWithPlan(own, plan)
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      throw new SkeinError(error.code, `${id}: ${error.message}`, { ...error.details, agent: id }, error)
    }
    const { from, now = false, plan: agreed } = this.#query
    const change = this.#compare('agent', id, file)
    const { tenant = own.tenant } = lastRevision(this.#handle, `history/agent/${id}`)?.fields ?? {}
    if (change.does === 'add' && tenant !== own.tenant) {
      const message = `${id} was an agent of ${JSON.stringify(tenant)}, whose entries and tasks it would get: choose another name`
      throw new SkeinError('invalid_argument', message, { argument: 'agent', agent: id })
    }
    const isAgreed = change.before['now'] !== true && (now || (agreed !== undefined && change.does !== 'nothing'))
    const after = { ...change.after, ...(from !== undefined && { from }), ...(isAgreed && { now: true }) }
    const { stop } = holdsIn(this.#read(`hold/agent/${id}`))
    const { deleting, host }: Partial<AgentRecord> = agentIn(after) ?? {}
    const left = [...change.left]
    if (stop !== undefined && own.state !== 'stopped') {
      left.push(`the file says running. ${stop.by} stopped it ${this.#ago(stop.at)}${reasonText(stop)}. The hold stays`)
    }
    if (deleting !== undefined) {
      left.push(`${deleting.by} began to delete it ${this.#ago(deleting.at)}. \`agents start ${id}\` ends that`)
    }
    const replaced = change.fields.some(
      ({ field, isLeft }) => isLeft === undefined && /^(?:plan|runtime\b)/.test(field),
    )
    if (isAgreed && change.does === 'nothing') {
      return { ...change, does: 'change', effect: 'no longer waits for the first day of its keeper', after, left }
    }
    if (change.does === 'add' && !isAgreed && observeOnlyUntil(this.#read(repairsKey)) > this.#author.at) {
      return { ...change, effect: 'is not started yet: the keeper only looks. --now starts it', after, left }
    }
    const isRestarted = change.does === 'change' && replaced && host !== undefined
    return { ...change, after, left, ...(isRestarted && { effect: `restarts it on ${host}` }) }
  }

  deletion(id: string): Change {
    const before = this.#read(desiredKey('agent', id))
    const after = { ...before, deleting: { at: this.#author.at, by: this.#author.by } }
    return { kind: 'agent', id, does: 'delete', fields: [], left: [], before, after }
  }

  /**
   * Returns a fingerprint of the changes. Eight digits suffice, since it guards against surprises rather than
   * attackers.
   */
  nameOf(changes: readonly Change[]): string {
    const inputs = changes.map(({ kind, id, does, fields, before }) => {
      const conditions = Object.values(conditionsIn(this.#read(`seen/${kind}/${id}`)))
      return [kind, id, does, fields, before, conditions.map(({ is, reason }) => [is, reason])]
    })
    return digestOf(inputs as unknown as Value).slice(0, 8)
  }

  #compare(kind: ManifestKind, id: string, file: Fields): Change {
    const key = desiredKey(kind, id)
    if (this.#handle?.has(key) === true && !this.#handle.has(key, 'record')) {
      throw new SkeinError('type_mismatch', `the entry ${key} is no record`, { key })
    }
    const before = this.#read(key)
    const { changes, record } = compareManifest(before, file, this.#query.take)
    const isNew = Object.keys(before).length === 0
    const isChanged = changes.some(({ isLeft }) => isLeft === undefined)
    const left = changes.filter(({ isLeft }) => isLeft === true)
    return {
      kind,
      id,
      does: isNew ? 'add' : isChanged ? 'change' : 'nothing',
      fields: changes,
      left: left.length === 0 ? [] : this.#authors(key, left),
      before,
      after: record,
    }
  }

  #authors(key: string, left: readonly FieldChange[]): readonly string[] {
    const cells = this.#handle?.siblings(key, 'record') ?? []
    return left.map(({ field }) => {
      const cell = cells.findLast(({ path }) => Array.isArray(path) && path.join('.') === field)
      const author = cell === undefined ? 'somebody removed it' : `${cell.agent} changed it ${this.#ago(cell.at)}`
      return `${author}. \`--take ${field}\` writes what the file says`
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
