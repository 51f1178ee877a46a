/** The entry point `@skein/core/budgets`: the presentation of budgets. It runs in browsers. */
export { budgetPage, budgetsPage, createBudgetAction, pendingChangeText, type Budget } from './views.ts'
