import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { firstSeed, sized } from '../../support/random-runs.ts'

test("an effect stands once, or is compensated and unneeded, or is escalated, by the provider's ledger", () => {
  const histories = sized(25, 500)
  // Virtual time replaces the timers of its process.
  const args = [join(import.meta.dirname, 'run.ts'), '--seed', `${firstSeed}`, '--seeds', `${histories}`, '--bail']
  const { status, stdout, stderr } = spawnSync(process.execPath, [...args, '--transcript'], { encoding: 'utf8' })
  expect(status, stdout + stderr).toBe(0)
  expect(stdout).toContain(`"histories":${histories},"failed":0`)
})
