/**
 * The agent controller, which drives agents toward their manifests. It watches the desired and the recorded state. On
 * each change it derives every affected agent's child resources (`childResourcesOf`), which are the desired state of
 * the reconcilers, and its conditions (`conditionsOf`). The reconcilers make the external changes.
 *
 * Each host runs one controller, which is responsible for that host's agents. The controller whose host name sorts
 * first also handles the agents of unreachable hosts.
 */
import { agentIn, withPlan, type AgentRecord, type AgentPlan } from '../agent.ts'
import { conditionsIn, conditionsOf, type Conditions, type SeenPart } from '../conditions.ts'
import { errorsPrefix, grantsOf } from '../grants.ts'
import type { Grant } from '../../../src/service/rights.ts'
import { beginObserveOnly, observeOnlyUntil, repairsKey, defaultRepairSetting } from '../first-day.ts'
import {
  channelsOf,
  parseRuntimeHost,
  isInfrastructureKind,
  infrastructureKind,
  childResourcesOf,
  runtimeKind,
  volumeExpiresAt,
} from '../parts.ts'
import type { AgentPart } from '../parts.ts'
import { moneyText, parsePayment, isSubscriptionPaying, paysPrefix } from '../payment.ts'
import { parseRollout, advanceRollout } from '../rollout.ts'
import { durationText } from '../../../src/base/readable.ts'
import { repairQuestion } from '../../../src/tasks/repair-question.ts'
import type { Value, Fields } from '../../../src/base/value.ts'
import type { SkeinClient } from '../../client/client.ts'
import type { ClientSpace } from '../../client/space.ts'
import type { ClientTransaction } from '../../client/transaction.ts'
import { isEqual, emptyRecordedState, type Difference } from '../../../src/tasks/drift/difference.ts'
import { fieldsIn, hasUnobservedChange, knownIn, seenPrefix, wantPrefix } from '../../../src/tasks/drift/known.ts'
import { parseRepair } from '../../../src/tasks/drift/repair.ts'
import { systemTaskPrefix } from '../../../src/tasks/task.ts'
import { sleep } from '../../../src/base/waiting/timers.ts'
import type { SendLetter } from '../../world/systems/mail.ts'
import { errorText } from '../../world/effect.ts'
import type { ReconcilerOptions, RepairDecision } from '../../world/reconciler.ts'
import type { System } from '../../world/system.ts'
import { openWorld, type World } from '../../world/world.ts'
import { IdleAgents } from './idle.ts'
import {
  readAgentSnapshot,
  agentPrefix,
  conditionsPrefix,
  holdPrefix,
  childResourceWrites,
  planPrefix,
} from './agent-now.ts'
import type { AgentSnapshot, ControllerWrite } from './agent-now.ts'
import { askOperator, deletionTaskName, lostHostTaskName } from './ask.ts'
import { SpaceEntries } from './entries.ts'
import { startProvisioning } from './hiring.ts'
import { Hosts, leaveBehind, hostLostAfterMs } from './hosts.ts'
import { containerNodeAddress, buildReconcilers, runtimeName } from './kinds.ts'
import { serveLogs, lastErrorLine, type LogSource } from './logs.ts'
import { outsidePrefix, type OpenTofuStateStore } from './outside.ts'
import { cancelLegacyTasks, legacyTaskNames } from './old-names.ts'
import { Secrets } from './secrets.ts'
import type { AgentsSettings } from './settings.ts'
import { tokenWrites, tokensLeft, tokensPrefix } from './tokens.ts'

/** Per-agent sockets to the node, each restricted to that agent's permissions. */
interface Sockets {
  /** Contains one directory per agent, each with a `node.sock`. */
  readonly folder: string
  /** Returns the reason why an agent cannot have a socket, if there is one. */
  missing(agent: string): string | undefined
  /** Resolves once exactly these agents can use their sockets. */
  open(grants: ReadonlyMap<string, readonly Grant[]>): Promise<void>
}

type Verify = NonNullable<ReconcilerOptions['verify']>

export interface KeeperOptions {
  readonly client: SkeinClient
  readonly settings: AgentsSettings
  /** Custom adapters, by the kind of child resource that each manages: `runtime`, or a channel. */
  readonly systems: Readonly<Record<string, System>>
  /** Sends emails to customers, in place of the mail provider in the settings. */
  readonly mail?: SendLetter | undefined
  /** An independent second check before each repair. Unless it agrees, the repair is escalated. */
  readonly verify?: ((kind: string, ...of: Parameters<Verify>) => Promise<boolean>) | undefined
  /** The name of this host. Agents stay on the host that their record names. */
  readonly host: string
  /**
   * When this controller started. The failure that stopped it may have stopped all agents too, so earlier repairs are
   * not counted as repeats.
   */
  readonly startedMs: number
  /** The directory for the scripts and logs of plain processes. */
  readonly folder: string
  /** The address of the node, for agents that get no socket of their own. */
  readonly node: string
  readonly sockets?: Sockets | undefined
  readonly signal: AbortSignal
  readonly tell: (line: string) => void
}

