/** Installs a stand-in for Transformers.js in a temporary home directory, so that local models need no download. */
import { copyFileSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished, vi } from 'vitest'
import { modelsDir, transformers } from '../../../packages/memory/node/local-model.ts'

interface JournalLine {
  readonly pid: number
  readonly load?: string
  readonly embed?: readonly string[]
  readonly hasOpenStream?: boolean
  readonly score?: readonly string[]
}

export interface FakeLibrary {
  readonly home: string
  /** What the processes of the models have done so far. */
  journal(): readonly JournalLine[]
  /** While `downloading` or `busy` is on, a load or an embedding does not finish. */
  set(name: 'offline' | 'downloading' | 'busy', isOn: boolean): void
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
  copyFileSync(join(import.meta.dirname, 'fake-transformers.cjs'), join(folder, 'index.js'))
  const file = join(folder, 'journal')
  return {
    home,
    journal: () =>
      (existsSync(file) ? readFileSync(file, 'utf8') : '')
        .split('\n')
        .slice(0, -1)
        .map((line) => JSON.parse(line) as JournalLine),
    set: (name, isOn) => (isOn ? writeFileSync(join(folder, name), '') : rmSync(join(folder, name))),
  }
}
