/**
 * The issues of GitHub as tasks, through the command `gh` of the user. One agent of the repository at a time compares both. Without `gh`, or at
 * another host, nothing happens. Anybody can write an issue in a public repository, so those of strangers are no work until a maintainer has said so.
 */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { SkeinError } from '../../src/base/errors.ts'
import { fieldsIn, jsonIn, listIn, textIn } from '../../src/base/value.ts'
import { closedAtGitHub, issueName, issuesIn, newIssue, onlyAsked, type IssueSpace } from './at-work.ts'

/** Far below the limits of GitHub, whose users have 5,000 requests an hour. */
export const compareEveryMs = 60_000
/** Shows people at GitHub that an agent has the issue. */
const label = 'agent at work'
/** Only people who may sort the issues can add a label. So it makes the issue of a stranger work. */
const agreed = 'for agents'
const maintainers = ['OWNER', 'MEMBER', 'COLLABORATOR']
/** GitHub returns at most 100 issues at once, and older ones than these are not compared. */
const mostPages = 5
/** `gh issue list` does not tell who belongs to the repository. */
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
  /** A maintainer has written it, or agrees to it. */
  readonly isWork: boolean
}

export class GitHubIssues {
  readonly #space: IssueSpace
  readonly #dir: string

  constructor(space: IssueSpace, dir: string) {
    this.#space = space
    this.#dir = dir
  }

  /** Undefined if the command failed. */
  async #gh(...args: readonly string[]): Promise<string | undefined> {
    return run('gh', args, { cwd: this.#dir, timeout: compareEveryMs / 4, maxBuffer: 8 * 1024 * 1024 }).then(
      ({ stdout }) => stdout,
      () => undefined,
    )
  }

  async compare(): Promise<void> {
    try {
      await this.#space.claim('rate/skein:github').acquire(compareEveryMs).durable
    } catch (error) {
      if (error instanceof SkeinError && error.code === 'claim_held') return
      throw error
    }
    const issues = await this.#issues()
    if (issues.length === 0) return
    const tasks = await issuesIn(this.#space)
    await Promise.all(
      issues.map(async ({ number, title, isOpen, isWork }) => {
        const id = `${issueName}/${number}`
        const { state, decision: { reason } = {} } = tasks.get(id) ?? {}
        if (isOpen && isWork && state === undefined) await this.#space.tasks.add(id, newIssue(title))
        const isBack = isOpen && isWork && state === 'dropped' && (reason === onlyAsked || reason === closedAtGitHub)
        if (isBack) await this.#space.tasks.answer(id, 'retry', 'it is open at GitHub')
        const isFree = state === 'ready' || state === 'waiting'
        if (!isOpen && isFree) await this.#space.tasks.answer(id, 'drop', closedAtGitHub)
      }),
    )
    const isTaken = ({ number }: Issue): boolean => tasks.get(`${issueName}/${number}`)?.state === 'running'
    await this.#label(
      '--add-label',
      issues.filter((issue) => issue.isOpen && isTaken(issue) && !issue.isLabelled),
    )
    // The agents of an open issue may be in another fleet, which sets the label again.
    const isOurs = ({ number, isOpen }: Issue): boolean =>
      !isOpen || Boolean(tasks.get(`${issueName}/${number}`)?.attempts.length)
    await this.#label(
      '--remove-label',
      issues.filter((issue) => issue.isLabelled && !isTaken(issue) && isOurs(issue)),
    )
  }

  /** The oldest one comes first. */
  async #issues(): Promise<readonly Issue[]> {
    const issues: Issue[] = []
    const about = ['-F', 'owner={owner}', '-F', 'name={repo}', '-f', `query=${query}`]
    let after: string | undefined = 'null'
    for (let page = 0; page < mostPages && after !== undefined; page++) {
      const answer = jsonIn((await this.#gh('api', 'graphql', ...about, '-F', `after=${after}`)) ?? '')
      const { isPrivate, issues: found } = fieldsIn(fieldsIn(fieldsIn(answer)['data'])['repository'])
      const { nodes, pageInfo } = fieldsIn(found)
      issues.push(...listIn(nodes).map((row) => issueIn(row, isPrivate === true)))
      const { hasNextPage, endCursor } = fieldsIn(pageInfo)
      after = hasNextPage === true ? textIn(endCursor) : undefined
    }
    return issues.toReversed()
  }

  async #label(change: '--add-label' | '--remove-label', issues: readonly Issue[]): Promise<void> {
    if (issues.length === 0) return
    const edit = ['issue', 'edit', ...issues.map(({ number }) => String(number)), change, label]
    if ((await this.#gh(...edit)) !== undefined || change === '--remove-label') return
    // The first agent of the repository makes the label.
    await this.#gh('label', 'create', label, '--color', 'BFD4F2', '--force')
    await this.#gh(...edit)
  }
}

function issueIn(row: unknown, isPrivate: boolean): Issue {
  const { number, title, state, labels, authorAssociation: author } = fieldsIn(row)
  const names = listIn(fieldsIn(labels)['nodes']).map((one) => fieldsIn(one)['name'])
  return {
    number: Number(number),
    title: textIn(title) ?? '',
    isOpen: state === 'OPEN',
    isLabelled: names.includes(label),
    isWork: isPrivate || maintainers.includes(textIn(author) ?? '') || names.includes(agreed),
  }
}