/** The debounce delay, so that changes that arrive together are reconciled together. The intervals here are untuned. */
const debounceMs = 50
/** The interval of a full resync, because grace periods and host timeouts expire without any change to an entry. */
const resyncMs = 30_000
/** The polling interval for failing repairs while any agent has drift. */
const problemPollMs = 2_000
const retryMs = 1_000
/** The same interval as reconciler sweeps. */
const reportMs = 300_000
const repairsAreOff = 'repairs are off: see `skein agents repair`'
const writesPerTransaction = 200
/** A refill costs a node as much as 50 other operations, and a transaction is limited to 1,000 of those. */
const refillsPerTransaction = 10
/** From the design: after this many failed starts, the agent is rolled back to its previous revision. */
const maxFailedStarts = 3
/** A revision that has run this long is considered able to start. Untuned. */
const provenMs = 60_000

/**
 * Records the runtime settings with which an agent last worked, and those that failed to start. Only callers that may
 * start processes can write under `history/ran/`.
 */
const ranPrefix = 'history/ran/'

const wasKilled = 'the keeper was killed'

/** Returns the agent name under which a host's controller acts. */
export function keeperName(host: string): string {
  return `keeper@${host}`
}

/** A repair that is failing or escalated. */
interface RepairProblem {
  readonly task: string
  readonly says: string
  /** The fields that it would write. */
  readonly to: Fields
  readonly failures: number
  readonly isAsking: boolean
}

export class AgentController {
  readonly #options: KeeperOptions
  readonly #space: ClientSpace
  readonly #worker: World<ClientTransaction>
  readonly #entries: SpaceEntries
  readonly #secrets: Secrets
  readonly #hosts: Hosts
  /** The agents that run on this host, with their permissions on the node. */
  readonly #grants = new Map<string, readonly Grant[]>()
  /** The resource kinds that this controller reconciles. */
  #kinds: readonly string[] = []
  readonly #changed = new Set<string>()
  #isAllChanged = true
  #wake = Promise.withResolvers<void>()
  /** Keyed by `<kind>/<id>`. */
  #problems = new Map<string, RepairProblem>()
  #nextProblemPollMs = 0
  readonly #idle = new IdleAgents()
  #leftovers: System | undefined
  #runtime: LogSource | undefined
  #infrastructure: OpenTofuStateStore | undefined
  #reportedMs = -Infinity
  /**
   * Agents being deleted that have no desired resources left, with the number of the observation that must confirm it
   * and when that is due.
   */
  readonly #finalizing = new Map<string, { readonly number: number; readonly fromMs: number }>()

