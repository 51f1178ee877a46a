/** The drift screen: the external resources of all spaces that differ from their desired state. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { driftLabels } from '@skein/health/event-summary'
import { randomId } from '@skein/core/primitives'
import type { Difference } from '@skein/core/tasks'
import type { DriftResponse, KindReport, ResourceReport } from '@skein/worker/reports'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { nodeNow, queryNode, type Problem } from '../connection.ts'
import { useLoaded } from '../use-query.ts'
import { isUserPermitted } from '../user-name.ts'
import {
  count,
  Empty,
  Heading,
  QueryResult,
  spanText,
  StateLabel,
  StatusIcon,
  TerminalCommand,
  thead,
  Time,
  type Shape,
} from '../components.ts'
import { replaceQuery, route, to } from '../route.ts'
import { ActionPanel, pauseAction, type OperatorAction } from './action-panel.ts'
import { ResourceScreen } from './drift-resource.ts'

/**
 * The refresh interval. It is long because each refresh costs one request per space, and sweeps are minutes apart
 * anyway.
 */
const everyMs = 10_000
const pageSize = 100
/** Maximum number of differences that a resource's row lists. The rest appear when the row is expanded. */
const maxInlineDifferences = 3

export function DriftScreen(): VNode {
  const all = useLoaded('drift', loadDriftReports, { everyMs })
  const [chosen, choose] = useState<Kind>()
  const kinds = (all.value ?? []).flatMap(({ space, kinds: spaceKinds }) =>
    spaceKinds.map((report) => ({ ...report, space })),
  )
  const close = (): void => {
    choose(undefined)
    all.refresh()
  }
  return html`<${QueryResult} from=${all}>
      ${(spaceReports: readonly SpaceReport[]) =>
        spaceReports.length === 0
          ? html`<${NoReconcilers} />`
          : html`<${Heading} title=${titleOf(spaceReports, kinds)} />
              <div class="split">
                <div>
                  <${ResourceTable} reports=${spaceReports} />
                  ${spaceReports.map(({ space }) => html`<p class="footnote"><${TerminalCommand} argv=${['skein', 'drift', space]} /></p>`)}
                </div>
                <${Kinds} kinds=${kinds} choose=${choose} />
              </div>`}
    <//>
    ${chosen && html`<${KindDialog} data=${chosen} close=${close} />`}`
}

function NoReconcilers(): VNode {
  return html`<${Heading} title="No external resources are reconciled yet" />
    <${Empty} title="No reconciler has run">
      <p>
        A worker defines a reconciler for each kind of resource, such as machines or subscriptions. Their drift is then
        listed here.
      </p>
    <//>`
}

function titleOf(spaceReports: readonly SpaceReport[], kinds: readonly Kind[]): string {
  const differing = spaceReports.reduce((sum, { resources }) => sum + resources.length, 0)
  const all = Math.max(
    differing,
    kinds.reduce((sum, { resourceCount = 0 }) => sum + resourceCount, 0),
  )
  if (kinds.every(({ at }) => at === undefined)) return 'No sweep has completed yet'
  if (kinds.some(({ stale }) => stale !== undefined)) return 'Drift is unknown: a controller is absent'
  if (differing === 0) return `No drift in ${count(all, 'resource')}`
  const hasMore = spaceReports.some(({ cursor }) => cursor !== undefined)
  return `${hasMore ? 'More than ' : ''}${differing} of ${count(all, 'resource')} ${differing === 1 ? 'has' : 'have'} drifted`
}

const expandedResource = (): string => route.value.query['resource'] ?? ''

