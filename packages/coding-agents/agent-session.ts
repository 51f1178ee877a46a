/**
 * The session of one coding agent in a repository. The session takes issues, publishes the files that the agent
 * changes, and responds to hooks from the coding client, such as Claude Code.
 *
 * It runs in the process that the coding client starts, because only that process has the user's permissions in the
 * working directory. An issue is stored as a task, and all other state is in the agent's presence, so nothing is left
 * behind when the session ends.
 */
import { relative, sep } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { asFields, SkeinError, type Value } from '@skein/core/common'
import { defaultLeaseMs } from '@skein/core/util'
import type { PresenceOptions, SkeinClient } from '@skein/client'
import { redactSecrets, rendezvousRank } from '@skein/core/tasks'
import type { TakenTask, TaskView } from '@skein/core'
import {
  parseAgentPresence,
  parseUnreachable,
  issueName,
  listIssues,
  newIssue,
  onlyAsked,
  slugOf,
} from './assignments.ts'
import type { AgentPresence, IssueSpace } from './assignments.ts'
import { git, worktreeOf } from '@skein/client/discovery'
import { GitHubIssues, gitHubSyncIntervalMs } from './github-issues.ts'
import { issueInPrompt, publishingStep, writtenFiles, type HookCall } from './hook-call.ts'
import { costBudget } from './cost-metrics.ts'
import { prompts, type Handover } from './prompts.ts'

/**
 * Heartbeat interval. It is well below the task lease, which is the time without a heartbeat after which an agent loses
 * its issue.
 */
const heartbeatMs = defaultLeaseMs / 3
/**
 * After the client has been idle for this long, heartbeats stop, so that other agents may take over its issue. Untuned.
 */
const idleMs = 30 * 60_000
/** After an agent has been inactive for this long, others may edit the files that it changed. Untuned. */
const activeMs = 5 * 60_000
/**
 * How long to wait when taking an issue's task. Taking it can be delayed, because the task may be offered to another
 * node first, or the last writes of its previous holder may still be in flight. The wait must be shorter than the
 * timeout of the hook that triggers it.
 */
const takeTimeoutMs = 1_200
/**
 * How long to wait for other nodes to confirm that this agent may start a task, or for an issue to become free. Nodes
 * usually respond within this time, even on busy hosts. Untuned.
 */
const confirmTimeoutMs = 500
/**
 * When a prompt mentions an issue, how long the hook waits for the initial sync. That sync shows whether another
 * machine holds the issue, and fetches the issue's title from GitHub. Untuned.
 */
const initialSyncTimeoutMs = 5_000
/** How long to wait for peer discovery, because the git remote may not respond. Untuned. */
const discoveryTimeoutMs = 10_000
/**
 * How long the agent's presence is kept after the session ends. The coding client reports its final costs after it has
 * terminated this process, and the presence is needed to attribute them. Untuned.
 */
const lastCostsMs = 5_000
/**
 * Limits on the file names that an agent publishes in its presence. A presence value is limited to 4 kB, and file names
 * can be long.
 */
const maxFiles = 20
const maxFileBytes = 2_500
/** Maximum length of the handover note for the next agent. */
const maxNoteLength = 600

export interface AgentSessionOptions {
  readonly client: SkeinClient
  readonly space: string
  readonly agent: string
  /** The id that the coding client, such as Claude Code, gives its session. */
  readonly session: string
  readonly host: string
  readonly dir: string
  /** Whether this host's node discovers other machines through the git remote. */
  readonly isInFleet: boolean
}

type TakenIssue = Pick<TakenTask, 'id' | 'attempt' | 'input' | 'previousAttempts'>

