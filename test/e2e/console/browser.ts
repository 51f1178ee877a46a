/** Chromium for the console tests, which are skipped unless it is on the PATH or named by `SKEIN_CHROMIUM`. */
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
    .find(isExecutable)

export const skipReason = 'there is no Chromium on the PATH'

function isExecutable(path: string): boolean {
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
  /** Page errors, console messages and Content Security Policy violations. Must stay empty. */
  readonly errors: readonly string[]
}

/** Opens the console at `url` in a tab with isolated storage, and waits for its heading. */
export async function openTab(browser: Browser, url: string, options: BrowserContextOptions = {}): Promise<Tab> {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ...options })
  // Simulate an insecure context, as for a page served over HTTP by another host.
  await context.addInitScript('delete Crypto.prototype.randomUUID')
  const page = await context.newPage()
  page.setDefaultTimeout(90_000)
  const errors: string[] = []
  page.on('pageerror', (error) => errors.push(error.message))
  // Chromium reports policy violations and failed requests as console messages.
  page.on('console', (message) => errors.push(message.text()))
  await page.goto(url)
  await page.locator('h1').first().waitFor()
  return { page, errors, [Symbol.asyncDispose]: () => context.close() }
}

/** Saves a screenshot of the whole page. It enlarges the window first, so that the sidebar is as tall as the page. */
export async function captureWholePage(page: Page, path: string): Promise<void> {
  const width = 1360
  await page.setViewportSize({ width, height: 600 })
  const height = await page.evaluate<number>(
    'new Promise((resolve) => requestAnimationFrame(() => setTimeout(() => resolve(document.documentElement.scrollHeight))))',
  )
  await page.setViewportSize({ width, height })
  await page.screenshot({ path })
}
