/** The screen of one budget: its history, spenders, waiting tasks and rights holders, and a form to grant more. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { budgetPage, spendingAnomaly, type Budget } from '../../../src/service/words/budgets.ts'
import { Confirm } from '../confirm.ts'
import { TextField, Consequences, RadioOptions, type RadioOption } from '../form.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { useQuery } from '../loaded.ts'
import { isUserPermitted } from '../name.ts'
import { QueryResult, count } from '../parts.ts'
import { go, to } from '../route.ts'
import { PageView, amountText } from '../told.ts'

const everyMs = 15_000

export function BudgetScreen({ space, name }: { readonly space: string; readonly name: string }): VNode {
  const after = [{ do: 'watch', space, key: name }]
  const loaded = useQuery('budget', { space, key: name }, { everyMs, after })
  useKeys({ Escape: { says: 'back to all budgets', press: () => go(to(['budgets'])) } })
  return html`<nav class="crumb" aria-label="Path">
      <a href=${to(['budgets'])}>Budgets</a> <span class="faint">/</span> ${space}
    </nav>
    <${QueryResult} from=${loaded}>
      ${(budget: Budget) =>
        html`<${PageView}
          of=${budgetPage(budget)}
          command=${['skein', 'budget', space, name]}
          aside=${isUserPermitted('write') && html`<${Grant} of=${budget} done=${loaded.again} />`}
        />`}
    <//>`
}

function Grant({ of: budget, done }: { readonly of: Budget; readonly done: () => void }): VNode {
  const { space, key, hourly, usual, value, waiting, spenders } = budget
  const offers = [
    ...(hourly ? [[hourly, 'an hour at the present rate'] as const] : []),
    ...(usual ? [[24 * usual, 'a usual day'] as const] : []),
    ...(value.granted > 0 ? [[value.granted, 'as much as was granted so far'] as const] : []),
  ]
  const [chosen, setChosen] = useState('')
  const [text, setText] = useState('')
  // Used as a key, to reset the form after each grant.
  const [formKey, setFormKey] = useState(0)
  const customIndex = offers.length
  const amount = chosen === '' ? 0 : chosen === String(customIndex) ? Number(text) : Number(chosen.split(' ')[1])
  const isReady = Number.isSafeInteger(amount) && amount > 0
  // The suggested amounts change with the burn rate, so a selection includes the amount that was displayed.
  const nameOf = (index: number): string =>
    index === customIndex ? String(customIndex) : `${index} ${offers[index]?.[0]}`
  const choose = (index: number): void => {
    setChosen(nameOf(index))
    if (index === customIndex) document.querySelector<HTMLElement>('#amount')?.focus()
  }
  const options = [
    ...offers.map(([offered, more]) => ({ says: amountText(offered), more })),
    { says: 'Another amount' },
  ].map((option, index): RadioOption => ({ ...option, key: `${index + 1}` }))
  useKeys(
    Object.fromEntries(
      options.map(({ key, says }, index) => [key, { says: `grant ${says.toLowerCase()}`, press: () => choose(index) }]),
    ),
  )
  const outliers = spenders.filter(spendingAnomaly)
  const effects = [
    ['ok', `The budget of the whole fleet grows${value.refill ? ', until its next period begins' : ''}.`],
    ...(waiting.length > 0 ? [['run', `${count(waiting.length, 'task')} can go on at once.`]] : []),
    ...outliers.map((spender) => [
      'warn',
      html`<a class="link" href=${to(['agent', spender.agent], { space })}>${spender.agent}</a> goes on as well, and
        spends ${spendingAnomaly(spender)} times as much as usual.`,
    ]),
  ]
  return html`<section class="panel">
    <h2>Grant more</h2>
    <${RadioOptions}
      legend="Amount"
      of=${options}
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
    <${Consequences} of=${effects} />
    <${Confirm}
      key=${formKey}
      does=${isReady ? `Grant ${amountText(amount)}` : 'Grant'}
      isReady=${isReady}
      what="op"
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
