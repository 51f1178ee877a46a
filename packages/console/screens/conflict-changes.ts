/** Shows why a decision was stale: how the conflict differs from the one that the user had reviewed. */
import type { VNode } from 'preact'
import type { Conflict } from '@skein/core'
import { choiceText, writeText } from '@skein/core/conflicts'
import { html } from '../html.ts'
import { StatusIcon } from '../components.ts'
import { linesOf } from './entry-previews.ts'

export function ConflictChanges({ before, after }: { readonly before: Conflict; readonly after: Conflict }): VNode {
  const [old, fresh] = [factsOf(before), factsOf(after)]
  const list = (label: string, facts: ReadonlySet<string>, others: ReadonlySet<string>): VNode | false => {
    const own = [...facts].filter((fact) => !others.has(fact))
    return (
      own.length > 0 &&
      html`<p>${label}:</p>
        <div class="preview">
          <ul aria-label=${label}>
            ${own.map((fact) => html`<li>${fact}</li>`)}
          </ul>
        </div>`
    )
  }
  return html`<div class="banner" role="alert">
    <${StatusIcon} is="warn" />
    <div>
      <b>The conflict has changed, so nothing was decided.</b> Confirm if your choice still holds.
      ${list('Before', old, fresh)} ${list('Now', fresh, old)}
    </div>
  </div>`
}

function factsOf({ reasons, sides, current, passages = [], decisions, task }: Conflict): ReadonlySet<string> {
  return new Set([
    ...reasons.map(({ rule, description }) => `rule ${rule}: ${description}`),
    ...(task === undefined ? sides : []).flatMap(({ name, values }) =>
      values.map((value) => `side of ${name}: ${writeText(value)}`),
    ),
    ...current.flatMap((entry) => linesOf(entry).map((line) => `${entry.key} ${line}`)),
    ...passages.map(({ merged }) => merged),
    ...decisions.map(({ agent, choice }) => `decided by ${agent}: ${choiceText(choice)}`),
    ...(task === undefined ? [] : [task.summary]),
  ])
}
