/** The threat model must list what each actor cannot do, and cite for each claim a test that CI runs. */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { tierOf } from '../../scripts/test/tiers.ts'

const read = (path: string): string => readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8')

/** Returns the cells of each row of the table in `text`, without its heading. */
function rowsOf(text: string): string[][] {
  const lines = text.split('\n').filter((line) => line.startsWith('| '))
  return lines.slice(2).map((line) => line.slice(2, -2).split(' | '))
}

const [, actorsSection = ''] = /^## Actors\n(.*?)^## /ms.exec(read('docs/internals/threat-model.md')) ?? []
const [overview = '', ...sections] = actorsSection.split(/^### /m)
const actors = sections.map((section) => ({ actor: section.split('\n', 1)[0], claims: rowsOf(section) }))

test('each actor of the threat model has a row and a section', () => {
  const names = actors.map(({ actor }) => actor)
  expect(rowsOf(overview).map(([link = '']) => /^\[(.+)\]/.exec(link)?.[1])).toEqual(names)
  expect(names).toEqual(
    expect.arrayContaining([
      'Other local user',
      'Web page',
      'Token holder',
      'Managed agent',
      'On-path party',
      'Member',
      'Evicted member',
    ]),
  )
})

test.each(actors)('each "cannot" of $actor cites a test that CI runs', ({ claims }) => {
  expect(claims).not.toEqual([])
  for (const [claim, citation = ''] of claims) {
    const [, file = '', title = ''] = /^`([^`]+\.test\.ts)`: (.+)$/.exec(citation) ?? []
    expect(file, `"${claim}" must cite \`FILE\`: TITLE`).not.toBe('')
    expect(['core', 'integration'], `the gate must run ${file}`).toContain(tierOf(file))
    // A citation may omit the end of a long title, and the rule numbers at its start.
    const source = read(file)
    const hasTitle = ["'", '"', '`', '] '].some((before) => source.includes(before + title))
    expect(hasTitle, `${file} must have a test "${title}"`).toBe(true)
    const [declaration] = source.slice(source.indexOf(title)).split('=>', 1)
    expect(declaration, 'the gate must run this test').not.toMatch(/\btags: /)
  }
})
