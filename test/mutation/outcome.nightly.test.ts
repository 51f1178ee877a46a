import { spawnSync } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { temporaryDir } from '../support/service/http/server.test-kit.ts'
import { outcomeOf } from './outcome.ts'

const vitest = join(import.meta.dirname, '../../node_modules/vitest/vitest.mjs')

test.each([
  ['passed', "test('t', () => {})"],
  ['failed', "test('t', () => expect(1).toBe(2))"],
  ['timed out', "test('t', () => new Promise(() => {}), 10)"],
  ['timed out', "beforeAll(() => new Promise(() => {}), 10); test('t', () => {})"],
])('a run of vitest has %s with %s', async (outcome, source) => {
  await using project = await temporaryDir()
  await writeFile(project.path('one.test.js'), source)
  const args = [vitest, 'run', '--globals', '--bail=1', '--reporter=dot']
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { cwd: project.dir, encoding: 'utf8' })
  expect(outcomeOf({ code: status, output: stdout + stderr })).toBe(outcome)
})
