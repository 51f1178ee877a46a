/**
 * The session of one coding agent in a repository: it takes issues, publishes the files that the agent changes, and
 * responds to the hooks of the agent's client. It runs in the process that the client starts, because only that process
 * has the user's permissions in the working directory. An issue is a task and all other state is in the agent's
 * presence, so nothing is left behind when the session ends.
 */
import { relative, sep } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../src/base/errors.ts'
import { defaultLeaseMs } from '../../src/base/lease.ts'
import { asFields, type Value } from '../../src/base/value.ts'
import type { ShowOptions, SkeinClient } from '../client/index.ts'
import { redactSecrets } from '../../src/tasks/secrets.ts'
import { rendezvousRank } from '../../src/tasks/rotation.ts'
import type { TakenTask } from '../../src/tasks/task-operations.ts'
import type { TaskView } from '../../src/tasks/view.ts'
import { parseAgentPresence, parseUnreachable, issueName, listIssues, newIssue, onlyAsked, slugOf } from './at-work.ts'
import type { AgentPresence, IssueSpace } from './at-work.ts'
import { git, worktreeOf } from '../cli/git.ts'
import { GitHubIssues, gitHubSyncIntervalMs } from './github.ts'
import { issueInPrompt, sharesWork, writtenFiles, type HookCall } from './hook-call.ts'
import { costBudget } from './telemetry.ts'
import { words, type Handover } from './words.ts'

/** Heartbeat interval, well within the task lease after which a dead agent's issue is released. */
const heartbeatMs = defaultLeaseMs / 3
/**
 * After the client has been idle for this long, heartbeats stop, so that other agents may take over its issue. Untuned.
 */
const idleMs = 30 * 60_000
/** After an agent has been inactive for this long, others may edit the files that it changed. Untuned. */
const activeMs = 5 * 60_000
/**
 * How long to wait for a task: it may be offered to another node first, and its holder's last changes may be in flight.
 * A hook must still respond in time afterwards.
 */
const takeTimeoutMs = 1_200
/**
 * Within this time, other nodes have usually confirmed an attempt or reported a free issue, even on busy hosts.
 * Untuned.
 */
const confirmTimeoutMs = 500
/** How long a prompt may wait for other machines that may hold the issue, and for its title from GitHub. Untuned. */
const initialSyncTimeoutMs = 5_000
/** How long to wait for peer discovery, because the git remote may not respond. Untuned. */
const discoveryTimeoutMs = 10_000
/**
 * How long the presence outlives the session, because the client reports its final costs after it has terminated this
 * process. Untuned.
 */
const lastCostsMs = 5_000
/** A presence value is limited to 4 kB, and file names can be long. */
const maxFiles = 20
const maxFileBytes = 2_500
/** Maximum length of the handover note for the next agent. */
const maxNoteLength = 600

export interface AgentSessionOptions {
  readonly client: SkeinClient
  readonly space: string
  readonly agent: string
  /** The client's name for its session. */
  readonly session: string
  readonly host: string
  readonly dir: string
  /** Whether this host's node discovers other machines through the git remote. */
  readonly isInFleet: boolean
}

type TakenIssue = Pick<TakenTask, 'id' | 'attempt' | 'input' | 'before'>

/** An issue that this agent works on. */
interface HeldIssue {
  readonly id: string
  attempt: string
  isLost?: boolean
  /** Whether the agent has been notified that it lost the issue. */
  isTold?: boolean
  /**
   * The state of the worktree when a prompt mentioned the issue. If it stays unchanged, the prompt was only a question.
   */
  namedAt?: string
  /** Whether this agent introduced the issue, which no other agent knew. */
  isNew?: boolean
}

