/** The frame around all screens: navigation, search and connection status. */
import { useSignal } from '@preact/signals'
import type { ComponentType, VNode } from 'preact'
import { useEffect } from 'preact/hooks'
import { html } from './html.ts'
import { AskName } from './ask-name.ts'
import { Dialog } from './dialog.ts'
import { Find, navItems } from './find.ts'
import { allKeys, areKeysOff, setKeysOff, useKeys } from './keys.ts'
import { connection } from './live.ts'
import { useHealth } from './loaded.ts'
import { myName, setMyName } from './name.ts'
import { TerminalCommand, Empty, Heading, Icon, Mark, StateLabel, Time } from './parts.ts'
import { go, route, to, type ScreenRoute } from './route.ts'
import { screens } from './screens/all-screens.ts'
import { setTheme, themeOf, type Theme } from './theme.ts'
import { PointInTimeBanner } from './timeline.ts'

/** Maps each detail screen to its navigation item. */
const parents: Readonly<Record<string, string>> = {
  night: 'now',
  conflict: 'inbox',
  alike: 'inbox',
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
  useKeys({
    ...Object.fromEntries(
      navItems.map(({ name, says, key }) => [`g ${key}`, { says, press: () => go(to([name])) }] as const),
    ),
    '/': { says: 'find or go to', press: () => (dialog.value = 'find') },
    '?': { says: 'keys', press: () => (dialog.value = 'keys') },
  })
  const current = route.value.place
  const activeItem = parents[current] ?? current
  const { kind } = connection.value
  const { screens: populated = [] } = useHealth().value ?? {}
  const links = navItems
    .map(({ name, says, isOptional }) => ({ name, says, isOptional, isHere: name === activeItem }))
    .filter(({ name, isOptional, isHere }) => isOptional === undefined || isHere || populated.includes(name))
  return html`
    <a class="skip" href="#main" onClick=${skip}>To the content</a>
    <header class="top">
      ${logo}Skein <${ConnectionStatus} />
      <button type="button" class="plain" aria-label="Find" onClick=${() => (dialog.value = 'find')}>
        <${Icon} name="find" />
      </button>
    </header>
    <header class="side">
      <a class="brand" href=${to(['now'])}>${logo}Skein</a>
      <button class="find" type="button" onClick=${() => (dialog.value = 'find')}>
        <${Icon} name="find" /><span>Find or go to</span><kbd>/</kbd>
      </button>
      <nav aria-label="Places">
        <ul class="places">
          ${links.map(
            ({ name, says, isHere }) =>
              html`<li>
                <a href=${to([name])} aria-current=${isHere ? 'page' : undefined}
                  ><${Icon} name=${name} />${says}<${Badge} of=${name}
                /></a>
              </li>`,
          )}
        </ul>
      </nav>
      <div class="here">
        <${ConnectionStatus} />
        <button type="button" class="plain faint" onClick=${() => (dialog.value = 'keys')}>
          ${myName() === undefined ? 'Keys and settings' : `You are ${myName()}.`} <kbd>?</kbd>
        </button>
      </div>
    </header>
    <main id="main">
      <${DisconnectedBanner} />
      <${PointInTimeBanner} hasTimeline=${current === 'night'} />
      ${kind === 'refused' ? html`<${NoToken} />` : html`<${Screen} key=${pageOf(route.value)} />`}
    </main>
    <nav class="tabbar" aria-label="Places">
      ${links
        .slice(0, tabBarItems)
        .map(
          ({ name, says, isHere }) =>
            html`<a href=${to([name])} aria-current=${isHere ? 'page' : undefined}
              ><${Icon} name=${name} />${says}<${Badge} of=${name}
            /></a>`,
        )}
      <button
        type="button"
        class="plain"
        aria-current=${links.findIndex(({ isHere }) => isHere) >= tabBarItems ? 'page' : undefined}
        onClick=${() => (dialog.value = 'more')}
      >
        <${Icon} name="more" />More
      </button>
    </nav>
    <${AskName} />
    ${
      dialog.value === 'more' &&
      html`<${Dialog} title="More" close=${close}>
        <ul class="places" onClick=${close}>
          ${links.slice(tabBarItems).map(
            ({ name, says }) =>
              html`<li>
                <a href=${to([name])}><${Icon} name=${name} />${says}</a>
              </li>`,
          )}
        </ul>
        <button type="button" class="btn" onClick=${() => (dialog.value = 'keys')}>Keys and settings</button>
      <//>`
    }
    ${dialog.value === 'find' && html`<${Find} close=${close} />`}
    ${dialog.value === 'keys' && html`<${Settings} close=${close} />`}
  `
}

/**
 * Returns the key that remounts the screen on navigation. The entry list keeps its state when an entry is opened next
 * to it.
 */
function pageOf({ place, path }: ScreenRoute): string {
  return [place, ...(place === 'data' ? path.slice(0, 1) : path)].join('/')
}

function skip(event: Event): void {
  event.preventDefault()
  document.querySelector<HTMLElement>('h1')?.focus()
}

/** Renders the current screen, loading it on first use. */
function Screen(): VNode {
  const { place } = route.value
  const loaded = useSignal<ComponentType | undefined>(undefined)
  useEffect(() => {
    const load = screens[Object.hasOwn(screens, place) ? place : 'now']
    load?.().then(
      (screen) => (loaded.value = screen),
      () => (loaded.value = NotLoaded),
    )
  }, [place])
  return loaded.value === undefined ? html`<div class="answered" />` : html`<${loaded.value} />`
}

/** Shown if a screen fails to load, for instance after an upgrade of the node, which changes the file names. */
function NotLoaded(): VNode {
  return html`<${Heading} title="This screen was not loaded" />
    <${Empty} title="The node is away, or has a new version">
      <button type="button" class="btn" onClick=${() => location.reload()}>Load the page again</button>
    <//>`
}

