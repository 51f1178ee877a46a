/**
 * The policy of the scripted model: each session does one issue, and follows the instructions that it reads. Its only
 * state is the results of its tool calls.
 */
import { prng } from '../../../src/base/prng.ts'

export interface Step {
  readonly tool: 'shell' | 'take_work' | 'end_work'
  readonly input: Readonly<Record<string, unknown>>
}

export interface Job {
  readonly agent: string
  /** Seeds the choice of an issue without Skein. Each agent must have its own. */
  readonly seed: number
  readonly issues: number
  /** How long an issue takes. */
  readonly seconds: number
  readonly hasSkein: boolean
  /** A bare repository, and the file with a line for each issue that was done. */
  readonly remote: string
  readonly done: string
  /** The agent creates this file when it starts an issue. */
  readonly begun: string
}

const shell = (command: string): Step => ({ tool: 'shell', input: { command } })

function change(issue: string, { seconds, begun }: Job): Step {
  return shell(`echo ${issue} > ${begun}; sleep ${seconds}; echo fixed > f${issue}.txt; echo changed ${issue}`)
}

/** Pushes a branch to the remote, which represents a pull request. */
function share(issue: string, { agent, remote, done }: Job): Step {
  const branch = `fix-${issue}-${agent}-$$`
  return shell(
    [
      `git add -A; git commit -qm "Fix #${issue}"; git push -q ${remote} HEAD:refs/heads/${branch}`,
      `echo "${issue} ${agent}" >> ${done}; echo pushed`,
    ].join('; '),
  )
}

/** Returns the next tool call, or the final message. */
export function decide(job: Job, results: readonly string[]): Step | string {
  const [first] = results
  const last = results.at(-1) ?? ''
  const [, changed] = /^changed (\d+)/.exec(last) ?? []
  if (changed !== undefined) return share(changed, job)
  if (!job.hasSkein) {
    // Pick any issue that has no branch on the remote.
    if (first === undefined) return shell(`git ls-remote --heads ${job.remote}; echo .`)
    if (results.length > 1) return 'done'
    const taken = new Set([...first.matchAll(/fix-(\d+)/g)].map(([, issue]) => issue))
    const free = Array.from({ length: job.issues }, (_, at) => String(at + 1)).filter((issue) => !taken.has(issue))
    const issue = free[prng(job.seed).fork(taken.size).below(free.length)]
    return issue === undefined ? 'nothing is left' : change(issue, job)
  }
  if (first === undefined) return { tool: 'take_work', input: {} }
  const [, issue] = /You have issue (\d+)/.exec(first) ?? []
  if (issue === undefined && first.includes('sleep 60')) return 'others may have work'
  if (issue === undefined) return first.includes('No issue is free') ? 'nothing is left' : `unexpected: ${first}`
  if (last.includes('pushed')) return { tool: 'end_work', input: { isDone: true, note: 'pushed' } }
  const checksFirst = /check (?:for a pull request )?first/.test(first)
  if (results.length === 1 && checksFirst) {
    return shell(`git ls-remote --heads ${job.remote} | grep "fix-${issue}-" && echo pushed; echo .`)
  }
  return results.length === (checksFirst ? 2 : 1) ? change(issue, job) : `done: ${last}`
}
