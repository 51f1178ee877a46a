/** Lists budgets, showing which are exhausted or soon will be. Each links to its own page. */
import type { VNode } from 'preact'
import type { ResponseOf } from '../../../src/service/calls.ts'
import { budgetsPage } from '../../../src/service/words/budgets.ts'
import { html } from '../html.ts'
import { useQuery } from '../loaded.ts'
import { QueryResult } from '../parts.ts'
import { route } from '../route.ts'
import { useRowKeys } from '../rows.ts'
import { PageView } from '../told.ts'
import { BudgetScreen } from './budget.ts'

export function BudgetsScreen(): VNode {
  const [space, ...key] = route.value.path
  return space !== undefined && key.length > 0
    ? html`<${BudgetScreen} space=${space} name=${key.join('/')} />`
    : html`<${List} />`
}

function List(): VNode {
  const all = useQuery('budgets', {}, { everyMs: 10_000 })
  useRowKeys()
  return html`<${QueryResult} from=${all}>
    ${(response: ResponseOf<'budgets'>) => html`<${PageView} of=${budgetsPage(response)} command=${['skein', 'budget']} />`}
  <//>`
}
