/**
 * npm run test:suite -- python-wheel: installs the wheel with pip and uv, with the lowest and the newest versions of its
 * dependencies, and runs both clients. Then it adds the node's wheel, and runs the command and the pytest fixtures
 * without any other Node.js. `node` runs only that second part.
 */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { projectWithSkein, root } from '../../../scripts/release/npm.ts'
import {
  buildPython,
  installInVenv,
  lowestVersions,
  tryPython,
  tryPythonNode,
  type Installation,
} from '../../../scripts/release/python.ts'
import { outputOf, run, systemPython } from '../../conformance/upstream/installed.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'

if (process.argv.includes('--help')) {
  console.log('npm run test:suite -- python-wheel [node]')
  process.exit(0)
}

await using folder = await temporaryDir()
const { wheel } = await buildPython(folder.dir, await projectWithSkein(folder.dir))

async function report(
  installation: Installation,
  test: (installation: Installation) => Promise<string>,
): Promise<void> {
  const { python, installer, packages } = installation
  try {
    console.log(`ok      ${installer.padEnd(5)}${await test(installation)}`)
  } catch (error) {
    console.log(`FAILED  ${installer.padEnd(5)}${python} with ${packages.join(' ')}\n${String(error)}`)
    process.exitCode = 1
  }
}

/** Runs the command that `connect` advises if there is no node. */
async function followAdvice(installation: Installation): Promise<string> {
  await using venv = await temporaryDir()
  const python = await installInVenv(venv.dir, installation)
  const env = { PATH: venv.path('bin'), SKEIN_DIR: venv.path('data'), SKEIN_NODE: '' }
  const error = await outputOf(python, ['-c', 'import skein_client; skein_client.connect()'], { cwd: venv.dir, env })
  const [, advice] = /`(pip install .*?)`/.exec(error) ?? []
  if (advice === undefined) throw new Error(`the error advises no installation:\n${error}`)
  await run('/bin/sh', ['-c', `${advice} --no-compile && skein --version`], { env })
  return 'the advice of an error installs the command'
}

if (!process.argv.includes('node')) {
  const lowest = [wheel, ...lowestVersions('dependencies')]
  for (const packages of [lowest, [...lowest, ...lowestVersions('pydantic')], [`${wheel}[pydantic]`]]) {
    for (const installer of ['pip', 'uv'] as const)
      await report({ python: systemPython, installer, packages }, tryPython)
  }
}

await report({ python: systemPython, installer: 'pip', packages: globSync(folder.path('*.whl')) }, (installation) =>
  tryPythonNode(installation, join(import.meta.dirname, 'installed_test.py')),
)
const oldestNode = lowestVersions(
  'dependencies',
  readFileSync(join(root, 'clients/python-node/pyproject.toml'), 'utf8'),
)
const withExtra = ['--find-links', folder.dir, `${wheel}[node]`, ...oldestNode]
await report({ python: systemPython, installer: 'uv', packages: withExtra }, tryPythonNode)
await report({ python: systemPython, installer: 'pip', packages: [wheel] }, followAdvice)
