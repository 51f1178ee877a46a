/** The frame around all screens: navigation, search and connection status. */
import { useSignal } from '@preact/signals'
import type { ComponentType, VNode } from 'preact'
import { useEffect } from 'preact/hooks'
import { html } from './html.ts'
import { myName, NamePrompt, setMyName } from './user-name.ts'
import { Dialog } from './dialog.ts'
import { SearchDialog, useNavItems } from './search.ts'
import { allKeys, areKeysOff, setKeysOff, useKeys } from './shortcuts.ts'
import { connection } from './connection.ts'
import { useHealth } from './use-query.ts'
import { TerminalCommand, Empty, Heading, Icon, StatusIcon, StateLabel, Time } from './components.ts'
import { go, route, to, type ScreenRoute } from './route.ts'
import { screens } from './screens/all-screens.ts'
import { setTheme, themeOf, type Theme } from './theme.ts'

/** Maps each detail screen to its navigation item. */
const parents: Readonly<Record<string, string>> = {
  timeline: 'fleet',
  conflict: 'conflicts',
  similar: 'conflicts',
  changes: 'data',
  undo: 'data',
  replication: 'fleet',
  agents: 'fleet',
  agent: 'fleet',
  node: 'fleet',
}
/** Number of items in the mobile tab bar. The rest are under "More". */
const tabBarItems = 4

const logo = html`<svg
  viewBox="0 0 20 20"
  fill="none"
  stroke="currentColor"
  stroke-width="1.9"
  stroke-linecap="round"
  aria-hidden="true"
>
  <path d="M3 5.2c6 0 8 9.6 14 9.6M3 14.8c2.6 0 4.4-1.8 6-4M17 5.2c-2.2 0-3.8 1.3-5.2 3" />
</svg>`

export function Shell(): VNode {
  const dialog = useSignal<'find' | 'keys' | 'more' | undefined>(undefined)
  const close = (): void => void (dialog.value = undefined)
  const navItems = useNavItems()
  useKeys({
    ...Object.fromEntries(
      navItems.map(({ name, label, key }) => [`g ${key}`, { label, press: () => go(to([name])) }] as const),
    ),
    '/': { label: 'search', press: () => (dialog.value = 'find') },
    '?': { label: 'show shortcuts', press: () => (dialog.value = 'keys') },
  })
  const current = route.value.screen
  const activeItem = parents[current] ?? current
  const { kind } = connection.value
  const links = navItems.map(({ name, label }) => ({ name, label, isCurrent: name === activeItem }))
  return html`
    <a class="skip" href="#main" onClick=${skip}>Skip to content</a>
    <header class="top">
      ${logo}Skein <${ConnectionStatus} />
      <button type="button" class="plain" aria-label="Search" onClick=${() => (dialog.value = 'find')}>
        <${Icon} name="find" />
      </button>
    </header>
    <header class="side">
      <a class="brand" href=${to(['fleet'])}>${logo}Skein</a>
      <button class="find" type="button" onClick=${() => (dialog.value = 'find')}>
        <${Icon} name="find" /><span>Search</span><kbd>/</kbd>
      </button>
      <nav aria-label="Screens">
        <ul class="nav-items">
          ${links.map(
            ({ name, label, isCurrent }) =>
              html`<li>
                <a href=${to([name])} aria-current=${isCurrent ? 'page' : undefined}
                  ><${Icon} name=${name} />${label}<${Badge} data=${name}
                /></a>
              </li>`,
          )}
        </ul>
      </nav>
      <div class="sidebar-footer">
        <${ConnectionStatus} />
        <button type="button" class="plain faint" onClick=${() => (dialog.value = 'keys')}>
          ${myName() === undefined ? 'Shortcuts and settings' : `You are ${myName()}.`} <kbd>?</kbd>
        </button>
      </div>
    </header>
    <main id="main">
      <${DisconnectedBanner} />
      ${kind === 'unauthenticated' ? html`<${NoToken} />` : html`<${Screen} key=${pageOf(route.value)} />`}
    </main>
    <nav class="tabbar" aria-label="Screens">
      ${links
        .slice(0, tabBarItems)
        .map(
          ({ name, label, isCurrent }) =>
            html`<a href=${to([name])} aria-current=${isCurrent ? 'page' : undefined}
              ><${Icon} name=${name} />${label}<${Badge} data=${name}
            /></a>`,
        )}
      <button
        type="button"
        class="plain"
        aria-current=${links.findIndex(({ isCurrent }) => isCurrent) >= tabBarItems ? 'page' : undefined}
        onClick=${() => (dialog.value = 'more')}
      >
        <${Icon} name="more" />More
      </button>
    </nav>
    <${NamePrompt} />
    ${
      dialog.value === 'more' &&
      html`<${Dialog} title="More" close=${close}>
        <ul class="nav-items" onClick=${close}>
          ${links.slice(tabBarItems).map(
            ({ name, label }) =>
              html`<li>
                <a href=${to([name])}><${Icon} name=${name} />${label}</a>
              </li>`,
          )}
        </ul>
        <button type="button" class="btn" onClick=${() => (dialog.value = 'keys')}>Shortcuts and settings</button>
      <//>`
    }
    ${dialog.value === 'find' && html`<${SearchDialog} close=${close} />`}
    ${dialog.value === 'keys' && html`<${Settings} close=${close} />`}
  `
}

/**
 * Returns the Preact `key` of the current screen, so that navigating to another page remounts the screen. On the data
 * screen, the key omits the selected entry, so the entry list keeps its state when an entry is opened next to it.
 */
function pageOf({ screen, path }: ScreenRoute): string {
  return [screen, ...(screen === 'data' ? path.slice(0, 1) : path)].join('/')
}

function skip(event: Event): void {
  event.preventDefault()
  document.querySelector<HTMLElement>('h1')?.focus()
}

/** Renders the current screen, loading it on first use. */
function Screen(): VNode {
  const { screen } = route.value
  const loaded = useSignal<ComponentType | undefined>(undefined)
  useEffect(() => {
    const load = screens[Object.hasOwn(screens, screen) ? screen : 'fleet']
    load?.().then(
      (screen) => (loaded.value = screen),
      () => (loaded.value = NotLoaded),
    )
  }, [screen])
  return loaded.value === undefined ? html`<div class="query-result" />` : html`<${loaded.value} />`
}

/**
 * Shown if a screen's code fails to load. This happens, for instance, after an upgrade of the node has changed the
 * names of the console's files.
 */
function NotLoaded(): VNode {
  return html`<${Heading} title="This screen failed to load" />
    <${Empty} title="The node is unreachable, or has been upgraded">
      <button type="button" class="btn" onClick=${() => location.reload()}>Reload the page</button>
    <//>`
}

