/** Chromium for the tests of the console. They are skipped where it is not installed, or `SKEIN_CHROMIUM` names it. */
import { accessSync, constants } from 'node:fs'
import { delimiter, join } from 'node:path'
import { chromium, type Browser, type BrowserContextOptions, type Page } from 'playwright-core'

const names = ['chromium', 'chromium-browser', 'google-chrome', 'google-chrome-stable']

/** Undefined if there is none. */
export const browserPath: string | undefined =
  process.env['SKEIN_CHROMIUM'] ??
  (process.env['PATH'] ?? '')
    .split(delimiter)
    .flatMap((folder) => names.map((name) => join(folder, name)))
    .find(isProgram)

export const whyNoBrowser = 'there is no Chromium on the PATH'

function isProgram(path: string): boolean {
  try {
    accessSync(path, constants.X_OK)
    return true
  } catch {
    return false
  }
}

export const openBrowser = (): Promise<Browser> => chromium.launch({ executablePath: browserPath ?? 'chromium' })

export interface Tab extends AsyncDisposable {
  readonly page: Page
  /** Errors, messages of the console, and violations of the content policy. Must stay empty. */
  readonly faults: readonly string[]
}

/** A tab with storage of its own. Opens the console at `url`, and waits for its heading. */
export async function openTab(browser: Browser, url: string, options: BrowserContextOptions = {}): Promise<Tab> {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ...options })
  // As in a page that came over HTTP from another host.
  await context.addInitScript('delete Crypto.prototype.randomUUID')
  const page = await context.newPage()
  page.setDefaultTimeout(30_000)
  const faults: string[] = []
  page.on('pageerror', (error) => faults.push(error.message))
  // Chromium reports violations of the policy there, and failed requests.
  page.on('console', (message) => faults.push(message.text()))
  await page.goto(url)
  await page.locator('h1').first().waitFor()
  return { page, faults, [Symbol.asyncDispose]: () => context.close() }
}