function ResourceTable({ reports: all }: { readonly reports: readonly SpaceReport[] }): VNode | null {
  const [limit, setLimit] = useState(pageSize)
  const rows = all
    .flatMap(({ space, resources, kinds }) =>
      resources.map((resource) => ({ space, resource, kind: kinds.find(({ kind }) => kind === resource.kind) })),
    )
    .toSorted((a, b) => urgency(a.resource) - urgency(b.resource) || sinceOf(a.resource) - sinceOf(b.resource))
  if (rows.length === 0) return null
  return html`<table class="list stack">
      ${thead('Resource', 'Drift', ['Age', 'r'], ['Confidence', 'r'], 'Next')}
      <tbody>
        ${rows.slice(0, limit).map(({ space, resource, kind }) => {
          const name = `${space}/${resource.kind}/${resource.id}`
          return html`<${Row} key=${name} name=${name} space=${space} resource=${resource} kind=${kind} />`
        })}
      </tbody>
    </table>
    ${
      rows.length > limit &&
      html`<p class="more">
        <button type="button" class="btn" onClick=${() => setLimit(limit + pageSize)}>Show more</button>
      </p>`
    }`
}

const shapes: Readonly<Record<Difference['triage'], Shape>> = {
  danger: 'danger',
  drift: 'warn',
  unowned: 'ask',
  lag: 'run',
}
const order = Object.keys(shapes)
const urgency = ({ differences }: ResourceReport): number =>
  Math.min(...differences.map(({ triage }) => order.indexOf(triage)))
const sinceOf = ({ differences }: ResourceReport): number => Math.min(...differences.map(({ since }) => since))

interface RowProps {
  readonly name: string
  readonly space: string
  readonly resource: ResourceReport
  readonly kind: KindReport | undefined
}

function Row({ name, space, resource, kind }: RowProps): VNode | null {
  const worst = resource.differences.toSorted(
    (a, b) => order.indexOf(a.triage) - order.indexOf(b.triage) || a.since - b.since,
  )
  const [first] = worst
  if (first === undefined) return null
  const isOpen = expandedResource() === name
  const toggle = (): void => replaceQuery({ resource: isOpen ? undefined : name })
  return html`<tr aria-selected=${isOpen ? 'true' : undefined}>
      <td class="full">
        <button type="button" class="plain" aria-expanded=${isOpen} onClick=${toggle}>
          <b class="strong">${resource.kind} ${resource.id}</b>
        </button>
        ${worst.slice(0, maxInlineDifferences).map(({ reason }) => html`<span class="sub">${reason}</span>`)}
        ${worst.length > maxInlineDifferences && html`<span class="sub">and ${worst.length - maxInlineDifferences} more</span>`}
      </td>
      <td><${StateLabel} is=${shapes[first.triage]}>${driftLabels[first.class] ?? first.class}<//></td>
      <td class="r num">${spanText(nodeNow() - sinceOf(resource))}</td>
      <td class="r num optional">${first.confidence}</td>
      <td class="full"><${Next} space=${space} resource=${resource} difference=${first} kind=${kind} /></td>
    </tr>
    ${
      isOpen &&
      html`<tr class="open">
        <td colspan="5"><${ResourceScreen} space=${space} resource=${resource} /></td>
      </tr>`
    }`
}

/** Shows what will be done about a difference, or why nothing will. */
function Next({ space, resource, difference, kind }: RowProps & { readonly difference: Difference }): VNode {
  const { class: name, adapter, plannedAction, skipReason, escalation } = difference
  const repairPrefix = `${resource.tasks}:repair/${resource.id}/${name}/${adapter}/`
  const repair = resource.repairs.find(({ id }) => id === escalation || id.startsWith(repairPrefix))
  const link = (id: string, label: string): VNode => html`<a class="link" href=${to(['tasks', space, id])}>${label}</a>`
  if (repair?.options !== undefined) return link(repair.id, 'awaits a decision')
  if (repair?.state === 'cancelled') return html`skipped: ${repair.summary}`
  if (skipReason !== undefined) return html`skipped: ${skipReason}`
  if (kind?.stale !== undefined) return html`none: ${kind.stale}`
  if (kind?.pause !== undefined) return html`repairs are paused`
  if (repair?.postponed !== undefined) return html`postponed: ${repair.postponed}`
  if (repair !== undefined) return link(repair.id, 'is being repaired')
  return html`${plannedAction ?? 'check'} ${adapter === 'want' ? 'the desired state' : `it in ${adapter}`}`
}