/** The number of open conflicts, whoever is to decide them. It is muted unless one is routed to a person. */
function Badge({ data }: { readonly data: string }): VNode | null {
  const { conflicts: open = 0, decisions = 0 } = useHealth(data === 'conflicts').value ?? {}
  return open === 0 ? null : html`<b class=${decisions === 0 ? 'calm' : ''} aria-label=${`${open} open`}>${open}</b>`
}

function ConnectionStatus(): VNode {
  const { kind } = connection.value
  const { node } = useHealth().value ?? {}
  if (kind === 'live') return html`<${StateLabel} is="ok">Live from ${node}<//>`
  return html`<${StateLabel} is=${kind === 'opening' ? 'run' : 'away'}
    >${kind === 'opening' ? 'Connecting' : 'Not connected'}<//
  >`
}

function DisconnectedBanner(): VNode | null {
  const status = connection.value
  if (status.kind !== 'lost') return null
  return html`<div class="banner" role="status">
    <${StatusIcon} is="away" />
    <div>
      <b>The node has been unreachable since <${Time} at=${status.sinceMs} />.</b> The data shown is stale, and
      decisions are unavailable until it reconnects.
    </div>
  </div>`
}

function NoToken(): VNode {
  return html`<div class="empty-state">
    <h1>This node requires a token</h1>
    <p>Run this on the node's host. It prints a link that opens the console with a token.</p>
    <${TerminalCommand} argv=${['skein', 'ui']} />
  </div>`
}

function Settings({ close }: { readonly close: () => void }): VNode {
  const keys = allKeys()
  return html`<${Dialog} title="Shortcuts and settings" close=${close}>
    <dl class="keys">
      ${keys.map(
        ([key, label]) =>
          html`<div>
            <dt><kbd>${key.replace('+', ' ')}</kbd></dt>
            <dd>${label}</dd>
          </div>`,
      )}
    </dl>
    <label class="check">
      <input type="checkbox" checked=${!areKeysOff.value} onChange=${() => setKeysOff(!areKeysOff.value)} /> Enable
      shortcuts
    </label>
    <label class="field-label" for="theme">Theme</label>
    <select
      id="theme"
      class="field"
      onChange=${(event: Event) => setTheme((event.target as HTMLSelectElement).value as Theme)}
    >
      ${(['system', 'light', 'dark'] as const).map(
        (theme) => html`<option value=${theme} selected=${themeOf() === theme}>${theme}</option>`,
      )}
    </select>
    <label class="field-label" for="name">Your name, which is recorded with your decisions</label>
    <input
      id="name"
      class="field"
      value=${myName() ?? ''}
      onChange=${(event: Event) => setMyName((event.target as HTMLInputElement).value)}
    />
  <//>`
}
