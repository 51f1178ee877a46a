/** The entry point of the web console, which uses only the node's public API. See docs/guide/troubleshooting.md. */
import { render } from 'preact'
import { html } from './html.ts'
import { startSession } from './connection.ts'
import { Shell } from './shell.ts'
import { setTheme, themeOf } from './theme.ts'

const [, code] = /^#code=([\w-]+)$/.exec(location.hash) ?? []
// Remove the single-use login code of a `skein ui` link from the URL before anything else runs.
if (code !== undefined) history.replaceState(null, '', '#/')
// Reload when a `skein ui` link is opened in this tab. Such a link changes only the URL's fragment, so the browser
// would not load the page again by itself.
addEventListener('hashchange', () => location.hash.startsWith('#code=') && location.reload())
setTheme(themeOf())
void startSession(code)
document.body.replaceChildren()
render(html`<${Shell} />`, document.body)
