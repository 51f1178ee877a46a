/**
 * The overview screen. From top to bottom: what needs an operator, what the agents are doing, and what was completed.
 */
import type { ComponentChildren, VNode } from 'preact'
import type { ResponseOf } from '../../../src/service/calls.ts'
import type { Health, HealthProblem } from '../../health/health.ts'
import type { Timeline } from '../../health/timeline.ts'
import { html } from '../html.ts'
import { queryNode, connection, nodeNow } from '../live.ts'
import { useQuery, useHealth, useLoaded } from '../loaded.ts'
import { QueryResult, Heading, Mark, TerminalCommand, Time, count, spanText, timeText, type Shape } from '../parts.ts'
import { to } from '../route.ts'
import { useRowKeys } from '../rows.ts'
import { Events } from '../timeline.ts'
import { clockTime, useTimeline } from '../timeline-answer.ts'

const everyMs = 2_000
/** Rows per list; as many as fit on a screen. */
const maxRows = 6
const maxEvents = 5
/** Limits on the agents whose machines are counted, and on the spaces queried for recent tasks. Untuned. */
const maxAgents = 50
const maxSpaces = 12

type Agents = Pick<ResponseOf<'agents'>, 'agents' | 'counts'>
type Counts = ResponseOf<'taskCounts'>['spaces']
interface CompletedTask {
  readonly space: string
  readonly task: ResponseOf<'listTasks'>['tasks'][number]
}

const noAgents = { agents: [], counts: { stuck: 0, working: 0, idle: 0, unknown: 0, away: 0 } }

export function NowScreen(): VNode {
  const health = useHealth()
  const working = useQuery('agents', { state: 'working', limit: maxAgents }, { everyMs }).value
  const spaces = useQuery('taskCounts', {}, { everyMs }).value?.spaces
  const done = useCompletedTasks(spaces)
  useRowKeys()
  return html`<${QueryResult} from=${health}>
    ${(report: Health) => {
      const { troubles, customers, hurt } = report
      const isHealthy = troubles.length === 0
      // Problems must be shown even if the other queries never complete.
      if (isHealthy && (working === undefined || spaces === undefined)) return null
      const [{ agents, counts }, tasks]: [Agents, Counts] = [working ?? noAgents, spaces ?? []]
      const busy = counts.working + counts.stuck
      const isFresh = isHealthy && customers + tasks.length + busy === 0
      const healthyText = isFresh ? firstRunHeading : healthyHeading(report, agents, busy, tasks, done)
      const heading = html`<${HealthHeading} of=${{ ...report, ...(isHealthy && healthyText) }} atMs=${health.atMs} />`
      if (isFresh) return html`${heading}<${Rows} of=${gettingStarted} />`
      const first = troubles.find(({ mends }) => !mends)
      const [selfHealing, needsOperator] = [true, false].map((isSelfHealing) =>
        troubles
          .filter(({ mends }) => mends === isSelfHealing)
          .map((problem) => problemRow(problem, problem === first)),
      )
      const served = customers - hurt
      const serving = { is: 'run', says: `${count(served, 'customer')} with an agent`, href: to(['fleet']) } as const
      const atWork = [...agents.slice(0, maxRows).map(agentRow), ...(served > 0 ? [serving] : [])]
      return html`${heading}
        <div class="split call">
          <div>
            <${Rows} title="Needs you" aside=${needsOperator?.length} of=${needsOperator} />
            <${Rows} title="Mends itself" aside=${selfHealing?.length} of=${selfHealing} />
            <${Rows} title="At work" aside=${count(counts.working, 'agent')} of=${atWork} />
            <${Rows} title="Next" of=${tasks.flatMap(nextRow).slice(0, maxRows)} />
            <${Rows} title="Last done" of=${done.map(doneRow)} />
            <p class="under"><${TerminalCommand} words=${['skein', 'tonight']} /></p>
          </div>
          <${Rail} />
        </div>`
    }}
  <//>`
}

