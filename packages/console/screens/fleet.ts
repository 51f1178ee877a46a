/** The first page: the fleet's nodes, its spaces and its open conflicts, below any problems. */
import type { VNode } from 'preact'
import type { Conflict } from '@skein/core'
import { listText } from '@skein/core/base'
import type { ReplicationStatus, ResponseOf } from '@skein/core/plugin'
import type { HealthProblem } from '@skein/health'
import { Failure, Heading, QueryResult, StatusIcon, TerminalCommand, clockTime, count, thead } from '../components.ts'
import { connection } from '../connection.ts'
import { html } from '../html.ts'
import { useRowKeys } from '../pagination.ts'
import { to } from '../route.ts'
import { useHealth, useQuery } from '../use-query.ts'
import { FirstWrite, SecondNode } from './first-steps.ts'
import { FleetGraph } from './fleet-graph.ts'
import { describeNodes, numberText } from './fleet-model.ts'
import { Agreement, summarize } from './fleet-summary.ts'
import { FleetTabs } from './fleet-tabs.ts'
import { InlineCode, Problems } from './problems.ts'

const everyMs = 2_000
/** Rows per list. The Data and Conflicts screens have the rest. */
const maxRows = 6

/** Whether a problem is that of unreachable nodes, which the heading and the graph already show. */
const isOutage = ({ kind, page }: HealthProblem): boolean =>
  (kind === 'node' || kind === 'isolated') && page[0] === 'fleet'

export function FleetScreen(): VNode | null {
  const { value: status, problem: failure } = useQuery('replication', {}, { everyMs })
  const health = useHealth()
  const { problems = [], conflicts = 0 } = health.value ?? {}
  useRowKeys()
  const error = failure ?? health.problem
  const banner = error && html`<${Failure} problem=${error} />`
  if (status === undefined) {
    // The health report may say why the node does not serve, as after its eviction.
    return failure ? html`<${Heading} title="Fleet" />${banner}<${Problems} problems=${problems} />` : null
  }
  // Pending decisions are listed as open conflicts.
  const listed = problems.filter((problem) => problem.kind !== 'decision' && !isOutage(problem))
  const toFix = listed.filter(({ selfHealing }) => !selfHealing).length
  const nodes = describeNodes(status)
  const [mark, summary, detail] = summarize(status, nodes)
  const title = toFix === 0 ? summary : `${summary}; ${count(toFix, 'problem')}`
  const remedy = status.unreachable && problems.find(isOutage)?.remedy
  const isEmpty = status.spaceCount === status.spaces.length && status.spaces.every(({ entries }) => entries === 0)
  return html`${banner}
    <${Heading}
      mark=${toFix > 0 && mark !== 'danger' ? 'warn' : mark}
      title=${connection.value.kind === 'live' ? title : `At ${clockTime(status.nowMs)}: ${title}`}
      subtitle=${html`<${InlineCode} text=${`${detail} ${remedy ?? ''}`} />`}
    />
    <${FleetTabs} />
    <${Problems} problems=${listed} />
    <div class="fleet">
      ${status.nodeCount > 1 && html`<${FleetGraph} status=${status} nodes=${nodes} />`}
      ${isEmpty ? html`<${FirstWrite} />` : html`<${Spaces} status=${status} />`}
      ${status.nodeCount === 1 && html`<${SecondNode} />`}
    </div>
    ${
      !isEmpty &&
      html`<${Conflicts} total=${conflicts} />
        <footer><${TerminalCommand} argv=${['skein', 'status']} /></footer>`
    }`
}

function Spaces({ status: { spaces, spaceCount } }: { readonly status: ReplicationStatus }): VNode {
  const shown = spaces.toSorted((a, b) => b.different - a.different || b.entries - a.entries).slice(0, maxRows)
  return html`<section aria-label="Spaces">
    <h2>Spaces</h2>
    <p>As of each peer's last digest. Counts include system entries.</p>
    <table class="spaces">
      ${thead('Space', ['Entries', 'r'], 'Peers')}
      <tbody>
        ${shown.map(
          (space) =>
            html`<tr key=${space.name}>
              <td><a class="link strong row-link" href=${to(['data', space.name])}>${space.name}</a></td>
              <td class="r num">${numberText(space.entries)}</td>
              <td><${Agreement} space=${space} /></td>
            </tr>`,
        )}
      </tbody>
    </table>
    ${shown.length < spaceCount && html`<a class="link see-all" href=${to(['data'])}>All ${spaceCount} spaces</a>`}
  </section>`
}

function Conflicts({ total }: { readonly total: number }): VNode {
  const open = useQuery('conflictGroups', { limit: maxRows }, { after: [{ do: 'watchConflicts' }] })
  return html`<section class="row-list" aria-label="Open conflicts">
    <h2>Open conflicts</h2>
    <${QueryResult} from=${open}>
      ${({ groups }: ResponseOf<'conflictGroups'>) =>
        groups.length === 0
          ? html`<p class="footnote">None. Concurrent writes that contradict each other are listed here.</p>`
          : html`<ul>
              ${groups.map(conflictRow)}
            </ul>`}
    <//>
    ${total > maxRows && html`<a class="link see-all" href=${to(['conflicts'])}>All ${total} open conflicts</a>`}
  </section>`
}

function conflictRow({ group, count: size, examples }: ResponseOf<'conflictGroups'>['groups'][number]): VNode {
  const { id, space, keys, task, summary } = examples[0] as Conflict
  const href = to(size > 1 ? ['similar', group] : ['conflict', id], { space })
  return html`<li key=${href}>
    <${StatusIcon} is="ask" />
    <div>
      <a class="title link row-link" href=${href}
        >${task?.id ?? listText(keys)}${size > 1 && ` and ${size - 1} similar`}</a
      >
      <span class="meta">in ${space}</span>
      <p>${task?.summary ?? summary}</p>
    </div>
  </li>`
}