export class AgentSession {
  readonly #options: AgentSessionOptions
  readonly #space: IssueSpace
  readonly #abort = new AbortController()
  readonly #others = new Map<string, AgentPresence>()
  readonly #reportedOverlaps = new Set<string>()
  readonly #files = new Map<string, number>()
  readonly #tree: string
  readonly #gitHub: GitHubIssues
  /** Resolves when the initial sync with GitHub and peer discovery have finished. */
  #initialSync: Promise<unknown> | undefined
  /** Resolves when the node has finished its first discovery of other machines. */
  readonly #discovered = Promise.withResolvers<void>()
  /** Unreachable members, which may have completed issues since this node last heard from them. */
  #unreachable: readonly string[] = []
  #held: HeldIssue | undefined
  /** The issue that recent prompts asked about, until the agent starts work on one. */
  #mentionedIssue: string | undefined
  #lastIssue: string | undefined
  /** The branch as of the last heartbeat, because a hook has no time to run git. */
  #branch = ''
  #slot = 1
  #since = Date.now()
  #actedMs = Date.now()
  /** Time of the last heartbeat for the held issue. */
  #lastHeartbeatMs = Date.now()
  #handoverNote: string | undefined
  #isPushing = false
  /** Set when a hook gave no response, so the client may have pushed although the issue was lost. */
  hasGoneOn = false
  #queueTail: Promise<unknown> = Promise.resolve()

  private constructor(options: AgentSessionOptions) {
    this.#options = options
    this.#space = options.client.space(options.space).as({ agent: options.agent })
    this.#tree = worktreeOf(options.dir) ?? options.dir
    this.#gitHub = new GitHubIssues(this.#space, options.dir)
  }

  static async open(options: AgentSessionOptions): Promise<AgentSession> {
    const session = new AgentSession(options)
    const { promise: presenceLoaded, resolve } = Promise.withResolvers<void>()
    void session.#watch(resolve).catch(resolve)
    await Promise.all([presenceLoaded, session.#takeSlot(), session.#heartbeat()])
    const timeout = sleep(discoveryTimeoutMs, undefined, { ref: false })
    session.#initialSync = Promise.all([
      session.#gitHub.compare().catch(() => undefined),
      options.isInFleet && Promise.race([session.#discovered.promise, timeout]),
    ])
    void session.#heartbeatLoop()
    return session
  }

  /** Tracks the presence of other agents, so that hooks can consult it without waiting. */
  async #watch(onReady: () => void): Promise<void> {
    for await (const event of this.#space.presence.watch({ signal: this.#abort.signal })) {
      if (event.kind === 'all') this.#others.clear()
      for (const { agent, node, ...rest } of event.kind === 'all' ? event.present : [event]) {
        const away =
          'value' in rest && node === this.#options.client.node ? parseUnreachable(agent, rest.value) : undefined
        if (away !== undefined) {
          this.#unreachable = away
          this.#discovered.resolve()
        }
        const other = 'value' in rest && agent !== this.#options.agent ? parseAgentPresence(rest.value) : undefined
        if (other === undefined) this.#others.delete(agent)
        else this.#others.set(agent, other)
      }
      onReady()
    }
  }

  /** Claims the smallest number that no other agent on this host holds, for use in ports and test databases. */
  async #takeSlot(): Promise<void> {
    const { signal } = this.#abort
    for (; !signal.aborted; this.#slot++) {
      const claim = this.#space.claim(`slot/${this.#options.host}/${this.#slot}`)
      const isMine = await new Promise<boolean>((resolve, reject) => {
        const untilEnd = (own: AbortSignal): Promise<void> => {
          resolve(true)
          return new Promise((end) => own.addEventListener('abort', () => end()))
        }
        claim.hold(untilEnd, { signal }).catch((error: unknown) => {
          if (error instanceof SkeinError && error.code === 'claim_held') resolve(false)
          else reject(error as Error)
        })
      })
      if (isMine) return
    }
  }

  async #heartbeatLoop(): Promise<void> {
    const { signal } = this.#abort
    for (let beat = 1; !signal.aborted; beat++) {
      await sleep(heartbeatMs, undefined, { signal, ref: false }).catch(() => undefined)
      if (signal.aborted || Date.now() - this.#actedMs > idleMs) continue
      await this.#serialize(() => this.#heartbeat()).catch(() => undefined)
      if ((beat * heartbeatMs) % gitHubSyncIntervalMs === 0) void this.#gitHub.compare().catch(() => undefined)
    }
  }

