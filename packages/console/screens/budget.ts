/** The screen of one budget: its spenders, waiting tasks and rights holders, and a form to grant more. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { budgetPage, type Budget } from '@skein/core/budgets'
import { Confirm } from '../confirm-footer.ts'
import { TextField, Consequences } from '../form.ts'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { useQuery } from '../use-query.ts'
import { isUserPermitted } from '../user-name.ts'
import { QueryResult, count } from '../components.ts'
import { go, to } from '../route.ts'
import { PageView, amountText } from '../render-result-page.ts'

const everyMs = 15_000

export function BudgetScreen({ space, name }: { readonly space: string; readonly name: string }): VNode {
  const after = [{ do: 'watch', space, key: name }]
  const loaded = useQuery('budget', { space, key: name }, { everyMs, after })
  useKeys({ Escape: { label: 'back to all budgets', press: () => go(to(['budgets'])) } })
  return html`<nav class="crumb" aria-label="Path">
      <a href=${to(['budgets'])}>Budgets</a> <span class="faint">/</span> ${space}
    </nav>
    <${QueryResult} from=${loaded}>
      ${(budget: Budget) =>
        html`<${PageView}
          data=${budgetPage(budget)}
          command=${['skein', 'budget', space, name]}
          aside=${isUserPermitted('admin') && html`<${Grant} data=${budget} done=${loaded.refresh} />`}
        />`}
    <//>`
}

function Grant({ data: budget, done }: { readonly data: Budget; readonly done: () => void }): VNode {
  const { space, key, value, waiting } = budget
  const [text, setText] = useState('')
  // The form's Preact `key`. Changing it after each grant remounts the form, which resets its fields.
  const [formKey, setFormKey] = useState(0)
  const amount = Number(text)
  const isReady = Number.isSafeInteger(amount) && amount > 0
  const effects = [
    ['ok', `The fleet-wide budget increases${value.refill ? ', until its next period begins' : ''}.`],
    ...(waiting.length > 0 ? [['run', `${count(waiting.length, 'task')} can resume immediately.`]] : []),
  ]
  return html`<section class="panel">
    <h2>Grant more</h2>
    <${TextField} id="amount" label="Amount" inputmode="numeric" value=${text} set=${setText} />
    <${Consequences} data=${effects} />
    <${Confirm}
      key=${formKey}
      submitLabel=${isReady ? `Grant ${amountText(amount)}` : 'Grant'}
      isReady=${isReady}
      operation="op"
      args=${{ space, key, operation: { type: 'budget', op: 'grant', amount } }}
      done=${() => {
        setText('')
        setFormKey(formKey + 1)
        done()
      }}
    />
  </section>`
}
