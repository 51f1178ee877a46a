/** Installs a stand-in for Transformers.js in a temporary home directory, so that local models need no download. */
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished, vi } from 'vitest'
import { modelsDir, transformers } from '../../../packages/memory/node/local-model.ts'
import type { FakeSwitch, FakeWork } from './fake-transformers.ts'

export interface FakeLibrary {
  readonly home: string
  /** What the processes of the models have done so far. */
  journal(): readonly FakeWork[]
  set(name: FakeSwitch, isOn: boolean): void
}

/** Gives this process an empty home directory until the test ends. */
export function emptyHome(): string {
  const home = mkdtempSync(join(tmpdir(), 'skein-models-'))
  vi.stubEnv('HOME', home).stubEnv('USERPROFILE', home)
  onTestFinished(() => {
    vi.unstubAllEnvs()
    rmSync(home, { recursive: true, force: true, maxRetries: 5 })
  })
  return home
}

export function installFakeLibrary(): FakeLibrary {
  const home = emptyHome()
  const folder = join(modelsDir(), 'node_modules', transformers)
  mkdirSync(folder, { recursive: true })
  const source = JSON.stringify(join(import.meta.dirname, 'fake-transformers.ts'))
  writeFileSync(join(folder, 'index.js'), `module.exports = require(${source}).fakeTransformers`)
  const file = join(home, 'journal')
  return {
    home,
    journal: () =>
      (existsSync(file) ? readFileSync(file, 'utf8') : '')
        .split('\n')
        .slice(0, -1)
        .map((line) => JSON.parse(line) as FakeWork),
    set: (name, isOn) => (isOn ? writeFileSync(join(home, name), '') : rmSync(join(home, name))),
  }
}
