/** Adds up the pages of the operation `logCounts`. */

interface AgentCounts {
  readonly agent: string
  readonly created: number
  readonly changed: number
  readonly deleted: number
  readonly lastAt: number
}

export interface LogCounts {
  readonly agents: readonly AgentCounts[]
  readonly isComplete: boolean
  readonly completeSince: number
}

export function changeCount(agents: readonly AgentCounts[]): number {
  return agents.reduce((sum, { created, changed, deleted }) => sum + created + changed + deleted, 0)
}

/** The agent with the most changes comes first. */
export function sumLogCounts(pages: readonly LogCounts[]): LogCounts {
  const agents = Array.from(
    Map.groupBy(
      pages.flatMap((page) => page.agents),
      ({ agent }) => agent,
    ).values(),
    (parts) =>
      parts.reduce((sum, part) => ({
        agent: sum.agent,
        created: sum.created + part.created,
        changed: sum.changed + part.changed,
        deleted: sum.deleted + part.deleted,
        lastAt: Math.max(sum.lastAt, part.lastAt),
      })),
  )
  const { isComplete = true, completeSince = 0 } = pages.at(-1) ?? {}
  return { agents: agents.sort((a, b) => changeCount([b]) - changeCount([a])), isComplete, completeSince }
}
