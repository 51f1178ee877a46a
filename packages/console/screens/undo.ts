/** Previews the undo of some agents, runs it, and shows what is left for a person. */
import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { UndoReport } from '@skein/core'
import { sentence, shellQuote } from '@skein/core/base'
import { idOfTask, taskPrefix } from '@skein/core/primitives'
import { undoPlaceText, undoProgressText, undoRemarks, undoTitle, undoValueText } from '@skein/core/views'
import { Failure, Heading, TerminalCommand, Time, thead } from '../components.ts'
import { Confirm } from '../confirm-footer.ts'
import { queryNode, type Problem } from '../connection.ts'
import { Consequences, TextField } from '../form.ts'
import { html } from '../html.ts'
import { replaceQuery, route, to } from '../route.ts'
import { useQuery } from '../use-query.ts'

const shownChanges = 20
const progressIntervalMs = 500

export function UndoScreen(): VNode {
  const { path, query } = route.value
  const [space = ''] = path
  const { by = '' } = query
  const since = Number(query['since'])
  const until = query['until'] ? Number(query['until']) : undefined
  const [typed, setTyped] = useState('')
  const [amounts, setAmounts] = useState<readonly string[]>([])
  const [split, setSplit] = useState(false)
  const [state, setState] = useState<{ readonly report?: UndoReport; readonly problem?: Problem }>({})
  const typedAmounts = typed.split(/[\s,]+/).filter(Boolean)
  const args = { space, by, since, until, amounts, split }
  useEffect(() => {
    let isCancelled = false
    setState({})
    queryNode('undo', { ...args, dryRun: true }).then(
      (report) => isCancelled || setState({ report }),
      (problem: Problem) => isCancelled || setState({ problem }),
    )
    return () => void (isCancelled = true)
  }, [JSON.stringify(args)])
  const { report, problem } = state
  const running = useQuery('undoProgress', { space }, { everyMs: progressIntervalMs }).value?.running
  const isDone = report?.dryRun === false && report.complete
  const progress = isDone ? undefined : running?.find((each) => String(each.by) === by)
  if (![since, until ?? 0].every(isTime)) return html`<${Heading} title="This address names no time to undo from" />`
  const remarks = (report === undefined ? [] : undoRemarks(report)).map(({ isWarning, text }) => [
    isWarning ? 'warn' : 'ok',
    text,
  ])
  const hasWork =
    report !== undefined &&
    (report.dryRun ? report.counts.restored + report.counts.cancelledTasks > 0 : !report.complete)
  // A repetition must select the same writes.
  const end = report?.until ?? until
  const period = ['--since', timeText(since), ...(end === undefined ? [] : ['--until', timeText(end)])]
  const inQuery = { by, since: String(since), until: end?.toString() }
  const options = [...amounts.flatMap((name) => ['--amount', name]), ...(split ? ['--split'] : [])]
  return html`<${Heading}
      title=${report === undefined ? `Undo ${by}` : undoTitle(report, by)}
      subtitle=${html`In ${space}, since <${Time} at=${since} />.${' '}
        <a class="link" href=${to(['changes', space], { by })}>Show the changes</a>`}
    />
    ${problem && html`<${Failure} problem=${problem} />`}
    <div class="split group">
      <div>${report && html`<${Lists} space=${space} report=${report} />`}</div>
      <form class="panel" aria-label="Undo" onSubmit=${(event: Event) => event.preventDefault()}>
        <h2>Undo ${by}</h2>
        <p class="small soft">First run <code>skein revoke ${shellQuote(by)}</code>. Other agents can go on writing.</p>
        ${remarks.length > 0 && html`<${Consequences} title=${report?.dryRun ? 'Consequences' : 'Result'} data=${remarks} />`}
        ${report?.otherSpaces.map(
          (other) =>
            html`<p class="small other-space">
              <a class="link" href=${to(['undo', other], inQuery)}>Preview the undo in ${other}</a>
            </p>`,
        )}
        <${EndField} atMs=${until} />
        <${TextField}
          id="amounts"
          label="Fields that agents only add to, such as balance, credits"
          value=${typed}
          set=${setTyped}
          onChange=${() => setAmounts(typedAmounts)}
        />
        ${
          (split || report?.review.some(({ cause }) => cause === 'tied')) &&
          html`<label class="field-label"
            ><input type="checkbox" checked=${split} onChange=${() => setSplit(!split)} /> Split its transactions</label
          >`
        }
        <${Confirm}
          submitLabel=${report?.complete === false && !report.dryRun ? 'Undo again' : 'Undo'}
          isReady=${hasWork && String(typedAmounts) === String(amounts)}
          operation="undo"
          args=${{ ...args, until: end }}
          done=${(result: UndoReport) => setState({ report: result })}
        />
        <p class="small soft" role="status">${progress && undoProgressText(progress)}</p>
      </form>
    </div>
    <${TerminalCommand} argv=${['skein', 'undo', space, '--by', by, ...period, ...options]} />`
}

