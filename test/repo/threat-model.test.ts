/** Each row of the caller table in the threat model must cite the tests for what that caller cannot do. */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'

const read = (path: string): string => readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8')

test('each "cannot" of the threat model has a test of that name', () => {
  const [, section = ''] = read('docs/internals/threat-model.md').split('## Permissions of each caller\n')
  const rows = section
    .split('\n## ', 1)[0]!
    .split('\n')
    .filter((line) => /^\| (?!Caller|---)/.test(line))
  expect(rows.length).toBeGreaterThan(10)
  for (const row of rows) {
    const [caller, , cannot = '', tests = ''] = row.slice(2, -2).split(' | ')
    const named = [...tests.matchAll(/`([^`]+\.ts)`: ([^;|]+)/g)]
    expect([caller, cannot.split(';').length]).toEqual([caller, named.length])
    for (const [, file = '', name = ''] of named) {
      expect(read(file)).toContain(name.trim())
      expect(file, 'CI must run this test').not.toContain('.scheduled.')
    }
  }
})