/** An issue that this agent works on. */
interface HeldIssue {
  readonly id: string
  attempt: string
  isLost?: boolean
  /** Whether the agent has been notified that it lost the issue. */
  isNotified?: boolean
  /**
   * A fingerprint of the worktree, taken when a prompt mentioned the issue. If the worktree is still unchanged when the
   * agent finishes its reply, the prompt was only a question about the issue, and the issue is released.
   */
  worktreeAtMention?: string
  /** Whether this agent added the issue's task, rather than finding it in the space. */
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
  /**
   * The host names of unreachable members, whose agents may have completed issues since this node last heard from them.
   */
  #unreachable: readonly string[] = []
  #held: HeldIssue | undefined
  /**
   * The issue that a recent prompt only asked about. If the agent then edits a file while it holds no issue, it takes
   * this issue.
   */
  #mentionedIssue: string | undefined
  #lastIssue: string | undefined
  /** The git branch as of the last heartbeat. It is cached because a hook must respond too quickly to run git. */
  #branch = ''
  #slot = 1
  #since = Date.now()
  #actedMs = Date.now()
  /** Time of the last heartbeat for the held issue. */
  #lastHeartbeatMs = Date.now()
  #handoverNote: string | undefined
  #isPushing = false
  /**
   * Set when this process failed to answer a hook call. The coding client then runs its tool call without this
   * session's check. It may therefore have pushed, even if this agent had already lost its issue to another agent.
   */
  mayHavePushed = false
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
      session.#gitHub.sync().catch(() => undefined),
      options.isInFleet && Promise.race([session.#discovered.promise, timeout]),
    ])
    void session.#heartbeatLoop()
    return session
  }

  /** Tracks the presence of other agents, so that hooks can consult it without waiting. */
  async #watch(onReady: () => void): Promise<void> {
    for await (const event of this.#space.presence.watch({ signal: this.#abort.signal })) {
      if (event.kind === 'snapshot') this.#others.clear()
      for (const { agent, node, ...rest } of event.kind === 'snapshot' ? event.present : [event]) {
        const unreachable =
          'value' in rest && node === this.#options.client.node ? parseUnreachable(agent, rest.value) : undefined
        if (unreachable !== undefined) {
          this.#unreachable = unreachable
          this.#discovered.resolve()
        }
        const other = 'value' in rest && agent !== this.#options.agent ? parseAgentPresence(rest.value) : undefined
        if (other === undefined) this.#others.delete(agent)
        else this.#others.set(agent, other)
      }
      onReady()
    }
  }

  /**
   * Claims this agent's slot: the smallest number that no other agent on this host holds. The agent adds the number to
   * its ports and test database names to avoid collisions.
   */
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
      if ((beat * heartbeatMs) % gitHubSyncIntervalMs === 0) void this.#gitHub.sync().catch(() => undefined)
    }
  }

  /**
   * Syncs the space with the git remote now. The remote is the only way for this machine's changes to reach machines
   * that are never online at the same time.
   */
  async #syncRemote(): Promise<void> {
    const { client, space, isInFleet } = this.#options
    if (isInFleet) await client.call('sync', { space })
  }

  /**
   * Runs changes to the session's state one at a time, because a client calls tools concurrently and heartbeats
   * continue meanwhile.
   */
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

  async #publishPresence(options: PresenceOptions = {}): Promise<void> {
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
    await this.#space.tasks.heartbeat(issue.id, issue.attempt, handover).catch(async (error: unknown) => {
      if (!(error instanceof SkeinError && error.code === 'stale_fence')) throw error
      await this.#reacquire(issue)
    })
    this.#lastHeartbeatMs = Date.now()
  }

  /**
   * Reacquires an issue whose lease has expired, as after an overnight pause. If another agent has taken the issue
   * since, marks the issue as lost instead.
   */
  async #reacquire(issue: HeldIssue): Promise<void> {
    const { tasks } = this.#space
    const task = await tasks.get(issue.id)
    if (isOpen(task) && task?.attempts.at(-1)?.by === this.#options.agent) {
      // No other agent has taken the issue. Retry its task now, instead of waiting out the backoff that follows a lost
      // attempt.
      await tasks.decide(issue.id, 'retry', 'its agent has resumed')
      const again = await this.#next(issue.id, takeTimeoutMs)
      // If the issue could not be taken in time, the next heartbeat tries again.
      if (again !== undefined) issue.attempt = again.attempt
      return
    }
    issue.isLost = true
    const { note } = task?.attempts.find(({ attempt }) => attempt === issue.attempt) ?? {}
    // If this agent certainly has not pushed, tell the node that its lost attempt had no effect. An attempt with an
    // unknown outcome would make an operator decide whether two agents completed the issue.
    if (!this.mayHavePushed && asFields(note)['isPushing'] !== true)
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
      delete held.worktreeAtMention
      return id === undefined || id === held.id ? prompts.alreadyHeld(held.id) : prompts.finishFirst(held.id)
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
      // The task is already running under this agent's name, because the coding client has restarted this process.
      // Resume that attempt.
      this.#held = { id: existing.id, attempt }
      return prompts.alreadyHeld(existing.id)
    }
    const task =
      id === undefined ? await this.#takeFirst() : isOpen(existing) ? await this.#next(id, takeTimeoutMs) : undefined
    if (task === undefined && id !== undefined) return this.#explainUnavailable(id)
    if (task === undefined) {
      if (this.#unreachable.length > 0) void this.#syncRemote().catch(() => undefined)
      return prompts.noneFree(this.#unreachable)
    }
    this.#held = {
      id: task.id,
      attempt: task.attempt,
      isNew,
      ...(isNamed && { worktreeAtMention: await this.#worktreeState() }),
    }
    this.#mentionedIssue = undefined
    this.#lastIssue = task.id
    this.#isPushing = false
    this.#since = this.#lastHeartbeatMs = Date.now()
    await this.#publishPresence()
    void this.#syncRemote().catch(() => undefined)
    const last = task.previousAttempts.findLast(({ note }) => note !== undefined)
    const previous = last && { by: last.by, handover: asFields(last.note) as Handover }
    return prompts.assigned(task.id, asFields(task.input)['title'], {
      previous,
      slot: this.#slot,
      unreachable: this.#unreachable,
    })
  }

  /**
   * Takes the issue's task. `tasks.next` returns only after the other members have confirmed the attempt, so it stalls
   * during a partition. This method therefore also polls the task, and returns as soon as the local node shows it as
   * running under this agent. If another agent took the task first, this agent learns of that before it pushes.
   */
  async #next(id: string, waitMs: number = 0): Promise<TakenIssue | undefined> {
    const { tasks } = this.#space
    const abort = new AbortController()
    const taking = tasks.next([issueName], { id, waitMs, signal: abort.signal })
    while (!(await Promise.race([taking.then(() => true), sleep(confirmTimeoutMs, false, { ref: false })]))) {
      const task = await tasks.get(id)
      const { by, attempt = '' } = task?.attempts.at(-1) ?? {}
      if (task?.state !== 'running' || by !== this.#options.agent) continue
      // Cancel the `tasks.next` request, which may still be pending. If it stayed pending and this agent released the
      // issue, the node would answer the request by assigning the issue to this agent again.
      abort.abort()
      return { ...task, attempt, previousAttempts: task.attempts }
    }
    return taking
  }

  /**
   * Converts the model's reference to an issue into a task id. Some issues have a name, such as `slow-search`, and the
   * model may give the title instead of the name. An issue number may be written in several ways, such as `#311` or
   * `issue 311`.
   */
  async #idOf(issue: string = ''): Promise<string | undefined> {
    const name = /^[\p{L}\p{N}-]+$/u.test(issue) ? issue : slugOf(issue)
    const id = `${issueName}/${name}`
    if (name !== '' && (await this.#space.tasks.get(id)) !== undefined) return id
    const [, number] = /(?:^|#|\b(?:issues?|gh)\W*)(\d+)\b/i.exec(issue) ?? []
    return number && `${issueName}/${number}`
  }

  /**
   * Takes the first free issue: numbered issues in order, then named ones. Rendezvous hashing assigns each issue a
   * preferred machine, and each machine tries its own issues first, so that a partition causes little duplicate work.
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
    // No issue is free now, but wait briefly in case one becomes free.
    return this.#space.tasks.next([issueName], { waitMs: confirmTimeoutMs })
  }

  /**
   * Resolves title conflicts automatically. Two sides of a partition, or two merged fleets, may have added an issue
   * under different titles, which does not need a human decision.
   */
  async #resolveTitles(): Promise<void> {
    const { tasks } = this.#space
    for (const { id, escalation } of (await tasks.list({ name: issueName, state: 'escalated' })).tasks) {
      // Choose the last of the conflicting titles, since the first may be empty.
      const choice = escalation?.choices.findLast((option) => option.choice !== 'drop')?.choice
      if (escalation?.reason !== 'input' || choice === undefined) continue
      // Ignore a failure, since another agent may have resolved the conflict first.
      await tasks.decide(id, choice).catch(() => undefined)
    }
  }

  /**
   * Adds the issue's task, or reopens it if it was cancelled, as happens when a prompt only asked about the issue.
   * Returns true in both cases, and false if the task was already there.
   */
  async #add(id: string): Promise<boolean> {
    const { tasks } = this.#space
    try {
      if (await tasks.add(id, newIssue())) return true
    } catch (error) {
      // Ignore an idempotency conflict. It means that the issue's task already exists with a different input, namely a
      // title.
      if (!(error instanceof SkeinError && error.code === 'idempotency_conflict')) throw error
    }
    if ((await tasks.get(id))?.state !== 'cancelled') return false
    await tasks.decide(id, 'retry', 'a user requested it')
    return true
  }

  async #explainUnavailable(id: string): Promise<string> {
    const task = await this.#space.tasks.get(id)
    const last = task?.attempts.at(-1)
    if (task === undefined || last === undefined) return prompts.closed(id, task?.summary ?? 'it no longer exists')
    if (task.state === 'done') return prompts.alreadyDone(id, last.by, Date.now() - last.at, task.result)
    if (task.state !== 'running') return prompts.closed(id, task.summary)
    return prompts.heldByOther(id, last.by, Date.now() - last.at, asFields(last.note) as Handover)
  }

  /** Completes the held issue, or releases it for other agents. */
  end(isDone: boolean, note?: string): Promise<string> {
    return this.#serialize(async () => {
      const held = this.#held
      if (held === undefined) return prompts.noIssue()
      const { id } = held
      if (note !== undefined) this.#handoverNote = redactSecrets(note).slice(0, maxNoteLength)
      await this.#heartbeat()
      // Normally a lost issue is not reported. The exception is a completed issue that this agent may have pushed,
      // because an operator must then learn that two agents completed it.
      if (held.isLost !== true || (isDone && this.mayHavePushed)) {
        const handover = await this.#handover()
        const receipt = `${handover.branch} of ${this.#options.agent}`
        // If a push may be under way, delay the issue's release by one lease period. The `git push` command may still
        // complete after the coding client has exited.
        const laterMs = this.#isPushing ? defaultLeaseMs : 0
        const outcome = isDone ? { result: { note: handover['said'] ?? '', ...handover }, receipt } : { laterMs }
        const finished = this.#space.tasks.finish(id, held.attempt, outcome)
        await (held.isLost === true ? finished.catch(() => undefined) : finished)
        void this.#syncRemote().catch(() => undefined)
      }
      this.#held = undefined
      this.mayHavePushed = false
      if (held.isLost === true) return this.#lostTo(id)
      this.#files.clear()
      await this.#publishPresence()
      return isDone ? prompts.completed(id) : prompts.released(id)
    })
  }

  async #lostTo(id: string): Promise<string> {
    const { state, decision, attempts } = (await this.#space.tasks.get(id)) ?? {}
    return prompts.lost(id, state === 'cancelled' ? decision?.by : attempts?.at(-1)?.by)
  }

  /**
   * Releases an issue because the prompt was only a question about it, or asked for a plan first. If this agent added
   * the issue's task, the task is cancelled, so that other agents do not take it.
   */
  async #endQuestion({ id, attempt, isNew }: HeldIssue): Promise<void> {
    const outcome = isNew === true ? { error: onlyAsked, isNonRetryable: true } : { laterMs: 0 }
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
      return respond({
        additionalContext: held === undefined ? await this.take(issue, true) : prompts.finishFirst(held),
      })
    }
    const held = this.#held
    if (event === 'Stop') {
      this.#handoverNote = redactSecrets(call.said ?? '').slice(-maxNoteLength) || this.#handoverNote
      if (held?.worktreeAtMention === undefined) return {}
      if (held.worktreeAtMention === (await this.#worktreeState())) await this.#endQuestion(held)
      delete held.worktreeAtMention
      return {}
    }
    // Reject the call if an operator has set a cost budget for the repository's agents and the budget is used up.
    const { value: cost } = await this.#space.budget(costBudget).get()
    if (cost.granted > 0 && cost.available <= 0) return deny(prompts.budgetExhausted())
    // The lease may have expired, because the host was asleep or this agent paused. Send a heartbeat to find out
    // whether another agent has taken the issue.
    if (held !== undefined && Date.now() - this.#lastHeartbeatMs > defaultLeaseMs)
      await this.#serialize(() => this.#heartbeat())
    if (held?.isLost === true && held.isNotified !== true) {
      // Another agent has taken over the issue. Reject this call to tell the agent now, because any further work on the
      // issue would be wasted.
      held.isNotified = true
      return deny(await this.#lostTo(held.id))
    }
    const shared = publishingStep(call)
    if (shared !== undefined && held !== undefined) {
      delete held.worktreeAtMention
      // Record that a push is about to start. If this agent dies now, the next agent must check whether the push
      // happened.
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
        if (this.#working !== undefined) notes.push(prompts.assumed())
      }
      const overlap = await this.#recordWrite(tree, relative(tree, path).replaceAll(sep, '/'))
      if (overlap.rejection !== undefined) return deny(overlap.rejection)
      notes.push(...overlap.notes)
    }
    return notes.length === 0 ? {} : respond({ additionalContext: notes.join('\n') })
  }

  /**
   * Records a write to a file and reports other agents that are changing it. If the other agent has a separate
   * worktree, the write is allowed with a note, because the branches are merged later. If both share a worktree, the
   * write is rejected, because their uncommitted changes would be mixed.
   */
  async #recordWrite(
    tree: string,
    file: string,
  ): Promise<{ readonly rejection?: string; readonly notes: readonly string[] }> {
    const notes: string[] = []
    let ownMs = this.#files.get(file) ?? 0
    for (const [agent, other] of this.#others) {
      const changedMs = other.files[file]
      if (changedMs === undefined) continue
      const isSameWorktree = other.host === this.#options.host && other.dir === tree
      // Ignore an agent in the same worktree that changed the file before this agent did. That agent's change has since
      // been committed, so any uncommitted changes in the file are this agent's own.
      if (isSameWorktree && changedMs < ownMs) continue
      const isActive = Date.now() - other.acted < activeMs
      if (isSameWorktree && isActive && (await git(tree, 'status', '--porcelain', '--', file)) !== '') {
        return { rejection: prompts.worktreeConflict(file, agent, other.issue, Date.now() - changedMs), notes }
      }
      const about = `${file} ${agent}`
      if (!isSameWorktree && !this.#reportedOverlaps.has(about))
        notes.push(prompts.overlap(file, agent, other.issue, other.branch))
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