/** Loads the most recently completed tasks across spaces. */
function useCompletedTasks(counts: Counts | undefined): readonly CompletedTask[] {
  const spaces = counts?.slice(0, maxSpaces).map(({ space }) => space)
  const read = async (): Promise<readonly CompletedTask[]> => {
    const query = { state: 'done', order: 'latest', limit: maxRows } as const
    const pages = (spaces ?? []).map(async (space) => {
      // The caller may be permitted to read only some of a space's tasks.
      const { tasks } = await queryNode('listTasks', { space, ...query }).catch(() => ({ tasks: [] }))
      return tasks.map((task) => ({ space, task }))
    })
    const all = (await Promise.all(pages)).flat()
    return all.toSorted((a, b) => (b.task.doneAt ?? 0) - (a.task.doneAt ?? 0)).slice(0, maxRows)
  }
  const after = (spaces ?? []).map((space) => ({ do: 'watch', space, prefix: 'task/' }))
  return useLoaded(`done ${JSON.stringify(spaces)}`, spaces && read, { after }).value ?? []
}

const firstRunHeading = { says: 'This node runs, and no agent has worked yet', more: 'What do you have?' }

/** Returns the heading for a fleet without problems. */
function healthyHeading(
  { says, customers }: Health,
  agents: Agents['agents'],
  busy: number,
  tasks: Counts,
  [last]: readonly CompletedTask[],
): Pick<Health, 'says' | 'more'> {
  const more = `${says}.`
  const machines = new Set(agents.flatMap(({ node }) => node ?? [])).size
  const where = machines > 1 ? ` on ${count(machines, 'machine')}` : ''
  if (busy > 0) return { says: `${count(busy, 'agent')} ${busy === 1 ? 'works' : 'work'}${where}`, more }
  const open = tasks.reduce((sum, { all }) => sum + all.ready + all.waiting, 0)
  if (open > 0) return { says: `${count(open, 'task')} ${open === 1 ? 'waits' : 'wait'}, and no agent works`, more }
  if (customers > 0) return { says: `${count(customers, 'customer')} with an agent`, more }
  const ago =
    last?.task.doneAt === undefined ? '' : `The last task ended ${spanText(nodeNow() - last.task.doneAt)} ago. `
  return { says: 'All work is done', more: ago + more }
}

/**
 * The health heading. While disconnected it is prefixed with the report's time, so that stale data does not look
 * current.
 */
export function HealthHeading({
  of: { says, more, hurt, troubles },
  atMs = 0,
}: {
  readonly of: Health
  readonly atMs?: number
}): VNode {
  const isStale = connection.value.kind !== 'live'
  const mark = hurt > 0 ? 'danger' : troubles.some(({ mends }) => !mends) ? 'warn' : undefined
  return html`<${Heading}
    title=${isStale ? `At ${clockTime(atMs)}: ${says}` : says}
    mark=${mark}
    says=${isStale ? 'The node does not answer now.' : more}
  />`
}

/**
 * Returns the most severe problem of an agent or a node. A stopped rollout is not a problem of the agent that it had
 * reached.
 */
export const useWorstProblem = (page: readonly string[], space?: string): HealthProblem | undefined =>
  useHealth().value?.troubles.find(
    (problem) => problem.kind !== 'plan' && problem.space === space && problem.page.join('\n') === page.join('\n'),
  )

interface Row {
  readonly is: Shape
  readonly says: string
  readonly href?: string
  readonly meta?: ComponentChildren
  readonly more?: readonly ComponentChildren[]
  readonly end?: ComponentChildren
}

interface RowsProps {
  readonly title?: string
  readonly aside?: ComponentChildren
  readonly of: readonly Row[]
}

function Rows({ title, aside, of }: RowsProps): VNode | null {
  if (of.length === 0) return null
  return html`<section class="hurt">
    ${title && html`<h2>${title}<span class="faint">${aside}</span></h2>`}
    <ul>
      ${of.map(
        ({ is, says, href, meta, more = [], end }) =>
          html`<li key=${href ?? says}>
            <${Mark} is=${is} />
            <div>
              ${href === undefined ? html`<span class="what">${says}</span>` : html`<a class="what row-link" href=${href}>${says}</a>`}
              ${meta && html`<span class="meta">${meta}</span>`}
              ${more.map((paragraph) => paragraph && html`<p>${paragraph}</p>`)}
            </div>
            <div class="end">${end}</div>
          </li>`,
      )}
    </ul>
  </section>`
}

