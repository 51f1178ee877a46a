/**
 * Mirrors GitHub issues as tasks, using the user's `gh` command. One agent per repository syncs at a time. Without
 * `gh`, or with another hosting service, it does nothing. Anyone can open an issue in a public repository, so an
 * outsider's issue becomes a task only after a maintainer approves it.
 */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { asFields, asList, asString, SkeinError, tryParseJson } from '@skein/core/common'
import { closedAtGitHub, issueName, listIssues, newIssue, onlyAsked, type IssueSpace } from './assignments.ts'

/**
 * The interval between syncs with GitHub. The resulting rate is far below GitHub's limit of 5,000 requests per user per
 * hour.
 */
export const gitHubSyncIntervalMs = 60_000
/** The label that shows GitHub users that an agent has taken the issue. */
const label = 'agent at work'
/** The label that approves an outsider's issue. Only users with triage permission can add labels. */
const approvalLabel = 'for agents'
const maintainers = ['OWNER', 'MEMBER', 'COLLABORATOR']
/** Maximum number of pages of issues to fetch, newest first, at 100 issues per page. Older issues are not synced. */
const maxPages = 5
/** GraphQL is needed because `gh issue list` does not report the author's association with the repository. */
const query = `query($owner: String!, $name: String!, $after: String) {
  repository(owner: $owner, name: $name) {
    isPrivate
    issues(first: 100, after: $after, orderBy: {field: CREATED_AT, direction: DESC}) {
      nodes { number title state authorAssociation labels(first: 100) { nodes { name } } }
      pageInfo { hasNextPage endCursor }
    }
  }
}`

const run = promisify(execFile)

interface Issue {
  readonly number: number
  readonly title: string
  readonly isOpen: boolean
  readonly isLabelled: boolean
  /** Whether agents may work on the issue: the repository is private, or a maintainer wrote or approved it. */
  readonly isEligible: boolean
}

export class GitHubIssues {
  readonly #space: IssueSpace
  readonly #dir: string

  constructor(space: IssueSpace, dir: string) {
    this.#space = space
    this.#dir = dir
  }

  /** Runs `gh` and returns its output, or undefined if it failed. */
  async #gh(...args: readonly string[]): Promise<string | undefined> {
    return run('gh', args, { cwd: this.#dir, timeout: gitHubSyncIntervalMs / 4, maxBuffer: 8 * 1024 * 1024 }).then(
      ({ stdout }) => stdout,
      () => undefined,
    )
  }

  async sync(): Promise<void> {
    try {
      await this.#space.claim('rate/skein:github').acquire(gitHubSyncIntervalMs).durable
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'claim_held') return
      throw error
    }
    const issues = await this.#issues()
    if (issues.length === 0) return
    const tasks = await listIssues(this.#space)
    await Promise.all(
      issues.map(async ({ number, title, isOpen, isEligible }) => {
        const id = `${issueName}/${number}`
        const { state, decision: { reason } = {} } = tasks.get(id) ?? {}
        if (isOpen && isEligible && state === undefined) await this.#space.tasks.add(id, newIssue(title))
        const isReopened =
          isOpen && isEligible && state === 'cancelled' && (reason === onlyAsked || reason === closedAtGitHub)
        if (isReopened) await this.#space.tasks.decide(id, 'retry', 'it is open on GitHub')
        const isFree = state === 'ready' || state === 'waiting'
        if (!isOpen && isFree) await this.#space.tasks.decide(id, 'drop', closedAtGitHub)
      }),
    )
    const isTaken = ({ number }: Issue): boolean => tasks.get(`${issueName}/${number}`)?.state === 'running'
    await this.#label(
      '--add-label',
      issues.filter((issue) => issue.isOpen && isTaken(issue) && !issue.isLabelled),
    )
    // Remove the label from an open issue only if an agent of this fleet has worked on the issue. Otherwise another
    // fleet may have added the label because one of its agents holds the issue, and that fleet would add the label
    // again.
    const isOurs = ({ number, isOpen }: Issue): boolean =>
      !isOpen || Boolean(tasks.get(`${issueName}/${number}`)?.attempts.length)
    await this.#label(
      '--remove-label',
      issues.filter((issue) => issue.isLabelled && !isTaken(issue) && isOurs(issue)),
    )
  }

  /** Fetches the issues, oldest first. */
  async #issues(): Promise<readonly Issue[]> {
    const issues: Issue[] = []
    const about = ['-F', 'owner={owner}', '-F', 'name={repo}', '-f', `query=${query}`]
    let after: string | undefined = 'null'
    for (let page = 0; page < maxPages && after !== undefined; page++) {
      const response = tryParseJson((await this.#gh('api', 'graphql', ...about, '-F', `after=${after}`)) ?? '')
      const { isPrivate, issues: issuePage } = asFields(asFields(asFields(response)['data'])['repository'])
      const { nodes, pageInfo } = asFields(issuePage)
      issues.push(...asList(nodes).map((row) => parseIssue(row, isPrivate === true)))
      const { hasNextPage, endCursor } = asFields(pageInfo)
      after = hasNextPage === true ? asString(endCursor) : undefined
    }
    return issues.toReversed()
  }

  async #label(change: '--add-label' | '--remove-label', issues: readonly Issue[]): Promise<void> {
    if (issues.length === 0) return
    const edit = ['issue', 'edit', ...issues.map(({ number }) => String(number)), change, label]
    if ((await this.#gh(...edit)) !== undefined || change === '--remove-label') return
    // The label may not exist yet. The repository's first agent creates it.
    await this.#gh('label', 'create', label, '--color', 'BFD4F2', '--force')
    await this.#gh(...edit)
  }
}

function parseIssue(row: unknown, isPrivate: boolean): Issue {
  const { number, title, state, labels, authorAssociation: author } = asFields(row)
  const names = asList(asFields(labels)['nodes']).map((node) => asFields(node)['name'])
  return {
    number: Number(number),
    title: asString(title) ?? '',
    isOpen: state === 'OPEN',
    isLabelled: names.includes(label),
    isEligible: isPrivate || maintainers.includes(asString(author) ?? '') || names.includes(approvalLabel),
  }
}
