/**
 * Follows docs/guide/start.md on the packed packages, in both languages. It uses no shell, because the nightly
 * workflow also runs it on macOS and Windows.
 */
import { globSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { projectWithSkein } from '../../scripts/release/npm.ts'
import { buildPython, installInVenv } from '../../scripts/release/python.ts'
import { outputOf, systemPython, venvProgram } from '../conformance/upstream/installed.ts'
import { temporaryDir } from '../support/service/http/server.test-kit.ts'
import { playSession } from './docs-session.ts'
import { read } from './files.ts'

const guide = read('docs/guide/start.md')
const folder = await temporaryDir()
let project = ''

beforeAll(async () => {
  project = await projectWithSkein(folder.dir)
}, 600_000)

afterAll(() => folder[Symbol.asyncDispose]())

async function follow(cwd: string, skein: string, interpreter: string, agent: string): Promise<void> {
  // The node does not have the default port, so the agent needs to be told its directory.
  const env = { SKEIN_DIR: join(cwd, 'skein-data'), SKEIN_NODE: '' }
  const steps = await playSession(guide, cwd, () => outputOf(interpreter, [agent], { cwd, env }), skein)
  expect(steps.at(-1)?.command).toBe('node agent.mts')
  expect(steps.map(({ command, printed }) => [command, ...printed])).toEqual(
    steps.map(({ command, shown }) => [command, ...shown]),
  )
}

test('the guide works with the npm package', async () => {
  await follow(project, join(project, 'node_modules/skein/bin/skein.js'), process.execPath, 'agent.mts')
})

test('the guide works with the wheels', { timeout: 900_000 }, async () => {
  await buildPython(folder.dir, project)
  const cwd = folder.path('python')
  const venv = join(cwd, '.venv')
  await mkdir(cwd)
  const packages = globSync('*.whl', { cwd: folder.dir }).map((name) => folder.path(name))
  const python = await installInVenv(venv, { python: systemPython, installer: 'pip', packages })
  await writeFile(join(cwd, 'agent.py'), /^```python\n([^]*?)^```$/m.exec(guide)?.[1] ?? '')
  await follow(cwd, venvProgram(venv, 'skein'), python, 'agent.py')
})
