/** The web console. It uses only the public API: docs/guide/trouble.md. */
import { render } from 'preact'
import { html } from './html.ts'
import { startSession } from './live.ts'
import { Shell } from './shell.ts'
import { setTheme, themeOf } from './theme.ts'

const [, code] = /^#code=([\w-]+)$/.exec(location.hash) ?? []
// Remove the one-time code from the URL before anything else runs.
if (code !== undefined) history.replaceState(null, '', '#/')
// Opening a `skein ui` link in this tab changes only the fragment, so reload explicitly.
addEventListener('hashchange', () => location.hash.startsWith('#code=') && location.reload())
setTheme(themeOf())
void startSession(code)
document.body.replaceChildren()
render(html`<${Shell} />`, document.body)
