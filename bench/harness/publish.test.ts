import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, onTestFinished, test } from 'vitest'
import { checkedOutCommit } from './host-info.ts'
import { exactly } from './measure.ts'
import { losesFigures, publishedScenarios, writeInto } from './publish.ts'
import type { Measured } from './report.ts'

function emptyPage(): URL {
  const folder = mkdtempSync(join(tmpdir(), 'skein-publish-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const page = pathToFileURL(join(folder, 'results.md'))
  writeFileSync(page, '# Results\n')
  return page
}

function measured(scenario: string, values: Record<string, number>, leftOut?: string): Measured {
  const figures = Object.entries(values).map(([name, ms]) => ({ name, unit: 'ms' as const, value: exactly(ms) }))
  return { scenario, measures: 'A call.', figures, ...(leftOut !== undefined && { leftOut }) }
}

function publish(page: URL, commit: string, results: Measured[]): Map<string, string> {
  const machine = { commit, cpu: 'x', cores: 2, memoryGib: 1, system: 'Linux', load: 0, versions: {} }
  writeInto(page, { suite: 'calls', command: 'bench', date: '2027-01-01', quick: false, machine, results })
  return publishedScenarios(page, 'calls')
}

test.each([
  ['could not be measured', [measured('writes', {}, 'no Redis')]],
  ['was measured in part', [measured('writes', { Skein: 5 }, 'no Redis')]],
  ['was not run', []],
])('a scenario that %s keeps its figures and their commit', (_, writes) => {
  const page = emptyPage()
  const before = publish(page, 'old', [measured('writes', { Skein: 2, Redis: 1 }), measured('reads', { Skein: 3 })])
  const after = publish(page, 'new', [...writes, measured('reads', { Skein: 4 })])
  expect(after.get('writes')).toMatch(/commit old .*Redis \| 1.00 ms/s)
  expect(after.get('writes')).toBe(before.get('writes'))
  expect(after.get('reads')).toMatch(/commit new .*Skein \| 4.00 ms/s)
})

test.each([
  ['is complete without an old figure', measured('writes', { renamed: 5 })],
  ['is incomplete, but has every old figure', measured('writes', { Skein: 5 }, 'no Redis')],
])('a scenario that %s replaces the old one', (_, writes) => {
  const page = emptyPage()
  publish(page, 'old', [measured('writes', { Skein: 2 })])
  expect(publish(page, 'new', [writes]).get('writes')).toMatch(/commit new .*5.00 ms/s)
  expect(readFileSync(page, 'utf8')).not.toContain('2.00 ms')
})

test('a figure is lost even if its system has one in another table', () => {
  const small = '#### lag\n**3 nodes**\n| redis | 1 |\n'
  expect(losesFigures(`${small}**8 nodes**\n| redis | 2 |`, small)).toBe(true)
})

test('the label admits uncommitted code, but ignores the figures that an earlier run has written', () => {
  const page = emptyPage()
  const cwd = new URL('.', page)
  const env = { PATH: process.env['PATH'] }
  const git = (...args: string[]): string => execFileSync('git', args, { cwd, env, encoding: 'utf8', stdio: 'pipe' })
  writeFileSync(new URL('code.ts', cwd), '')
  git('init')
  git('add', '.')
  git('-c', 'user.name=Ada', '-c', 'user.email=ada@example.com', 'commit', '-m', 'Begin')
  const commit = git('rev-parse', 'HEAD').slice(0, 9)
  writeFileSync(page, 'changed')
  expect(checkedOutCommit(cwd)).toBe(commit)
  writeFileSync(new URL('code.ts', cwd), 'changed')
  expect(checkedOutCommit(cwd)).toBe(`${commit}-dirty`)
})

test('every published scenario names its commit', () => {
  const page = new URL('../results.md', import.meta.url)
  const blocks = [...readFileSync(page, 'utf8').matchAll(/<!-- figures: (.*?) -->(.*?)<!-- end/gs)]
  const runs = blocks.flatMap(([, suite = '', text = '']) =>
    ['headline', 'convergence'].includes(suite) ? [text] : [...publishedScenarios(page, suite).values()],
  )
  expect(runs.length).toBeGreaterThan(blocks.length)
  expect(runs.filter((text) => !/commit [\da-f]{9}/.test(text))).toEqual([])
})
