/** The screen of one budget: its history, spenders, waiting tasks and rights holders, and a form to grant more. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { budgetPage, spendingAnomaly, type Budget } from '@skein/core/views'
import { Confirm } from '../confirm-footer.ts'
import { TextField, Consequences, RadioOptions, type RadioOption } from '../form.ts'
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
          aside=${isUserPermitted('write') && html`<${Grant} data=${budget} done=${loaded.refresh} />`}
        />`}
    <//>`
}

function Grant({ data: budget, done }: { readonly data: Budget; readonly done: () => void }): VNode {
  const { space, key, hourly, baseline, value, waiting, spenders } = budget
  const offers = [
    ...(hourly ? [[hourly, 'one hour at the current burn rate'] as const] : []),
    ...(baseline ? [[24 * baseline, 'a typical day'] as const] : []),
    ...(value.granted > 0 ? [[value.granted, 'the total granted so far'] as const] : []),
  ]
  const [chosen, setChosen] = useState('')
  const [text, setText] = useState('')
  // The form's Preact `key`. Changing it after each grant remounts the form, which resets its fields.
  const [formKey, setFormKey] = useState(0)
  const customIndex = offers.length
  const amount = chosen === '' ? 0 : chosen === String(customIndex) ? Number(text) : Number(chosen.split(' ')[1])
  const isReady = Number.isSafeInteger(amount) && amount > 0
  // Returns the id under which the user's selection of an option is remembered. The suggested amounts change with the
  // burn rate, so the id includes the amount. If the selected option's amount changes, the option becomes unselected,
  // and the user cannot grant an amount that they did not choose.
  const nameOf = (index: number): string =>
    index === customIndex ? String(customIndex) : `${index} ${offers[index]?.[0]}`
  const choose = (index: number): void => {
    setChosen(nameOf(index))
    if (index === customIndex) document.querySelector<HTMLElement>('#amount')?.focus()
  }
  const options = [
    ...offers.map(([offered, description]) => ({ label: amountText(offered), description })),
    { label: 'Another amount' },
  ].map((option, index): RadioOption => ({ ...option, key: `${index + 1}` }))
  useKeys(
    Object.fromEntries(
      options.map(({ key, label }, index) => [
        key,
        { label: `grant ${label.toLowerCase()}`, press: () => choose(index) },
      ]),
    ),
  )
  const outliers = spenders.filter(spendingAnomaly)
  const effects = [
    ['ok', `The fleet-wide budget increases${value.refill ? ', until its next period begins' : ''}.`],
    ...(waiting.length > 0 ? [['run', `${count(waiting.length, 'task')} can resume immediately.`]] : []),
    ...outliers.map((spender) => [
      'warn',
      html`<a class="link" href=${to(['agent', spender.agent], { space })}>${spender.agent}</a> also resumes, and is
        spending ${spendingAnomaly(spender)} times its baseline.`,
    ]),
  ]
  return html`<section class="panel">
    <h2>Grant more</h2>
    <${RadioOptions}
      legend="Amount"
      data=${options}
      chosen=${options.find((_, index) => chosen === nameOf(index))?.key}
      choose=${(key: string) => choose(Number(key) - 1)}
    />
    <${TextField}
      id="amount"
      label="Another amount"
      inputmode="numeric"
      value=${text}
      onFocus=${() => setChosen(String(customIndex))}
      set=${setText}
    />
    <${Consequences} data=${effects} />
    <${Confirm}
      key=${formKey}
      submitLabel=${isReady ? `Grant ${amountText(amount)}` : 'Grant'}
      isReady=${isReady}
      operation="op"
      args=${{ space, key, operation: { type: 'budget', op: 'grant', amount } }}
      done=${() => {
        setChosen('')
        setText('')
        setFormKey(formKey + 1)
        done()
      }}
    />
  </section>`
}