function problemRow(
  { kind, says, more, does, since, endsAt, mends, page, space }: HealthProblem,
  isFirst: boolean,
): Row {
  const affectsCustomer = kind === 'customer' || kind === 'twice'
  const href = to(page, { space })
  const ends = endsAt !== undefined && `${mends ? 'mends itself' : 'due'} in ${spanText(endsAt - nodeNow())}`
  return {
    is: mends ? 'run' : affectsCustomer ? 'danger' : 'warn',
    says,
    href,
    meta: [
      since !== undefined && html`<span title=${timeText(since)}>since ${clockTime(since)}${ends && ', '}</span>`,
      ends,
    ],
    more: [html`<${InlineCode} text=${more} />`, html`<span class="ink"><${InlineCode} text=${does} /></span>`],
    end:
      !mends &&
      html`<a class=${`btn ${isFirst ? 'main' : ''}`} href=${href}>${kind === 'twice' ? 'Compare' : 'Open'}</a>`,
  }
}

function agentRow({ agent, space, task, tasks = 1, doing }: Agents['agents'][number]): Row {
  const more = [agent, doing, tasks > 1 && `${tasks - 1} more`].filter(Boolean).join(', ')
  const href = task === undefined ? to(['agent', agent], { space }) : to(['work', space, task.id])
  return { is: 'run', says: task?.title ?? agent, href, more: [more], end: task && spanText(nodeNow() - task.since) }
}

function nextRow({ space, all: { ready, waiting } }: Counts[number]): readonly Row[] {
  const [, repository] = /^repo\/[^/]*\/(.*)/.exec(space) ?? []
  const says =
    repository === undefined
      ? `${count(ready + waiting, 'task')} in ${space}`
      : `${count(ready, 'free issue')} in ${repository}`
  const more = waiting > 0 ? [`${ready} can be taken, ${waiting} wait.`] : []
  return ready + waiting === 0 ? [] : [{ is: 'hold', says, href: to(['work'], { space }), more }]
}

function doneRow({ space, task: { id, title, attempts, receipt, doneAt } }: CompletedTask): Row {
  const more = [attempts.at(-1)?.by, receipt && `receipt ${receipt}`].filter(Boolean).join(', ')
  const end = doneAt !== undefined && html`<${Time} far at=${doneAt} />`
  return { is: 'ok', says: title, href: to(['work', space, id]), more: [more], end }
}

const gettingStarted = [
  ['Coding agents in a repository', 'They share issues and files.', 'skein', 'init'],
  ['Customers who pay for agents', 'An agent is a file.', 'skein', 'apply', 'agents', 'plans'],
  ['A program that refunds, sends or orders', 'It does each thing once.', 'npx', 'node', 'examples/refund.ts'],
].map(([says = '', more, ...words]): Row => {
  return { is: 'hold', says, more: [more], end: html`<${TerminalCommand} words=${words} label="" />` }
})

/** The sidebar: remaining budgets, nodes and recent events. */
function Rail(): VNode {
  const { value } = useTimeline()
  return html`<aside class="rail">${value && html`<${TimelineSummary} of=${value} />`}</aside>`
}

function TimelineSummary({ of }: { readonly of: Timeline }): VNode {
  const isOngoing = (spans: Timeline['gaps']): boolean => spans.at(-1)?.[1] === of.to
  const line = (name: string, page: readonly string[], says: ComponentChildren): VNode =>
    html`<li class="line"><a href=${to(page)}>${name}</a><span class="soft num">${says}</span></li>`
  const budgets = of.budgets
    .slice(0, maxRows)
    .map(({ space, key, left }) => line(key, ['budgets', space, key], (left.at(-1)?.[1] ?? 0).toLocaleString('en')))
  const nodes = of.nodes
    .slice(0, maxRows)
    .map(({ node, name, away, behind }) =>
      line(name, ['node', node], isOngoing(away) ? 'away' : isOngoing(behind) ? 'catches up' : 'has everything'),
    )
  return html`${
      budgets.length > 0 &&
      html`<section>
        <h2>Left to spend</h2>
        <ul>
          ${budgets}
        </ul>
      </section>`
    }
    <section>
      <h2>Machines</h2>
      <ul>
        ${nodes}
      </ul>
    </section>
    <section>
      <h2>What happened</h2>
      <${Events} of=${of} most=${maxEvents} />
      <p class="small"><a class="link" href=${to(['night'])}>The whole night</a></p>
    </section>`
}

/** Renders text with its backtick-quoted spans, which are terminal commands, as code. */
export const InlineCode = ({ text }: { readonly text: string }): VNode =>
  html`<span
    >${text.split('`').map((segment, index) => (index % 2 === 1 ? html`<code>${segment}</code>` : segment))}</span
  >`
