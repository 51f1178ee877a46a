/** The drift screen: the external resources of all spaces that differ from their desired state. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { driftLabels } from '../../health/tonight.ts'
import { randomId } from '../../../src/base/waiting/random-id.ts'
import type { Difference } from '../../../src/tasks/drift/difference.ts'
import type { KindReport, ResourceReport } from '../../world/report.ts'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { nodeNow } from '../live.ts'
import { useLoaded } from '../loaded.ts'
import { isUserPermitted } from '../name.ts'
import {
  QueryResult,
  Empty,
  Heading,
  Mark,
  StateLabel,
  TerminalCommand,
  Time,
  count,
  thead,
  spanText,
} from '../parts.ts'
import type { Shape } from '../parts.ts'
import { replaceQuery, route, to } from '../route.ts'
import { Choices, pauseChange, type PossibleChange } from './choices.ts'
import { loadDriftReports, type Kind, type SpaceReport } from './world-report.ts'
import { ResourceScreen } from './world-thing.ts'

/** Each refresh costs one request per space, and sweeps are minutes apart. Untuned. */
const everyMs = 10_000
const pageSize = 100
/** Differences listed per resource before it is expanded. */
const maxInlineDifferences = 3

export function WorldScreen(): VNode {
  const all = useLoaded('world', loadDriftReports, { everyMs })
  const [chosen, choose] = useState<Kind>()
  const kinds = (all.value ?? []).flatMap(({ space, kinds: spaceKinds }) =>
    spaceKinds.map((report) => ({ ...report, space })),
  )
  const close = (): void => {
    choose(undefined)
    all.again()
  }
  return html`<${QueryResult} from=${all}>
      ${(spaceReports: readonly SpaceReport[]) =>
        spaceReports.length === 0
          ? html`<${NoReconcilers} />`
          : html`<${Heading} title=${titleOf(spaceReports, kinds)} />
              <div class="split">
                <div>
                  <${ResourceTable} reports=${spaceReports} />
                  ${spaceReports.map(({ space }) => html`<p class="under"><${TerminalCommand} words=${['skein', 'drift', space]} /></p>`)}
                </div>
                <${Kinds} kinds=${kinds} choose=${choose} />
              </div>`}
    <//>
    ${chosen && html`<${KindDialog} of=${chosen} close=${close} />`}`
}

function NoReconcilers(): VNode {
  return html`<${Heading} title="Nothing outside is compared yet" />
    <${Empty} title="No reconciler has looked at anything">
      <p>
        A program defines one for each kind of thing, such as machines or subscriptions. Then their differences are
        here.
      </p>
    <//>`
}

function titleOf(spaceReports: readonly SpaceReport[], kinds: readonly Kind[]): string {
  const differing = spaceReports.reduce((sum, { things }) => sum + things.length, 0)
  const all = Math.max(
    differing,
    kinds.reduce((sum, { looked = 0 }) => sum + looked, 0),
  )
  if (kinds.every(({ at }) => at === undefined)) return 'Nothing was looked at as a whole yet'
  if (differing === 0) return all === 1 ? 'The only thing is as wanted' : `${all} things, all as wanted`
  const hasMore = spaceReports.some(({ cursor }) => cursor !== undefined)
  return `${hasMore ? 'More than ' : ''}${differing} of ${count(all, 'thing')} ${differing === 1 ? 'is' : 'are'} not as wanted`
}

const expandedResource = (): string => route.value.query['thing'] ?? ''

