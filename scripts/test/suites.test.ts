// @module-tag nightly
import { expect, test } from 'vitest'
import { runSuite, suites } from './suites.ts'

test.for(Object.keys(suites))('%s --help prints its usage', async (name) => {
  const { code, output } = await runSuite(name, ['--help'])
  expect(output).toContain(`npm run test:suite -- ${name}`)
  expect(code).toBe(0)
})
