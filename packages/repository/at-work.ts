/** Derives the current work in a repository from the presence of its coding agents and from their issues. */
import { asFields, asList, type Value } from '../../src/base/value.ts'
import type { Effect } from '../../src/tasks/new-task.ts'
import { allTasks } from '../client/all-tasks.ts'
import type { TaskState, TaskView } from '../../src/tasks/view.ts'
import type { ValueOf } from '../../src/base/schema.ts'
import type { SkeinClient } from '../client/index.ts'
import type { worker } from './operations.ts'

export type IssueSpace = ReturnType<SkeinClient['space']>

/** An issue is a task with this name. */
export const issueName = 'issue'

const maxSlugLength = 60

/** Derives an issue's name from its title, as `skein issue` does. */
export function slugOf(title: string): string {
  const words = title.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? []
  return words.join('-').slice(0, maxSlugLength).replace(/-$/, '')
}

/** Cancellation reasons after which an issue is reopened if it is open on GitHub. */
export const onlyAsked = 'it was only asked about'
export const closedAtGitHub = 'it was closed at GitHub'

/**
 * Returns the task definition of an issue. A pull request is an external effect: if both sides of a partition opened
 * one, both are reported afterwards, and after a crash the next agent checks for one first. A pull request is visible
 * immediately.
 */
export function newIssue(title?: string): { readonly input: Value; readonly effect: Effect } {
  return { input: title === undefined ? {} : { title: title.slice(0, 300) }, effect: { findAfterMs: 1_000 } }
}

export async function listIssues({ tasks }: IssueSpace, state?: TaskState): Promise<ReadonlyMap<string, TaskView>> {
  const all = await Array.fromAsync(allTasks(tasks, { name: issueName, ...(state && { state }) }))
  return new Map(all.map((task) => [task.id, task]))
}

/** The presence of an agent in the space of its repository. */
export interface AgentPresence {
  readonly host: string
  /** The client's name for its session. */
  readonly session: string
  /** The directory of the agent's worktree. */
  readonly dir: string
  readonly branch: string
  readonly issue?: string
  /** The most recent issue, to which late cost reports are attributed. */
  readonly lastIssue?: string
  /** When the agent took the issue, or else when it started. Wall time in milliseconds. */
  readonly since: number
  /** Time of the last hook call. */
  readonly acted: number
  /**
   * The most recently written files, each with the time of this agent's first change since another agent last changed
   * it.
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

/** Returns the list of unreachable machines, or undefined if the presence is not such a list. */
export function parseUnreachable(agent: string, value: unknown): readonly string[] | undefined {
  return agent === remoteAgent ? asList(asFields(value)['away']).map(String) : undefined
}

export type Worker = Omit<ValueOf<typeof worker>, 'cost'>

/** Lists the agents that are present, and absent ones whose issue has not been released yet. */
export function listWorkers(
  present: readonly { readonly agent: string; readonly value: unknown }[],
  running: readonly TaskView[],
): readonly Worker[] {
  const titles = new Map(running.map(({ id, input }) => [id, asFields(input)['title']]))
  const titleOf = (issue: string | undefined): Pick<Worker, 'title'> => {
    const title = titles.get(issue ?? '')
    return typeof title === 'string' ? { title } : {}
  }
  const active = present.flatMap(({ agent, value }): Worker[] => {
    const { host, branch, issue, since, files } = parseAgentPresence(value) ?? {}
    if (host === undefined || branch === undefined || since === undefined) return []
    const task = issue === undefined ? {} : { issue, ...titleOf(issue) }
    return [{ agent, host, branch, ...task, files: Object.keys(files ?? {}), since }]
  })
  const gone = running.flatMap(({ id, attempts }): Worker[] => {
    const { by, at, note } = attempts.at(-1) ?? {}
    if (by === undefined || at === undefined || active.some(({ agent }) => agent === by)) return []
    const { branch, files } = asFields(note)
    const handover = {
      ...(typeof branch === 'string' && { branch }),
      files: Array.isArray(files) ? files.map(String) : [],
    }
    return [{ agent: by, issue: id, ...titleOf(id), ...handover, since: at, isGone: true }]
  })
  return [...active, ...gone]
}

/** Returns the files that more than one agent is changing. */
export function sharedFiles(
  workers: readonly Worker[],
): readonly { readonly file: string; readonly agents: readonly string[] }[] {
  const agents = Map.groupBy(
    workers.flatMap(({ agent, files }) => files.map((file) => ({ agent, file }))),
    ({ file }) => file,
  )
  return [...agents].flatMap(([file, all]) => (all.length < 2 ? [] : [{ file, agents: all.map(({ agent }) => agent) }]))
}