function ResourceTable({ reports: all }: { readonly reports: readonly SpaceReport[] }): VNode | null {
  const [limit, setLimit] = useState(pageSize)
  const rows = all
    .flatMap(({ space, things, kinds }) =>
      things.map((thing) => ({ space, thing, kind: kinds.find(({ kind }) => kind === thing.kind) })),
    )
    .toSorted((a, b) => urgency(a.thing) - urgency(b.thing) || sinceOf(a.thing) - sinceOf(b.thing))
  if (rows.length === 0) return null
  return html`<table class="list stack">
      ${thead('Thing', 'Difference', ['For', 'r'], ['Confidence', 'r'], 'Next')}
      <tbody>
        ${rows.slice(0, limit).map(({ space, thing, kind }) => {
          const name = `${space}/${thing.kind}/${thing.id}`
          return html`<${Row} key=${name} name=${name} space=${space} thing=${thing} kind=${kind} />`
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
  readonly thing: ResourceReport
  readonly kind: KindReport | undefined
}

function Row({ name, space, thing, kind }: RowProps): VNode | null {
  const worst = thing.differences.toSorted(
    (a, b) => order.indexOf(a.triage) - order.indexOf(b.triage) || a.since - b.since,
  )
  const [first] = worst
  if (first === undefined) return null
  const isOpen = expandedResource() === name
  const toggle = (): void => replaceQuery({ thing: isOpen ? undefined : name })
  return html`<tr aria-selected=${isOpen ? 'true' : undefined}>
      <td class="full">
        <button type="button" class="plain" aria-expanded=${isOpen} onClick=${toggle}>
          <b class="strong">${thing.kind} ${thing.id}</b>
        </button>
        ${worst.slice(0, maxInlineDifferences).map(({ why }) => html`<span class="sub">${why}</span>`)}
        ${worst.length > maxInlineDifferences && html`<span class="sub">and ${worst.length - maxInlineDifferences} more</span>`}
      </td>
      <td><${StateLabel} is=${shapes[first.triage]}>${driftLabels[first.class] ?? first.class}<//></td>
      <td class="r num">${spanText(nodeNow() - sinceOf(thing))}</td>
      <td class="r num lo">${first.confidence}</td>
      <td class="full"><${Next} space=${space} thing=${thing} difference=${first} kind=${kind} /></td>
    </tr>
    ${
      isOpen &&
      html`<tr class="open">
        <td colspan="5"><${ResourceScreen} space=${space} thing=${thing} /></td>
      </tr>`
    }`
}

/** Shows what will be done about a difference, or why nothing will. */
function Next({ space, thing, difference, kind }: RowProps & { readonly difference: Difference }): VNode {
  const { class: name, system, would, leftAlone, question } = difference
  const repairPrefix = `${thing.tasks}:repair/${thing.id}/${name}/${system}/`
  const repair = thing.repairs.find(({ id }) => id === question || id.startsWith(repairPrefix))
  const link = (id: string, says: string): VNode => html`<a class="link" href=${to(['work', space, id])}>${says}</a>`
  if (repair?.options !== undefined) return link(repair.id, 'waits for a decision')
  if (repair?.state === 'dropped') return html`left alone: ${repair.says}`
  if (leftAlone !== undefined) return html`left alone: ${leftAlone}`
  if (kind?.pause !== undefined) return html`repairs are paused`
  if (repair !== undefined) return link(repair.id, 'is being repaired')
  return html`${would ?? 'look at'} ${system === 'want' ? 'the record' : `it in ${system}`}`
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
  const { at, looked = 0, failed = {}, failure, pause, space } = kind
  const problems = [
    ...(failure === undefined ? [] : [failure]),
    ...Object.entries(failed).map((entry) => entry.join(': ')),
  ]
  const isComplete = at !== undefined && problems.length === 0
  return html`<${StateLabel} is=${isComplete ? 'ok' : 'warn'}
      ><b class="strong">${kind.kind}</b> <span class="soft">in ${space}</span><//
    >
    <span>
      ${at === undefined ? 'Never looked at as a whole' : html`${count(looked, 'thing')}, seen <${Time} far at=${at} />`}
      ${problems.length > 0 && html`<br /><span class="warn">Incomplete: ${problems.join('; ')}</span>`}
      ${pause !== undefined && html`<br /><${Mark} is="hold" /> Repairs are paused.`}
      ${
        isUserPermitted('write') &&
        html`<br /><button type="button" class="link" onClick=${choose}>
            ${pause === undefined ? 'Look now, or pause repairs' : 'Look now, or resume repairs'}
          </button>`
      }
    </span>`
}

/** A dialog to observe all resources of a kind now, or to pause or resume their repairs. */
function KindDialog({ of, close }: { readonly of: Kind; readonly close: () => void }): VNode {
  const { space, kind, tasks, pause } = of
  // A fixed request id, so that retries cause only one observation.
  const [request] = useState(() => randomId())
  const observe: PossibleChange = {
    says: 'Look now',
    more: 'A worker compares all things of the kind at once. Nothing is changed.',
    what: 'addTask',
    args: { space, task: `${tasks}:look/${request}`, input: { request, isLookOnly: true } },
  }
  const repairs = pauseChange(space, pause ?? `pause/${kind}`, pause !== undefined, `repairs of ${kind}`)
  return html`<${Dialog} title=${`${kind} in ${space}`} close=${close}>
    <${Choices} of=${[observe, repairs]} done=${close} />
  <//>`
}