/** The number of open decisions, shown in the navigation because they require action. */
function Badge({ of }: { readonly of: string }): VNode | null {
  const open = useHealth(of === 'inbox').value?.decisions ?? 0
  return open === 0 ? null : html`<b aria-label=${`${open} open`}>${open}</b>`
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
    <${Mark} is="away" />
    <div>
      <b>The node has not answered since <${Time} at=${status.sinceMs} />.</b> What you see is as old as that. Decisions
      wait until it is back.
    </div>
  </div>`
}

function NoToken(): VNode {
  return html`<div class="void">
    <h1>This node asks for a token</h1>
    <p>Run this on the host of the node. It prints a link that opens the console with a token.</p>
    <${TerminalCommand} words=${['skein', 'ui']} />
  </div>`
}

function Settings({ close }: { readonly close: () => void }): VNode {
  const keys = allKeys()
  return html`<${Dialog} title="Keys and settings" close=${close}>
    <dl class="keys">
      ${keys.map(
        ([key, says]) =>
          html`<div>
            <dt><kbd>${key.replace('+', ' ')}</kbd></dt>
            <dd>${says}</dd>
          </div>`,
      )}
    </dl>
    <label class="check">
      <input type="checkbox" checked=${!areKeysOff.value} onChange=${() => setKeysOff(!areKeysOff.value)} /> Use these
      keys
    </label>
    <label class="over" for="theme">Colours</label>
    <select
      id="theme"
      class="field"
      onChange=${(event: Event) => setTheme((event.target as HTMLSelectElement).value as Theme)}
    >
      ${(['system', 'light', 'dark'] as const).map(
        (theme) =>
          html`<option value=${theme} selected=${themeOf() === theme}>
            ${theme === 'system' ? 'as the system' : theme}
          </option>`,
      )}
    </select>
    <label class="over" for="name">Your name, which is recorded with your decisions</label>
    <input
      id="name"
      class="field"
      value=${myName() ?? ''}
      onChange=${(event: Event) => setMyName((event.target as HTMLInputElement).value)}
    />
  <//>`
}
