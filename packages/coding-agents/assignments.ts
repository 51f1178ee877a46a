/** Derives the current work in a repository from the presence of its coding agents and from their issues. */
import { asFields, asList, type Value } from '@skein/core/common'
import type { Effect, TaskState } from '@skein/core/tasks'
import { allTasks } from '@skein/client/internal'
import type { TaskView } from '@skein/core'
import type { ValueOf } from '@skein/core/schema'
import type { SkeinClient } from '@skein/client'
import type { assignment } from './operations.ts'

export type IssueSpace = ReturnType<SkeinClient['space']>

/** The task name of issues: the task for issue N has the id `issue/N`. */
export const issueName = 'issue'

const maxSlugLength = 60

/** Derives an issue's name from its title, as `skein issue` does. */
export function slugOf(title: string): string {
  const words = title.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? []
  return words.join('-').slice(0, maxSlugLength).replace(/-$/, '')
}

/**
 * The reasons that Skein records when it cancels an issue's task by itself. A task that was cancelled for one of these
 * reasons is reopened if the issue is open on GitHub. The texts are stored and compared, so do not reword them.
 */
export const onlyAsked = 'it was only asked about'
export const closedAtGitHub = 'it was closed at GitHub'

/**
 * Returns the task definition of an issue. The task is declared as an effect, because working on an issue opens a pull
 * request, which must not be duplicated unnoticed:
 *
 * - After a crash, the next agent first checks whether a pull request exists. The visibility delay before that check is
 *   short, because a pull request is visible immediately.
 * - If both sides of a partition opened a pull request, both are reported afterwards.
 */
export function newIssue(title?: string): { readonly input: Value; readonly effect: Effect } {
  return { input: title === undefined ? {} : { title: title.slice(0, 300) }, effect: { visibilityDelayMs: 1_000 } }
}

export async function listIssues({ tasks }: IssueSpace, state?: TaskState): Promise<ReadonlyMap<string, TaskView>> {
  const all = await Array.fromAsync(allTasks(tasks, { name: issueName, ...(state && { state }) }))
  return new Map(all.map((task) => [task.id, task]))
}

/** The presence of an agent in the space of its repository. */
export interface AgentPresence {
  readonly host: string
  /** The id that the coding client, such as Claude Code, gives its session. */
  readonly session: string
  /** The directory of the agent's worktree. */
  readonly dir: string
  readonly branch: string
  readonly issue?: string
  /**
   * The last issue that the agent held. Cost reports that arrive after the agent has released it are attributed to this
   * issue.
   */
  readonly lastIssue?: string
  /** When the agent took the issue, or else when it started. Wall time in milliseconds. */
  readonly since: number
  /** Time of the last hook call. */
  readonly acted: number
  /**
   * The files that this agent wrote most recently, each with the time of this agent's first change to it. If another
   * agent in the same worktree changes a file in between, this agent's next change counts as its first again.
   */
  readonly files: Readonly<Record<string, number>>
}

/** Parses a presence value. Returns undefined if it does not belong to a coding agent. */
export function parseAgentPresence(value: unknown): AgentPresence | undefined {
  const { dir, files, branch } = asFields(value)
  const isOurs = typeof dir === 'string' && typeof branch === 'string' && files === asFields(files)
  return isOurs ? (value as unknown as AgentPresence) : undefined
}

/** The presence name under which each node publishes the machines that it cannot reach. */
export const remoteAgent = 'git remote'

/**
 * Returns the unreachable machines that a node has published in its presence, or undefined if this presence is an
 * agent's.
 */
export function parseUnreachable(agent: string, value: unknown): readonly string[] | undefined {
  return agent === remoteAgent ? asList(asFields(value)['away']).map(String) : undefined
}

export type Assignment = Omit<ValueOf<typeof assignment>, 'cost'>

/** Lists the agents that are present, and the absent agents that still hold an issue. */
export function listAssignments(
  present: readonly { readonly agent: string; readonly value: unknown }[],
  running: readonly TaskView[],
): readonly Assignment[] {
  const titles = new Map(running.map(({ id, input }) => [id, asFields(input)['title']]))
  const titleOf = (issue: string | undefined): Pick<Assignment, 'title'> => {
    const title = titles.get(issue ?? '')
    return typeof title === 'string' ? { title } : {}
  }
  const active = present.flatMap(({ agent, value }): Assignment[] => {
    const { host, branch, issue, since, files } = parseAgentPresence(value) ?? {}
    if (host === undefined || branch === undefined || since === undefined) return []
    const task = issue === undefined ? {} : { issue, ...titleOf(issue) }
    return [{ agent, host, branch, ...task, files: Object.keys(files ?? {}), since }]
  })
  const unresponsive = running.flatMap(({ id, attempts }): Assignment[] => {
    const { by, at, note } = attempts.at(-1) ?? {}
    if (by === undefined || at === undefined || active.some(({ agent }) => agent === by)) return []
    const { branch, files } = asFields(note)
    const handover = {
      ...(typeof branch === 'string' && { branch }),
      files: Array.isArray(files) ? files.map(String) : [],
    }
    return [{ agent: by, issue: id, ...titleOf(id), ...handover, since: at, isUnresponsive: true }]
  })
  return [...active, ...unresponsive]
}

/** Returns the files that more than one agent is changing. */
export function sharedFiles(
  workers: readonly Assignment[],
): readonly { readonly file: string; readonly agents: readonly string[] }[] {
  const agents = Map.groupBy(
    workers.flatMap(({ agent, files }) => files.map((file) => ({ agent, file }))),
    ({ file }) => file,
  )
  return [...agents].flatMap(([file, all]) => (all.length < 2 ? [] : [{ file, agents: all.map(({ agent }) => agent) }]))
}
