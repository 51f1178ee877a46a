/**
 * npm run test:suite -- python-wheel: installs the wheel with pip and uv, on the oldest and the newest supported Python,
 * with the lowest and the newest versions of its dependencies, and runs both clients. Then it adds the node's wheel,
 * and runs the command and the pytest fixtures without any other Node.js. `node` runs only that second part.
 */
import { spawnSync } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { projectWithSkein, root } from '../../../scripts/release/npm.ts'
import {
  buildPython,
  installInVenv,
  lowestVersions,
  supportedPythons,
  tryPython,
  tryPythonNode,
  type Installation,
} from '../../../scripts/release/python.ts'
import { cache, once, outputOf, run } from '../../conformance/upstream/installed.ts'
import { skipSuite } from '../../support/exit-codes.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'

if (process.argv.includes('--help')) {
  console.log('npm run test:suite -- python-wheel [node]')
  process.exit(0)
}

const works = (program: string): boolean => spawnSync(program, ['--version']).status === 0

/** Returns the interpreter on the path, or else one from conda-forge. */
async function interpreter(version: string): Promise<string> {
  if (works(`python${version}`)) return `python${version}`
  const conda = ['micromamba', 'conda'].find(works)
  if (conda === undefined) skipSuite(`this suite needs python${version}, micromamba or conda`)
  const create = ['create', '-q', '-y', '--override-channels', '-c', 'conda-forge', `python=${version}`]
  const folder = await once(join(cache, `python-${version}`), (made) => run(conda, [...create, '-p', `${made}/conda`]))
  return join(folder, 'conda/bin/python')
}

const oldest = await interpreter(supportedPythons[0] ?? '')
const newest = await interpreter(supportedPythons.at(-1) ?? '')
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

for (const python of process.argv.includes('node') ? [] : [oldest, newest]) {
  // An old Pydantic has no build for a new Python, so that case shows that the client works without the extra.
  const extra = python === oldest ? lowestVersions('pydantic') : []
  for (const packages of [[wheel, ...lowestVersions('dependencies'), ...extra], [`${wheel}[pydantic]`]]) {
    for (const installer of ['pip', 'uv'] as const) await report({ python, installer, packages }, tryPython)
  }
}

await report({ python: newest, installer: 'pip', packages: globSync(folder.path('*.whl')) }, (installation) =>
  tryPythonNode(installation, join(import.meta.dirname, 'installed_test.py')),
)
const oldestNode = lowestVersions(
  'dependencies',
  readFileSync(join(root, 'clients/python-node/pyproject.toml'), 'utf8'),
)
const withExtra = ['--find-links', folder.dir, `${wheel}[node]`, ...oldestNode]
await report({ python: oldest, installer: 'uv', packages: withExtra }, tryPythonNode)
await report({ python: oldest, installer: 'pip', packages: [wheel] }, followAdvice)