  constructor(options: KeeperOptions) {
    const { client, settings, host } = options
    this.#options = options
    this.#space = client.space(settings.space ?? 'cloud')
    this.#worker = openWorld(this.#space)
    this.#entries = new SpaceEntries(this.#space)
    this.#secrets = new Secrets(settings.secrets)
    this.#hosts = new Hosts({
      host,
      kind: runtimeName(settings),
      space: this.#space,
      entries: this.#entries,
      owner: settings.owner,
      changed: () => this.#onEntryChanged(),
    })
  }

  /** Runs until the signal aborts. */
  async run(): Promise<void> {
    const { settings, signal, host, tell, verify } = this.#options
    const note = (key?: string): void => this.#onEntryChanged(key)
    const prefixes = [wantPrefix, seenPrefix, 'hold/', ranPrefix, tokensPrefix, paysPrefix, outsidePrefix, errorsPrefix]
    await Promise.all(prefixes.map((prefix) => this.#entries.open(prefix, signal, note)))
    const following = this.#hosts.follow(signal)
    await Promise.race([this.#hosts.areKnown, following])
    const sockets = this.#options.sockets?.folder
    const shared = { ...this.#options, sockets, secrets: this.#secrets, space: this.#space, entries: this.#entries }
    const { system, kinds, leftovers, outside } = await buildReconcilers(shared)
    this.#infrastructure = outside
    this.#leftovers = leftovers
    this.#kinds = Object.keys(kinds)
    const workers = new Set([this.#worker])
    for (const [kind, options] of Object.entries(kinds)) {
      // Give each module its own worker: it may take an hour, and must not block processes and payments.
      const worker = isInfrastructureKind(kind) ? openWorld(this.#space) : this.#worker
      workers.add(worker)
      worker.reconciler(kind, {
        ...options,
        ...(verify && { verify: (...difference) => verify(kind, ...difference) }),
        decide: (id, difference) => this.#decideRepair(kind, id, difference),
      })
    }
    // A no-op: agent records are derived from the other kinds, which are observed separately.
    this.#worker.task(`${systemTaskPrefix}agent:look`, {
      key: ({ request }: { readonly request: string }) => request,
      run: () => null,
    })
    const begun = beginObserveOnly(
      this.#entries.read(repairsKey),
      host,
      settings.repair ?? defaultRepairSetting,
      Date.now(),
    )
    if (begun !== undefined) await this.#write([[repairsKey, 'set', begun as Fields]])
    await this.#takeOver()
    tell(`keeps the agents of ${host} in the space ${this.#space.name}`)
    this.#runtime = { entries: this.#entries, kind: runtimeKind(host), system }
    serveLogs(this.#worker, this.#runtime)
    const provisioning = await startProvisioning({ ...shared, world: this.#worker, olderHost: () => this.#hosts.older })
    // Load these first, or an agent that is awaiting a decision would appear to have only just begun waiting.
    await this.#readProblems()
    const { atOnce = 8 } = settings.limits ?? {}
    const working = [...workers].map((worker) => worker.work({ atOnce, signal }))
    await Promise.all([following, this.#controlLoop(), ...working, ...provisioning, this.#cancelLegacyTasks()])
  }

  /**
   * Cancels tasks with legacy names once no controller of version 0.2 is left to work on them. Fleets are upgraded host
   * by host.
   */
  async #cancelLegacyTasks(): Promise<void> {
    const { signal } = this.#options
    while (this.#hosts.older !== undefined && !signal.aborted) await sleep(problemPollMs, signal).catch(() => undefined)
    const names = ['delete-agent', 'lost-host', 'agent:look', ...this.#kinds.flatMap(legacyTaskNames)]
    if (!signal.aborted) await cancelLegacyTasks(this.#space, names)
  }

  /**
   * Ends the attempts of this host's previous controller, which has died, instead of waiting for their leases to
   * expire.
   */
  async #takeOver(): Promise<void> {
    const { client, host } = this.#options
    const agent = keeperName(host)
    // Controllers that share a token share one agent name, so their attempts cannot be told apart.
    if (((await client.me()).agent ?? agent) !== agent) return
    const { tasks } = this.#space
    for (const { id, kind, attempts } of (await tasks.list({ state: 'running', by: agent })).tasks) {
      const last = attempts.at(-1)
      if (last?.by !== agent || last.end !== 'running') continue
      const isEffect = kind === 'effect'
      await tasks.finish(id, last.attempt, isEffect ? { error: wasKilled } : { laterMs: 0 }).catch(() => undefined)
      // Retry at once. The next attempt first checks what this one did externally.
      if (isEffect) await tasks.answer(id, 'retry', wasKilled).catch(() => undefined)
    }
  }

  /** Marks the agents that a changed entry affects, and wakes the control loop. */
  #onEntryChanged(key?: string): void {
    const [, id] = /^(?:(?:want|seen|hold|outside)\/[^/]+|tokens)\/([^@]+)/.exec(key ?? '') ?? []
    if (id !== undefined && this.#entries.read(agentPrefix + id) !== undefined) this.#changed.add(id)
    else if (key === undefined || /^(?:want|seen|hold)\//.test(key)) this.#isAllChanged = true
    const isHold = key?.startsWith('hold/') === true
    // Only the responsible controller requests an observation: one per provider is enough.
    const isMine = id === undefined || this.#hosts.isMine(readAgentSnapshot(this.#entries, id)?.agent.host)
    // During the observe-only period, `apply --now` starts an agent that was only being observed.
    if (isMine && (isHold || (id !== undefined && key === agentPrefix + id)))
      this.#requestObservation(id).catch(() => undefined)
    this.#wake.resolve()
  }

  /** Requests a new observation, because differences that were skipped so far may now be repaired. */
  async #requestObservation(id?: string): Promise<void> {
    const request = `${id ?? 'all'}/${crypto.randomUUID()}`
    const input = { request, ...(id !== undefined && { id }) }
    const hasSkippedDrift = (kind: string): boolean =>
      id === undefined ||
      knownIn(this.#entries.read(`${seenPrefix}${kind}/${id}`)).drift.some(({ leftAlone }) => leftAlone !== undefined)
    await Promise.all(
      this.#kinds
        .filter(hasSkippedDrift)
        .map((kind) => this.#space.tasks.add(`${systemTaskPrefix}${kind}:look/${request}`, { input })),
    )
  }

  async #controlLoop(): Promise<void> {
    const { signal, tell } = this.#options
    let resyncedAtMs = -Infinity
    while (!signal.aborted) {
      if (performance.now() - resyncedAtMs >= resyncMs) this.#isAllChanged = true
      if (this.#isAllChanged) resyncedAtMs = performance.now()
      const isAll = this.#isAllChanged
      const ids = isAll ? [...this.#entries.below(agentPrefix)] : [...this.#changed]
      // Agents whose records are gone lose their permissions.
      if (isAll) this.#grants.clear()
      this.#isAllChanged = false
      this.#changed.clear()
      this.#wake = Promise.withResolvers<void>()
      let waitMs = resyncMs
      try {
        const writes = ids.flatMap((id) => this.#reconcile(id, Date.now()))
        // Open the sockets first, because the reconcilers start an agent as soon as its desired state is written.
        await this.#options.sockets?.open(this.#grants)
        await this.#write(writes)
        if (await this.#readProblems()) waitMs = problemPollMs
        const idle = this.#idle.look(this.#space, this.#entries, this.#grants.keys(), (id) => this.#changed.add(id))
        waitMs = Math.min(waitMs, await idle)
        if (await this.#finalizeDeletions()) waitMs = problemPollMs
        if (await this.#confirmDeletions()) waitMs = problemPollMs
        await this.#write([...(await this.#hosts.settle()), ...this.#rollOut(Date.now()), ...this.#report(Date.now())])
        if (this.#hosts.isAsking) waitMs = problemPollMs
        if (isAll) await this.#withdraw()
        if (this.#changed.size > 0) this.#wake.resolve()
      } catch (error) {
        if (signal.aborted) return
        tell(`tries again: ${errorText(error)}`)
        this.#isAllChanged = true
        waitMs = retryMs
      }
      await Promise.race([this.#wake.promise, sleep(waitMs, signal).catch(() => undefined)])
      await sleep(debounceMs, signal).catch(() => undefined)
    }
  }

  /**
   * Records a periodic sweep of the kind `agent`, from which drift reports and alerts tell that a controller is
   * running.
   */
  #report(nowMs: number): readonly ControllerWrite[] {
    if (performance.now() - this.#reportedMs < reportMs || !this.#hosts.isMine(undefined)) return []
    this.#reportedMs = performance.now()
    const looked = [...this.#entries.below(agentPrefix)].length
    return [[`${seenPrefix}agent`, 'set', { sweep: [{ at: nowMs, looked, failed: {}, drift: {}, isOfSystem: true }] }]]
  }

  /** Advances the staged rollout of changed plans. */
  #rollOut(nowMs: number): readonly ControllerWrite[] {
    if (!this.#hosts.isMine(undefined)) return []
    const entries = this.#entries
    const { read } = entries
    return [...entries.below(planPrefix)].flatMap((name): ControllerWrite[] => {
      const plan = read(planPrefix + name)
      if (parseRollout(plan) === undefined) return []
      const ids = [...entries.below(agentPrefix)].filter((id) => fieldsIn(read(agentPrefix + id))['plan'] === name)
      const agents = ids.map((agent) => ({ agent, conditions: conditionsIn(read(conditionsPrefix + agent)) }))
      const fields = advanceRollout(plan, agents, nowMs)
      return fields === undefined ? [] : [[planPrefix + name, 'set', fields]]
    })
  }

  /** Reconciles one agent, and returns the resulting writes. `placed` is its host, if that is not recorded yet. */
  #reconcile(id: string, nowMs: number, placed?: string): readonly ControllerWrite[] {
    const snapshot = readAgentSnapshot(this.#entries, id, placed)
    const { host } = this.#options
    this.#grants.delete(id)
    if (snapshot === undefined || !this.#hosts.isMine(snapshot.agent.host)) return []
    const { deleting, ...undeleted } = snapshot.agent
    const needsApproval = this.#needsDeletionApproval(snapshot.agent)
    const now: AgentSnapshot = needsApproval ? { ...snapshot, agent: undeleted } : snapshot
    const { agent, plan, before, parts: begun } = now
    if (agent.host === undefined && plan !== undefined) {
      const full = withPlan(agent, plan)
      // The agent may already be running, for instance if its record was lost.
      const [present] = now.left.flatMap((kind) => parseRuntimeHost(kind) ?? [])
      const chosen = full.runtime?.host ?? present ?? this.#hosts.choose(full)
      if (chosen !== undefined)
        return [[agentPrefix + id, 'set', { host: chosen }], ...this.#reconcile(id, nowMs, chosen)]
    }
    const goneHost = [agent.host, ...now.left.map(parseRuntimeHost)].find(
      (candidate) => candidate !== undefined && this.#hosts.isGone(candidate),
    )
    if (goneHost !== undefined && agent.host !== undefined && goneHost !== agent.host) {
      const { reason, since = nowMs } = before.Running ?? {}
      // An operator who moves an agent off a lost host accepts that it may still be running there.
      if (reason === 'host_gone' || (reason === 'moving' && nowMs - since >= hostLostAfterMs))
        return leaveBehind(id, goneHost)
    }
    const missing = this.#missingSecrets(agent, plan)
    const full = plan === undefined ? undefined : withPlan(agent, plan)
    const left = full && tokensLeft(this.#entries, full, nowMs)
    const question = needsApproval ? deletionTaskId(snapshot.agent) : this.#hosts.questionAbout(agent.host ?? '')
    const why = needsApproval ? `${deleting?.by} wants to delete it` : `${agent.host} gives no sign of life`
    const conditionsNow = conditionsOf({
      ...now,
      seen: this.#withErrors(id, now, missing),
      nowMs,
      ...(goneHost !== undefined && { goneHost }),
      ...(left !== undefined && { tokensLeft: left }),
      isIdle: this.#idle.has(id),
      ...(question !== undefined && { asked: { question, why } }),
    })
    const desired =
      childResourcesOf({ ...now, conditions: conditionsNow, nowMs })?.map((part) => this.#withHostEnv(part)) ?? begun
    // Without its secret, a new child resource would only fail repeatedly.
    const possible = desired.filter(({ kind }) => missing[kind] === undefined || now.begun.includes(kind))
    const { parts, conditions, writes } = this.#rollBackIfFailing(id, possible, conditionsNow, now, nowMs)
    if (agent.deleting !== undefined && now.left.length === 0 && parts.length === 0) {
      if (!this.#finalizing.has(id)) this.#finalizing.set(id, { number: 0, fromMs: 0 })
    } else this.#finalizing.delete(id)
    const isChanged = !isEqual(conditions as unknown as Value, before as unknown as Value)
    const conditionsWrite: ControllerWrite = [conditionsPrefix + id, 'set', conditions as unknown as Fields]
    const tokens = full === undefined ? [] : tokenWrites(this.#entries, full)
    // A process that is being stopped keeps its permissions, so that it can hand back its tasks.
    if ([...now.left, ...parts.map(({ kind }) => kind)].includes(runtimeKind(host)))
      this.#grants.set(id, grantsOf(full ?? agent, this.#space.name))
    return [...childResourceWrites(parts, begun), ...writes, ...tokens, ...(isChanged ? [conditionsWrite] : [])]
  }

  /**
   * Adds host-specific variables to the runtime's desired state. A container keeps its mounts, so one created with a
   * different node socket shows a different address and is replaced.
   */
  #withHostEnv(part: AgentPart): AgentPart {
    const { sockets, settings, host } = this.#options
    if (part.kind !== runtimeKind(host)) return part
    const env = fieldsIn(part.fields['env'])
    const extra: Record<string, string> = {}
    if (sockets !== undefined && settings.systems?.docker !== undefined) extra['SKEIN_NODE'] = containerNodeAddress
    // A process that uses a module's output is restarted when the output changes.
    const outputs = Object.values(env).flatMap((variable) => {
      const { secret } = fieldsIn(variable)
      return (typeof secret === 'string' ? this.#secrets.output(secret) : undefined) ?? []
    })
    if (outputs.length > 0) extra['SKEIN_OUTSIDE'] = this.#infrastructure?.markOf(outputs) ?? ''
    return Object.keys(extra).length === 0 ? part : { ...part, fields: { ...part.fields, env: { ...extra, ...env } } }
  }

  /** Reports whether the agent's deletion still needs an operator's approval. */
  #needsDeletionApproval({ deleting }: AgentRecord): boolean {
    return deleting !== undefined && !deleting.isAgreed && this.#options.settings.ask?.includes('delete') === true
  }

  /** Escalates deletions that need approval, and applies the decisions. Returns whether any is still pending. */
  async #confirmDeletions(): Promise<boolean> {
    const { owner } = this.#options.settings
    let isOpen = false
    for (const id of this.#entries.below(agentPrefix)) {
      const agent = agentIn(this.#entries.read(agentPrefix + id))
      if (agent?.deleting === undefined || !this.#needsDeletionApproval(agent) || !this.#hosts.isMine(agent.host))
        continue
      const endsMs = Math.max(0, (volumeExpiresAt(agent) ?? 0) - Date.now())
      const paid = parsePayment(this.#entries.read(`${paysPrefix}${agent.billing?.subscription}`))
      const bill =
        paid && isSubscriptionPaying(paid)
          ? ` Its customer goes on paying ${moneyText(paid)} until you end that at Stripe.`
          : ''
      const answers = {
        yes: `${id} stops, and loses its channels. Its volume is deleted in ${durationText(endsMs)}.${bill}`,
        no: `${id} stays as it is.`,
      }
      const text = `${agent.deleting.by} wants to delete the agent ${id}, with everything that it owns. Agree?`
      const { state, result } = (await askOperator(this.#space, deletionTaskId(agent), text, answers, owner)) ?? {}
      if (state === 'asking') isOpen = true
      else {
        const isAgreed = state === 'done' && result === 'yes'
        await this.#write([[agentPrefix + id, 'set', { deleting: isAgreed ? { isAgreed } : null }]])
      }
    }
    return isOpen
  }

  /**
   * Cancels escalations that no longer need a decision: the host is back or has no agents, or the agent is no longer
   * being deleted.
   */
  async #withdraw(): Promise<void> {
    const isOpen = (name: string, of: string, id: string): boolean => {
      if (name === lostHostTaskName) return this.#hosts.isLost(of) && (this.#hosts.questionAbout(of) ?? id) === id
      const agent = agentIn(this.#entries.read(agentPrefix + of))
      return agent !== undefined && deletionTaskId(agent) === id
    }
    for (const name of [lostHostTaskName, deletionTaskName]) {
      for (const { id } of (await this.#space.tasks.list({ name, state: 'asking' })).tasks) {
        const [, of = ''] = id.split('/')
        if (!isOpen(name, of, id)) await this.#space.tasks.answer(id, 'drop', 'nothing is left to decide')
      }
    }
  }

  /** Returns, by kind, the missing secret or socket that keeps a child resource from starting on this host. */
  #missingSecrets(agent: AgentRecord, plan: AgentPlan | undefined): Readonly<Record<string, string>> {
    const full = plan === undefined ? agent : withPlan(agent, plan)
    const runtime = Object.values(full.runtime?.env ?? {}).map(
      (variable) => [runtimeKind(agent.host ?? ''), fieldsIn(variable)['secret']] as const,
    )
    const channels = channelsOf(full).map(([kind, { secret }]) => [kind, secret] as const)
    const socket = this.#options.sockets?.missing(agent.agent)
    const withoutSocket = socket === undefined ? {} : { [runtimeKind(agent.host ?? '')]: socket }
    const withoutSecret = Object.fromEntries(
      [...runtime, ...channels].flatMap(([kind, secret]) => {
        const isNeeded = typeof secret === 'string' && this.#kinds.includes(kind)
        const reason = isNeeded ? this.#secrets.missing(secret) : undefined
        return reason === undefined ? [] : [[kind, reason]]
      }),
    )
    return { ...withoutSecret, ...withoutSocket }
  }

  #withErrors(
    id: string,
    { seen, begun }: AgentSnapshot,
    missing: Readonly<Record<string, string>>,
  ): AgentSnapshot['seen'] {
    const all: Record<string, SeenPart> = { ...seen }
    for (const kind of new Set([...begun, ...Object.keys(missing)])) {
      const problem = this.#problems.get(`${kind}/${id}`)
      const known = all[kind]?.known ?? emptyRecordedState
      const error = missing[kind] ?? (problem?.isAsking === true ? undefined : problem?.says)
      if (error !== undefined) all[kind] = { ...all[kind], known, error }
      // The repair is awaiting approval.
      const [first, ...drift] = known.drift
      if (problem?.isAsking !== true || first === undefined || first.question !== undefined) continue
      const { answer: _, ...open } = first
      const escalated = { ...open, question: problem.task, why: problem.says }
      all[kind] = { ...all[kind], known: { ...known, drift: [escalated, ...drift] } }
    }
    return all
  }

  /**
   * Rolls a revision that cannot start back to the runtime settings that last worked, until the manifest changes again.
   */
  #rollBackIfFailing(
    id: string,
    parts: readonly AgentPart[],
    conditions: Conditions,
    { parts: begun, agent }: AgentSnapshot,
    nowMs: number,
  ): {
    readonly parts: readonly AgentPart[]
    readonly conditions: Conditions
    readonly writes: readonly ControllerWrite[]
  } {
    const same = { parts, conditions, writes: [] }
    const next = parts.find(({ kind }) => kind === runtimeKind(agent.host ?? ''))
    const current = begun.find(({ kind }) => kind === next?.kind)
    if (next === undefined || current === undefined) return same
    const ran = fieldsIn(this.#entries.read(ranPrefix + id))
    const [worked, failed] = [ran['worked'], ran['failed']].map((cell) =>
      Array.isArray(cell) ? (cell[0] as Value) : undefined,
    )
    const { Running, Ready } = conditions
    const fields = withoutNull(next.fields)
    const problem = this.#problems.get(`${next.kind}/${id}`)
    const isForThisRevision = Object.entries(problem?.to ?? {}).every(([name, value]) =>
      isEqual(value ?? undefined, fields[name]),
    )
    if (worked !== undefined && isEqual(failed, fields)) {
      const says = `its newest revision could not start, so the earlier one is back`
      const earlier = { ...next, fields: worked as Fields }
      const since = Ready?.reason === 'degraded' ? Ready.since : nowMs
      const condition = { is: 'no', reason: 'degraded', says, since } as const
      return {
        parts: parts.map((part) => (part === next ? earlier : part)),
        conditions: { ...conditions, Ready: condition },
        writes: [],
      }
    }
    if (problem !== undefined && isForThisRevision && worked !== undefined && !isEqual(worked, fields)) {
      if (!problem.isAsking && problem.failures < maxFailedStarts) return same
      this.#options.tell(`${id} goes back to its earlier revision: ${problem.says}`)
      if (problem.isAsking)
        void this.#space.tasks.answer(problem.task, 'no', 'the earlier revision comes back').catch(() => undefined)
      return { ...same, writes: [[ranPrefix + id, 'set', { failed: [fields] }]] }
    }
    const isProven = Running?.is === 'yes' && nowMs - Running.since >= provenMs && agent.deleting === undefined
    const recorded = knownIn(this.#entries.read(`${seenPrefix}${next.kind}/${id}`))
    // Until the next observation, a new revision appears to be running because the previous one is.
    const isInForce = recorded.drift.length === 0 && !hasUnobservedChange(current.fields, recorded)
    const works = withoutNull(current.fields)
    // After an upgrade from version 0.2 nothing is recorded yet, and the newest revision may be one that failed to
    // start.
    const shouldRecord = worked === undefined || (isEqual(works, fields) && !isEqual(worked, works))
    return isProven && isInForce && shouldRecord
      ? { ...same, writes: [[ranPrefix + id, 'set', { worked: [works] }]] }
      : same
  }

  /**
   * Overrides the repair policy for one difference. Holds and operators' decisions take precedence over the rules for
   * its class.
   */
  #decideRepair(
    kind: string,
    id: string,
    { class: driftClass, would, triage }: Difference,
  ): RepairDecision | undefined {
    // These actions change nothing external.
    if (would === 'link' || would === 'import') return undefined
    const now = readAgentSnapshot(this.#entries, id)
    if (now?.holds.pause !== undefined) return { leave: `${now.holds.pause.by} has paused it` }
    if (observeOnlyUntil(this.#entries.read(repairsKey)) > Date.now() && now?.agent.now !== true)
      return { leave: repairsAreOff }
    if (now === undefined) return undefined
    // Only a lapsed payment or an operator removes a child resource. One that is running although it could not start
    // now predates its record.
    const parts = childResourcesOf({ ...now, begun: [...now.begun, kind], conditions: now.before, nowMs: Date.now() })
    const isDesired = parts === undefined || parts.some((part) => part.kind === kind)
    if (driftClass === 'extra' && (isDesired || now.agent.host === undefined))
      return { leave: 'its agent is on record' }
    // An operator who deletes an agent has approved the loss of everything that it owns.
    if (driftClass === 'extra') return triage === 'danger' && now.agent.deleting === undefined ? undefined : 'agreed'
    // A resource that has never existed cannot be a symptom of a mass disappearance, so creating it needs no approval.
    const { links } = knownIn(this.#entries.read(`${seenPrefix}${kind}/${id}`))
    return driftClass === 'missing' && isDesired && Object.keys(links).length === 0 ? 'agreed' : undefined
  }

  /** Loads the failing repairs of the kinds that have drift. Returns whether to poll again soon. */
  async #readProblems(): Promise<boolean> {
    if (performance.now() < this.#nextProblemPollMs) return true
    const kinds = this.#kinds.filter((kind) =>
      [...this.#entries.below(`${seenPrefix}${kind}/`)].some((id) =>
        hasDrift(this.#entries.read(`${seenPrefix}${kind}/${id}`)),
      ),
    )
    const problems = new Map<string, RepairProblem>()
    for (const kind of kinds) {
      for (const state of ['asking', 'waiting'] as const) {
        const { tasks } = await this.#space.tasks.list({ name: `${systemTaskPrefix}${kind}:repair`, state })
        for (const { id: task, input, attempts, says, question } of tasks) {
          const failed = attempts.filter(
            ({ end, error }) => (end === 'failed' || end === 'unclear') && error !== wasKilled,
          )
          const isAsking = question !== undefined
          if (failed.length === 0 && !isAsking) continue
          const { id, difference: { to = {} } = {} } = parseRepair(input) ?? {}
          const previous = this.#problems.get(`${kind}/${id}`)
          const escalationText =
            previous?.task === task
              ? previous.says
              : await this.#describeEscalation(kind, id, repairQuestion(input)?.detail ?? says)
          problems.set(`${kind}/${id}`, {
            task,
            says: failed.at(-1)?.error ?? (isAsking ? escalationText : says),
            to,
            failures: failed.length,
            isAsking,
          })
        }
      }
    }
    for (const key of new Set([...problems.keys(), ...this.#problems.keys()])) {
      if (JSON.stringify(problems.get(key)) === JSON.stringify(this.#problems.get(key))) continue
      this.#changed.add(key.slice(key.indexOf('/') + 1))
      this.#wake.resolve()
    }
    this.#problems = problems
    this.#nextProblemPollMs = performance.now() + problemPollMs
    return kinds.length > 0
  }

  /** Describes why a repair is escalated. For a process that keeps exiting, adds the most telling line of its log. */
  async #describeEscalation(kind: string, id: string | undefined, description: string): Promise<string> {
    if (kind !== this.#runtime?.kind || id === undefined) return description
    const line = await lastErrorLine(this.#runtime, id, this.#options.signal)
    return line === undefined ? description : `${description}. Its last words: ${line}`
  }

  /**
   * Deletes an agent's record once complete observations have found none of its resources. Returns whether any
   * observation is still in progress.
   */
  async #finalizeDeletions(): Promise<boolean> {
    let isObserving = false
    for (const [id, { number, fromMs }] of this.#finalizing) {
      if (performance.now() < fromMs) continue
      const { agent, plan } = readAgentSnapshot(this.#entries, id) ?? {}
      if (agent?.deleting === undefined || !this.#hosts.isMine(agent.host)) {
        this.#finalizing.delete(id)
        continue
      }
      const volumeEndsMs = volumeExpiresAt(agent) ?? 0
      const volume = agent.runtime?.volume ?? plan?.runtime?.volume
      if (this.#leftovers !== undefined && volume !== undefined && Date.now() < volumeEndsMs) continue
      const channels = channelsOf(plan === undefined ? agent : withPlan(agent, plan)).map(([name]) => name)
      const modules = Object.keys({ ...plan?.outside, ...agent.outside }).map(infrastructureKind)
      const kinds = [runtimeKind(agent.host ?? ''), 'access', ...channels, ...modules]
      const request = `${id}/deleted-${agent.deleting.at}-${number}`
      const observations = kinds
        .filter((kind) => this.#entries.read(seenPrefix + kind) !== undefined)
        .map(async (kind) => {
          const task = `${systemTaskPrefix}${kind}:look/${request}`
          await this.#space.tasks.add(task, { input: { id, request, isLookOnly: true } })
          return fieldsIn((await this.#space.tasks.get(task))?.result)
        })
      const results = await Promise.all(observations)
      if (results.some(({ looked }) => looked === undefined)) {
        isObserving = true
        continue
      }
      const mayRemain = results.some(({ looked, failed }) => looked !== 0 || Object.keys(fieldsIn(failed)).length > 0)
      if (mayRemain || (await this.#removeLeftovers(id, volumeEndsMs))) {
        this.#finalizing.set(id, { number: number + 1, fromMs: performance.now() + resyncMs })
        continue
      }
      const exists = (key: string): boolean => this.#entries.read(key) !== undefined
      const keys = [conditionsPrefix, holdPrefix, ranPrefix, agentPrefix].map((prefix) => prefix + id)
      await this.#write([
        ...keys.filter(exists).map((key): ControllerWrite => [key, 'delete']),
        // A budget cannot be deleted, so stop its refills instead.
        ...[tokensPrefix + id].filter(exists).map((key): ControllerWrite => [key, 'refill', { amount: 0 }]),
      ])
      this.#finalizing.delete(id)
      this.#options.tell(`${id} is deleted: nothing of it is left outside`)
    }
    return isObserving
  }

  /**
   * Removes what the runtime has left behind. Returns whether anything remains, because a volume is still being
   * retained or the system failed.
   */
  async #removeLeftovers(agentId: string, volumeEndsMs: number): Promise<boolean> {
    const { signal, tell } = this.#options
    const attempt = { signal, fence: 0, idempotencyKey: agentId }
    let isLeft = false
    try {
      for await (const resource of this.#leftovers?.list({ signal, only: { of: agentId } }) ?? []) {
        if (resource.of !== agentId) continue
        if (resource.fields['is'] === 'volume' && Date.now() < volumeEndsMs) isLeft = true
        else await this.#leftovers?.remove?.(resource, attempt)
      }
    } catch (error) {
      tell(`${agentId} is not deleted yet: ${errorText(error)}`)
      return true
    }
    return isLeft
  }

  async #write(writes: readonly ControllerWrite[]): Promise<void> {
    const refills = writes.filter(([, operation]) => operation === 'refill')
    for (let from = 0; from < refills.length; from += refillsPerTransaction) {
      await this.#space.transact((tx) => {
        for (const [key, operation, fields] of refills.slice(from, from + refillsPerTransaction)) {
          tx.run(key, 'budget', operation, { ...fields })
        }
      }).durable
    }
    const others = writes.filter(([, operation]) => operation !== 'refill')
    for (let from = 0; from < others.length; from += writesPerTransaction) {
      await this.#space.transact((tx) => {
        for (const [key, operation, fields] of others.slice(from, from + writesPerTransaction)) {
          if (operation === 'delete') tx.delete(key)
          else tx.run(key, 'record', operation, { fields })
        }
      }).durable
    }
  }
}

/** Returns the id of the task that asks whether an agent may be deleted. */
function deletionTaskId({ agent, deleting }: AgentRecord): string {
  return `${deletionTaskName}/${agent}/${deleting?.at}`
}

function hasDrift(value: unknown): boolean {
  return knownIn(value).drift.length > 0
}

function withoutNull(fields: Fields): Fields {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== null))
}
