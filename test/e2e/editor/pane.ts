/** Drives the page of `examples/editor`. */
import type { Browser, Page } from 'playwright-core'
import { expect } from 'vitest'

/** Only ends a hang. After a partition, nodes may wait several seconds before they redial. */
export const timeout = 90_000
export const template = [
  'Service agreement',
  'Northwind hosts and maintains the web shop of Acme.',
  'Acme pays within 7 days of each invoice.',
  'Notes:',
]

export async function openPage(browser: Browser, url: string, errors: Error[]): Promise<Page> {
  const page = await browser.newPage({ viewport: { width: 1180, height: 690 }, deviceScaleFactor: 1.5 })
  page.setDefaultTimeout(timeout)
  page.on('pageerror', (error) => errors.push(error))
  await page.goto(url)
  return page
}

/** One person's editor on a page. */
export class Pane {
  readonly page: Page
  readonly #id: string

  constructor(page: Page, user: string) {
    this.page = page
    this.#id = `#${user}`
  }

  /** The blocks of the document, without the labels of carets. */
  lines(): Promise<string[]> {
    return this.#evaluate('editor.state.doc.children.map((block) => block.textContent)')
  }

  async shows(text: string): Promise<void> {
    await expect.poll(async () => (await this.lines()).join('\n'), { timeout }).toContain(text)
  }

  async reaches(state: 'saved' | 'offline'): Promise<void> {
    await this.page.locator(`${this.#id} .status[data-state=${state}]`).waitFor()
  }

  /** Types at the end of a block. */
  async type(block: number, keys: string): Promise<void> {
    await this.#evaluate(`editor.commands.setTextSelection(editor.state.doc.resolve(0).posAtIndex(${block + 1}) - 1)`)
    await this.#evaluate('editor.view.focus()')
    await this.page.keyboard.type(keys)
  }

  /** Tiptap attaches the editor to its element. */
  async #evaluate<T>(code: string): Promise<T> {
    await this.page.locator(`${this.#id} .tiptap`).waitFor()
    return this.page.evaluate(`(({ editor }) => ${code})(document.querySelector('${this.#id} .tiptap'))`)
  }
}

export const click = (page: Page, name: string): Promise<void> =>
  page.getByRole('button', { name, exact: true }).click()
