import axe from 'axe-core'
import type { Page } from 'playwright-core'

interface Violation {
  readonly id: string
  readonly nodes: readonly { readonly html: string }[]
}

/** Runs axe-core. The script is a string, because this project is compiled without DOM types. */
export async function violations(page: Page): Promise<readonly string[]> {
  await page.evaluate(axe.source)
  const { violations: found } = await page.evaluate<{ readonly violations: readonly Violation[] }>('axe.run()')
  return found.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`)
}
