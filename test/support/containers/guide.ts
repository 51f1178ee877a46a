/** Lets a suite run the commands that a guide prints. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { root } from './private-host.ts'

/** Returns the code blocks of one language in one section of a page in docs/guide. */
export function scriptsInGuide(page: string, heading: string, language = 'sh'): string[] {
  const sections = readFileSync(join(root, 'docs/guide', page), 'utf8').split(/^## /m)
  const section = sections.find((text) => text.startsWith(`${heading}\n`))
  assert.ok(section !== undefined, `${page} has no section "${heading}"`)
  const blocks = section.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, 'gms'))
  return Array.from(blocks, ([, script = '']) => script)
}
