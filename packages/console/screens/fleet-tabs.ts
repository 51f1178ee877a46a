/** The tabs that switch between the two screens under Fleet. */
import type { VNode } from 'preact'
import { html } from '../html.ts'
import { route, to } from '../route.ts'

export function FleetTabs(): VNode {
  const tab = (screen: string, label: string): VNode =>
    html`<a href=${to([screen])} aria-current=${route.value.screen === screen ? 'page' : undefined}>${label}</a>`
  return html`<nav class="tabs" aria-label="Fleet">${tab('fleet', 'Replication')}${tab('agents', 'Agents')}</nav>`
}