const isTime = (ms: number): boolean => Number.isSafeInteger(ms) && !Number.isNaN(new Date(ms).getTime())
const timeText = (ms: number): string => new Date(ms).toISOString()

/** A time in the address. Text that is no time is taken out of the field again, so that it cannot pass for an end. */
function EndField({ atMs }: { readonly atMs: number | undefined }): VNode {
  const shown = atMs === undefined ? '' : timeText(atMs)
  const [typed, setTyped] = useState(shown)
  useEffect(() => setTyped(shown), [shown])
  const apply = (): void => {
    const ms = /^\d{4}-/.test(typed.trim()) ? Date.parse(typed.trim()) : Number.NaN
    if (typed.trim() !== '' && Number.isNaN(ms)) setTyped(shown)
    else replaceQuery({ until: Number.isNaN(ms) ? undefined : String(ms) })
  }
  return html`<${TextField}
    id="until"
    label="End of the incident, if the agents have worked since"
    placeholder="Such as 2027-01-31T14:05Z"
    value=${typed}
    set=${setTyped}
    onChange=${apply}
  />`
}

function linkTo(space: string, key: string): string {
  return to(key.startsWith(taskPrefix) ? ['tasks', space, idOfTask(key)] : ['data', space, key])
}

function Lists({ space, report }: { readonly space: string; readonly report: UndoReport }): VNode {
  const { review, overwritten, changes, startedTasks, counts, dryRun } = report
  const row = (item: UndoReport['changes'][number], values: readonly unknown[], ...texts: readonly string[]): VNode =>
    html`<tr>
      <td><a class="link" href=${to(['data', space, item.key])}>${undoPlaceText(item)}</a></td>
      ${values.map((value) => html`<td><code>${undoValueText(value)}</code></td>`)}
      ${texts.map((text) => html`<td>${text}</td>`)}
    </tr>`
  const findings = (items: UndoReport['review']): VNode =>
    html`<table class="list undo">
      ${thead('Entry', 'Before', 'Damage', 'Now', 'Other agent')}
      <tbody>
        ${items.map((item) => row(item, [item.before, item.damage, item.now], item.writer ?? ''))}
      </tbody>
    </table>`
  const commands = (items: UndoReport['review']): VNode =>
    html`<table class="list undo">
      ${thead('Entry', 'Command')}
      <tbody>
        ${items.map(
          ({ key, command = [] }) =>
            html`<tr>
              <td><a class="link" href=${linkTo(space, key)}>${key}</a></td>
              <td><${TerminalCommand} label="" hasShortcut=${false} argv=${['skein', ...command]} /></td>
            </tr>`,
        )}
      </tbody>
    </table>`
  return html`${Array.from(
    Map.groupBy(review, ({ reason }) => reason),
    ([reason, items]) =>
      html`<div class="section"><h2>To check (${items.length})</h2></div>
        <p class="small soft">${sentence(reason)}</p>
        ${items.every(({ command }) => command !== undefined) ? commands(items) : findings(items)}`,
  )}
  ${counts.review > review.length && html`<p class="more">And ${counts.review - review.length} more. In a terminal, --prefix narrows the list.</p>`}
  ${
    changes.length > 0 &&
    html`<div class="section"><h2>${dryRun ? 'Would be restored' : 'Restored'}</h2></div>
      <table class="list undo">
        ${thead('Entry', 'From', 'To')}
        <tbody>
          ${changes.slice(0, shownChanges).map((change) => row(change, [change.from, change.to]))}
        </tbody>
      </table>
      ${changes.length > shownChanges && html`<p class="more">These are the first ${shownChanges} values.</p>`}`
  }
  ${
    startedTasks.length > 0 &&
    html`<details>
      <summary>Tasks that have started (${counts.startedTasks})</summary>
      <ul>
        ${startedTasks.map(({ id, state }) => html`<li><a class="link" href=${to(['tasks', space, id])}>${id}</a>: ${state}</li>`)}
      </ul>
    </details>`
  }
  ${
    overwritten.length > 0 &&
    html`<details>
      <summary>Overwritten by other agents (${counts.overwritten})</summary>
      ${findings(overwritten)}
    </details>`
  }`
}
