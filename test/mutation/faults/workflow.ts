/** Planted faults in the handling of conflicts: the queue, policies, jobs, outgoing calls, the audit. */
import type { Fault } from '../fault.ts'

const queue = ['src/conflicts/record/case-queue', 'src/conflicts/decide/conflict-jobs']
const jobs = ['src/conflicts/decide/conflict-jobs']
const outside = ['src/node/conflicts/workflow-driver']
const audit = ['src/conflicts/record/audit']

export const workflowFaults: readonly Fault[] = [
  {
    name: 'workflow: a statement still holds when the case opens again',
    file: 'src/conflicts/record/case-queue.ts',
    find: "return statement?.value['round'] === round ? statement : undefined",
    replace: 'return statement',
    tests: queue,
  },
  {
    name: 'workflow: of two that were said at once the first holds',
    file: 'src/conflicts/record/marks.ts',
    find: 'const last = newest(siblings)',
    replace: 'const last = siblings[0]',
    tests: queue,
  },
  {
    name: 'workflow: a proposal on another revision counts',
    file: 'src/conflicts/record/case-queue.ts',
    find: 'isStale: on !== revision',
    replace: 'isStale: false',
    tests: queue,
  },
  {
    name: 'workflow: a policy overrules a person',
    file: 'src/conflicts/decide/policy.ts',
    find: 'return !contradictory && !decisions.some(({ agent }) => includesAgent(people, agent))',
    replace: 'return !contradictory && (decisions.length === 0 || people.length > 0)',
    tests: jobs,
  },
  {
    name: 'workflow: a policy settles what is for persons',
    file: 'src/conflicts/decide/policy.ts',
    find: "if (rules === undefined ? conflict.decides === 'person' : !rules.includes(conflict.rule)) return false",
    replace: 'if (rules?.includes(conflict.rule) === false) return false',
    tests: jobs,
  },
  {
    name: 'workflow: nobody takes over from a node that is gone',
    file: 'src/conflicts/decide/conflict-jobs.ts',
    find: ' || !this.#config.holders(space).includes(node)',
    replace: '',
    tests: jobs,
  },
  {
    name: 'workflow: every node acts at once',
    file: 'src/conflicts/decide/conflict-jobs.ts',
    find: 'return from + graceMs * rendezvousRank(this.#config.node, this.#config.holders(space), rendezvous)',
    replace: 'return from + 0 * rendezvousRank(this.#config.node, this.#config.holders(space), rendezvous)',
    tests: jobs,
  },
  {
    name: 'workflow: what was taken before a crash is not done',
    file: 'src/conflicts/decide/conflict-jobs.ts',
    find: '      if (!this.#inProgress.has(jobKey(job))) this.#begin(job, 0)',
    replace: '',
    tests: jobs,
  },
  {
    name: 'workflow: a storm leaves some out',
    file: 'src/conflicts/decide/notice-groups.ts',
    find: 'later.push(...items)',
    replace: 'later.push(...items.slice(1))',
    tests: ['src/conflicts/decide/notice-groups'],
  },
  {
    name: 'workflow: a name that leads to a private address is followed',
    file: 'src/node/outgoing/endpoint.ts',
    find: '...(!allowPrivate && { lookup: publicLookup }),',
    replace: '',
    tests: outside,
  },
  {
    name: 'workflow: a private address by its number is asked',
    file: 'src/node/outgoing/endpoint.ts',
    find: 'if (!allowPrivate && isPrivateUrl(url)) throw',
    replace: 'if (!allowPrivate && url === "") throw',
    tests: outside,
  },
  {
    name: 'workflow: the signature is made with another secret',
    file: 'src/node/outgoing/endpoint.ts',
    find: "createHmac('sha256', secret)",
    replace: "createHmac('sha256', 'secret')",
    tests: outside,
  },
  {
    name: 'workflow: the breaker never closes the door',
    file: 'src/node/outgoing/caller.ts',
    find: 'if (this.#failures >= breakAfter) this.#brokenUntilMs',
    replace: 'if (this.#failures > breakAfter * 100) this.#brokenUntilMs',
    tests: outside,
  },
  {
    name: 'workflow: a line of the audit need not follow the one before',
    file: 'src/conflicts/record/audit.ts',
    find: 'else if (line.previous !== this.#previous)',
    replace: 'else if (line.previous === "")',
    tests: audit,
  },
  {
    name: 'workflow: the anchor of the audit stays where it was',
    file: 'src/conflicts/record/audit.ts',
    find: 'this.#head = { first: newFirst, next, anchor: new Reader(nextPage).string(), last }',
    replace: 'this.#head = { first: newFirst, next, anchor: this.head.anchor, last }',
    tests: audit,
  },
  {
    name: 'workflow: a full page of the audit is written over by the next',
    file: 'src/conflicts/record/audit.ts',
    find: 'if (isOpen) this.#replica.keep(pageKey(this.#pageFirst), page.bytes.slice(0, page.at))',
    replace: '',
    tests: audit,
  },
]