function Kinds({ kinds, choose }: { readonly kinds: readonly Kind[]; readonly choose: (kind: Kind) => void }): VNode {
  return html`<aside class="rail">
    <section>
      <h2>Kinds</h2>
      <ul>
        ${kinds.map((kind) => html`<li><${KindSummary} kind=${kind} choose=${() => choose(kind)} /></li>`)}
      </ul>
    </section>
  </aside>`
}

function KindSummary({ kind, choose }: { readonly kind: Kind; readonly choose: () => void }): VNode {
  const { at, resourceCount = 0, failed = {}, failure, stale, pause, space } = kind
  const problems = [
    ...[stale, failure].filter((problem) => problem !== undefined),
    ...Object.entries(failed).map((entry) => entry.join(': ')),
  ]
  const isComplete = at !== undefined && problems.length === 0
  return html`<${StateLabel} is=${isComplete ? 'ok' : 'warn'}
      ><b class="strong">${kind.kind}</b> <span class="soft">in ${space}</span><//
    >
    <span>
      ${at === undefined ? 'Never swept' : html`${count(resourceCount, 'resource')}, observed <${Time} relative at=${at} />`}
      ${problems.length > 0 && html`<br /><span class="warn">Incomplete: ${problems.join('; ')}</span>`}
      ${pause !== undefined && html`<br /><${StatusIcon} is="hold" /> Repairs are paused.`}
      ${
        isUserPermitted('write') &&
        html`<br /><button type="button" class="link" onClick=${choose}>
            ${pause === undefined ? 'Check now, or pause repairs' : 'Check now, or resume repairs'}
          </button>`
      }
    </span>`
}

/** A dialog to observe all resources of a kind now, or to pause or resume their repairs. */
function KindDialog({ data, close }: { readonly data: Kind; readonly close: () => void }): VNode {
  const { space, kind, tasks, pause } = data
  // Generate the request id once per dialog, so that submitting again does not add a second observation task.
  const [request] = useState(() => randomId())
  const observe: OperatorAction = {
    label: 'Check now',
    description:
      'A worker immediately compares all resources of this kind with their desired state. Nothing is changed.',
    operation: 'addTask',
    args: { space, task: `${tasks}:look/${request}`, input: { request, isLookOnly: true } },
  }
  const repairs = pauseAction(space, pause ?? `pause/${kind}`, pause !== undefined, `repairs of ${kind}`)
  return html`<${Dialog} title=${`${kind} in ${space}`} close=${close}>
    <${ActionPanel} data=${isUserPermitted('admin') ? [observe, repairs] : [observe]} done=${close} />
  <//>`
}

interface SpaceReport extends DriftResponse {
  readonly space: string
}

export interface Kind extends KindReport {
  readonly space: string
}

/** Maximum number of resources loaded per space. If a space has more, the screen's heading says so. */
const maxResources = 500
/** Loads the drift reports of all spaces. */
async function loadDriftReports(): Promise<readonly SpaceReport[]> {
  const { spaces } = await queryNode('spaces', { limit: 1_000 })
  const all = await Promise.all(spaces.map(({ name }) => reportOf(name)))
  return all.filter(({ kinds }) => kinds.length > 0)
}

/** Loads the drift report of one space. If the token may not read the space's resources, returns an empty report. */
async function reportOf(space: string): Promise<SpaceReport> {
  try {
    return { ...(await queryNode('drift', { space, limit: maxResources })), space }
  } catch (error) {
    if ((error as Problem).code !== 'forbidden') throw error
    return { space, resources: [], kinds: [] }
  }
}