  /** Syncs with the git remote now, which is how machines that are online at other times learn of changes. */
  async #syncRemote(): Promise<void> {
    const { client, space, isInFleet } = this.#options
    if (isInFleet) await client.call('sync', { space })
  }

  /** Runs changes one at a time, because a client calls tools concurrently and heartbeats continue meanwhile. */
  #serialize<T>(change: () => Promise<T>): Promise<T> {
    const changed = this.#queueTail.then(change, change)
    this.#queueTail = changed
    return changed
  }

  /** The most recently written files, as many as fit into a presence value. */
  get #lastFiles(): [string, number][] {
    let bytes = 0
    const last = [...this.#files].slice(-maxFiles).toReversed()
    return last.filter(([file]) => (bytes += Buffer.byteLength(file)) < maxFileBytes).toReversed()
  }

  async #publishPresence(options: ShowOptions = {}): Promise<void> {
    const { host, session } = this.#options
    const value: AgentPresence = {
      host,
      session,
      dir: this.#tree,
      branch: this.#branch,
      ...(this.#working && { issue: this.#working.id }),
      ...(this.#lastIssue !== undefined && { lastIssue: this.#lastIssue }),
      since: this.#since,
      acted: this.#actedMs,
      files: Object.fromEntries(this.#lastFiles),
    }
    await this.#space.presence.set(value, options)
  }

  /** Sends a heartbeat that includes everything the next agent needs if this one dies. */
  async #heartbeat(): Promise<void> {
    this.#branch = await git(this.#options.dir, 'branch', '--show-current')
    await this.#publishPresence()
    const issue = this.#working
    if (issue === undefined) return
    const handover = await this.#handover()
    await this.#space.tasks.keep(issue.id, issue.attempt, handover).catch(async (error: unknown) => {
      if (!(error instanceof SkeinError && error.code === 'stale_fence')) throw error
      await this.#reacquire(issue)
    })
    this.#lastHeartbeatMs = Date.now()
  }

  /**
   * Reacquires the issue after a long pause, such as overnight, if no other agent has taken it since. Otherwise marks
   * it as lost.
   */
  async #reacquire(issue: HeldIssue): Promise<void> {
    const { tasks } = this.#space
    const task = await tasks.get(issue.id)
    if (isOpen(task) && task?.attempts.at(-1)?.by === this.#options.agent) {
      // Skip the backoff that follows lost attempts.
      await tasks.answer(issue.id, 'retry', 'its agent is back')
      const again = await this.#next(issue.id, takeTimeoutMs)
      // Otherwise the next heartbeat retries.
      if (again !== undefined) issue.attempt = again.attempt
      return
    }
    issue.isLost = true
    const { note } = task?.attempts.find(({ attempt }) => attempt === issue.attempt) ?? {}
    // Record that nothing was pushed. Otherwise an operator would have to decide whether two agents completed the
    // issue.
    if (!this.hasGoneOn && asFields(note)['isPushing'] !== true)
      await tasks.finish(issue.id, issue.attempt, { laterMs: 0 }).catch(() => undefined)
  }

  /** The held issue, unless it has been lost. */
  get #working(): HeldIssue | undefined {
    return this.#held?.isLost === true ? undefined : this.#held
  }

  async #handover(): Promise<{ readonly branch: string; readonly [name: string]: Value }> {
    const head = await git(this.#options.dir, 'rev-parse', '--short', 'HEAD')
    const files = this.#lastFiles.map(([file]) => file)
    return {
      branch: this.#branch,
      head,
      files,
      ...(this.#handoverNote !== undefined && { said: this.#handoverNote }),
      ...(this.#isPushing && { isPushing: true }),
    }
  }

  /** Takes the given issue, or the next free one. Returns the message for the model. */
  take(issue?: string, isNamed: boolean = false): Promise<string> {
    return this.#serialize(() => this.#take(issue, isNamed))
  }

  async #take(issue: string | undefined, isNamed: boolean): Promise<string> {
    const id = await this.#idOf(issue)
    const held = this.#working
    if (held !== undefined) {
      delete held.namedAt
      return id === undefined || id === held.id ? words.same(held.id) : words.first(held.id)
    }
    this.#held = undefined
    const timeout = id === undefined ? [] : [sleep(initialSyncTimeoutMs, undefined, { ref: false })]
    await Promise.race([this.#initialSync, ...timeout])
    await this.#resolveTitles()
    const { tasks } = this.#space
    const isNew = id !== undefined && (await this.#add(id))
    const existing = id === undefined ? undefined : await tasks.get(id)
    const { by, attempt } = existing?.attempts.at(-1) ?? {}
    if (existing?.state === 'running' && by === this.#options.agent && attempt !== undefined) {
      // The client has restarted this process.
      this.#held = { id: existing.id, attempt }
      return words.same(existing.id)
    }
    const task =
      id === undefined ? await this.#takeFirst() : isOpen(existing) ? await this.#next(id, takeTimeoutMs) : undefined
    if (task === undefined && id !== undefined) return this.#explainUnavailable(id)
    if (task === undefined) {
      if (this.#unreachable.length > 0) void this.#syncRemote().catch(() => undefined)
      return words.none(this.#unreachable)
    }
    this.#held = { id: task.id, attempt: task.attempt, isNew, ...(isNamed && { namedAt: await this.#worktreeState() }) }
    this.#mentionedIssue = undefined
    this.#lastIssue = task.id
    this.#isPushing = false
    this.#since = this.#lastHeartbeatMs = Date.now()
    await this.#publishPresence()
    void this.#syncRemote().catch(() => undefined)
    const last = task.before.findLast(({ note }) => note !== undefined)
    const before = last && { by: last.by, left: asFields(last.note) as Handover }
    return words.taken(task.id, asFields(task.input)['title'], { before, slot: this.#slot, away: this.#unreachable })
  }

  /**
   * Takes a task without waiting for a partitioned member to confirm the attempt. If another agent was first, this one
   * learns that before it pushes.
   */
  async #next(id: string, waitMs: number = 0): Promise<TakenIssue | undefined> {
    const { tasks } = this.#space
    const abort = new AbortController()
    const taking = tasks.next([issueName], { id, waitMs, signal: abort.signal })
    while (!(await Promise.race([taking.then(() => true), sleep(confirmTimeoutMs, false, { ref: false })]))) {
      const task = await tasks.get(id)
      const { by, attempt = '' } = task?.attempts.at(-1) ?? {}
      if (task?.state !== 'running' || by !== this.#options.agent) continue
      // Without the abort, the node would start the issue again if this agent releases it soon.
      abort.abort()
      return { ...task, attempt, before: task.attempts }
    }
    return taking
  }

  /**
   * Resolves the model's reference to a task id. Some issues have a name, such as `slow-search`, for which a model may
   * give the title. Numbers come in many notations.
   */
  async #idOf(issue: string = ''): Promise<string | undefined> {
    const name = /^[\p{L}\p{N}-]+$/u.test(issue) ? issue : slugOf(issue)
    const id = `${issueName}/${name}`
    if (name !== '' && (await this.#space.tasks.get(id)) !== undefined) return id
    const [, number] = /(?:^|#|\b(?:issues?|gh)\W*)(\d+)\b/i.exec(issue) ?? []
    return number && `${issueName}/${number}`
  }

  /**
   * Takes the first free issue: numbered issues in order, then named ones. Each machine starts with its own share by
   * rendezvous rank, so that a partition causes little duplicate work.
   */
  async #takeFirst(): Promise<TakenIssue | undefined> {
    const { client } = this.#options
    const nodes = (await client.status()).peers.flatMap(({ node }) => node ?? [])
    const rank = (name: string): number => rendezvousRank(client.node ?? '', nodes, name) * 2e9 + (Number(name) || 1e9)
    const names = [...(await listIssues(this.#space, 'ready')).keys()].map((id) => id.slice(issueName.length + 1))
    for (const name of names.toSorted((a, b) => rank(a) - rank(b))) {
      const task = await this.#next(`${issueName}/${name}`)
      if (task !== undefined) return task
    }
    // One may become free soon.
    return this.#space.tasks.next([issueName], { waitMs: confirmTimeoutMs })
  }

  /**
   * Resolves title conflicts automatically. Two sides of a partition, or two merged fleets, may have added an issue
   * under different titles, which does not need a human decision.
   */
  async #resolveTitles(): Promise<void> {
    const { tasks } = this.#space
    for (const { id, question } of (await tasks.list({ name: issueName, state: 'asking' })).tasks) {
      // Choose the last title, since the first may be empty.
      const answer = question?.answers.findLast((option) => option.answer !== 'drop')?.answer
      if (question?.why !== 'input' || answer === undefined) continue
      // Another agent may be faster.
      await tasks.answer(id, answer).catch(() => undefined)
    }
  }

  /**
   * Adds the issue and returns whether it is new. A cancelled issue, such as one that was only asked about, is
   * reopened.
   */
  async #add(id: string): Promise<boolean> {
    const { tasks } = this.#space
    try {
      if (await tasks.add(id, newIssue())) return true
    } catch (error) {
      // The issue already exists with a title.
      if (!(error instanceof SkeinError && error.code === 'idempotency_conflict')) throw error
    }
    if ((await tasks.get(id))?.state !== 'dropped') return false
    await tasks.answer(id, 'retry', 'a person asked for it')
    return true
  }

  async #explainUnavailable(id: string): Promise<string> {
    const task = await this.#space.tasks.get(id)
    const last = task?.attempts.at(-1)
    if (task === undefined || last === undefined) return words.closed(id, task?.says ?? 'it is gone')
    if (task.state === 'done') return words.done(id, last.by, Date.now() - last.at, task.result)
    if (task.state !== 'running') return words.closed(id, task.says)
    return words.others(id, last.by, Date.now() - last.at, asFields(last.note) as Handover)
  }

  /** Completes the held issue, or releases it for other agents. */
  end(isDone: boolean, note?: string): Promise<string> {
    return this.#serialize(async () => {
      const held = this.#held
      if (held === undefined) return words.nothing()
      const { id } = held
      if (note !== undefined) this.#handoverNote = redactSecrets(note).slice(0, maxNoteLength)
      await this.#heartbeat()
      // If two agents have completed the issue, both are reported to an operator.
      if (held.isLost !== true || (isDone && this.hasGoneOn)) {
        const left = await this.#handover()
        const receipt = `${left.branch} of ${this.#options.agent}`
        // The shell of a client that has exited may still push.
        const laterMs = this.#isPushing ? defaultLeaseMs : 0
        const outcome = isDone ? { result: { note: left['said'] ?? '', ...left }, receipt } : { laterMs }
        const finished = this.#space.tasks.finish(id, held.attempt, outcome)
        await (held.isLost === true ? finished.catch(() => undefined) : finished)
        void this.#syncRemote().catch(() => undefined)
      }
      this.#held = undefined
      this.hasGoneOn = false
      if (held.isLost === true) return this.#lostTo(id)
      this.#files.clear()
      await this.#publishPresence()
      return isDone ? words.ended(id) : words.back(id)
    })
  }

  async #lostTo(id: string): Promise<string> {
    const { state, decision, attempts } = (await this.#space.tasks.get(id)) ?? {}
    return words.lost(id, state === 'dropped' ? decision?.by : attempts?.at(-1)?.by)
  }

  /**
   * Releases an issue because the prompt was only a question about it, or asked for a plan first. A new issue is
   * cancelled, so that other agents do not take it.
   */
  async #endQuestion({ id, attempt, isNew }: HeldIssue): Promise<void> {
    const outcome = isNew === true ? { error: onlyAsked, isForGood: true } : { laterMs: 0 }
    this.#held = undefined
    this.#mentionedIssue = id.replace(`${issueName}/`, '')
    await this.#space.tasks.finish(id, attempt, outcome).catch(() => undefined)
    await this.#publishPresence()
  }

  /** Returns a fingerprint of the worktree that changes with each commit and each modified file. */
  async #worktreeState(): Promise<string> {
    const { dir } = this.#options
    const all = [git(dir, 'rev-parse', 'HEAD'), git(dir, 'status', '--porcelain'), git(dir, 'diff', '--numstat')]
    return [...(await Promise.all(all)), this.#files.size].join('\n')
  }

  /** Handles a hook and returns the response in the client's format. An empty response allows the call. */
  async hook(call: HookCall): Promise<object> {
    this.#actedMs = Date.now()
    const { event = '' } = call
    const respond = (fields: object): object => ({ hookSpecificOutput: { hookEventName: event, ...fields } })
    const deny = (reason: string): object => respond({ permissionDecision: 'deny', permissionDecisionReason: reason })
    if (event === 'UserPromptSubmit') {
      const issue = issueInPrompt(call.prompt ?? '')
      const held = this.#working?.id
      if (issue === undefined || held === `${issueName}/${issue}`) return {}
      return respond({ additionalContext: held === undefined ? await this.take(issue, true) : words.first(held) })
    }
    const held = this.#held
    if (event === 'Stop') {
      this.#handoverNote = redactSecrets(call.said ?? '').slice(-maxNoteLength) || this.#handoverNote
      if (held?.namedAt === undefined) return {}
      if (held.namedAt === (await this.#worktreeState())) await this.#endQuestion(held)
      delete held.namedAt
      return {}
    }
    // An operator can set a budget for the repository's agents.
    const { value: cost } = await this.#space.budget(costBudget).get()
    if (cost.granted > 0 && cost.available <= 0) return deny(words.broke())
    // The host was asleep or this agent paused, so another agent may have taken the issue.
    if (held !== undefined && Date.now() - this.#lastHeartbeatMs > defaultLeaseMs)
      await this.#serialize(() => this.#heartbeat())
    if (held?.isLost === true && held.isTold !== true) {
      // Further work would be wasted, so notify the agent before it commits.
      held.isTold = true
      return deny(await this.#lostTo(held.id))
    }
    const shared = sharesWork(call)
    if (shared !== undefined && held !== undefined) {
      delete held.namedAt
      // If this agent dies now, the next one must check whether the push happened.
      this.#isPushing ||= shared === 'push'
      await this.#serialize(() => this.#heartbeat())
      return held.isLost === true ? deny(await this.#lostTo(held.id)) : {}
    }
    const notes: string[] = []
    for (const path of writtenFiles(call, call.cwd || this.#options.dir)) {
      const tree = worktreeOf(path)
      if (tree === undefined) continue
      const mentionedIssue = this.#mentionedIssue
      this.#mentionedIssue = undefined
      if (mentionedIssue !== undefined && held === undefined) {
        notes.push(await this.take(mentionedIssue))
        if (this.#working !== undefined) notes.push(words.assumed())
      }
      const overlap = await this.#recordWrite(tree, relative(tree, path).replaceAll(sep, '/'))
      if (overlap.refusal !== undefined) return deny(overlap.refusal)
      notes.push(...overlap.notes)
    }
    return notes.length === 0 ? {} : respond({ additionalContext: notes.join('\n') })
  }

  /**
   * Records a write to a file and reports other agents that are changing it. Separate worktrees only get a note,
   * because they are merged later; a shared worktree gets a rejection, because uncommitted changes would be mixed.
   */
  async #recordWrite(
    tree: string,
    file: string,
  ): Promise<{ readonly refusal?: string; readonly notes: readonly string[] }> {
    const notes: string[] = []
    let ownMs = this.#files.get(file) ?? 0
    for (const [agent, other] of this.#others) {
      const changedMs = other.files[file]
      if (changedMs === undefined) continue
      const isSameWorktree = other.host === this.#options.host && other.dir === tree
      // The file has since been committed, and its current changes are this agent's.
      if (isSameWorktree && changedMs < ownMs) continue
      const isActive = Date.now() - other.acted < activeMs
      if (isSameWorktree && isActive && (await git(tree, 'status', '--porcelain', '--', file)) !== '') {
        return { refusal: words.mixed(file, agent, other.issue, Date.now() - changedMs), notes }
      }
      const about = `${file} ${agent}`
      if (!isSameWorktree && !this.#reportedOverlaps.has(about))
        notes.push(words.also(file, agent, other.issue, other.branch))
      this.#reportedOverlaps.add(about)
      if (isSameWorktree) ownMs = 0
    }
    if (ownMs === 0) {
      this.#files.delete(file)
      this.#files.set(file, Date.now())
      await this.#publishPresence()
    }
    return { notes }
  }

  /** Releases the issue immediately, because the client has exited. */
  async close(): Promise<void> {
    await this.end(false).catch(() => undefined)
    await this.#publishPresence({ ttlMs: lastCostsMs }).catch(() => undefined)
    this.#abort.abort()
    await this.#options.client.close()
  }
}

function isOpen(task: TaskView | undefined): boolean {
  return task?.state === 'ready' || task?.state === 'waiting'
}
