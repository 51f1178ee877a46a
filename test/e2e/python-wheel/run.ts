/**
 * npm run test:suite -- python-wheel: installs the wheel with pip and uv, on the oldest and the newest supported Python,
 * with the lowest and the newest versions of its dependencies, and runs both clients.
 */
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { buildPython, lowestVersions, supportedPythons, tryPython } from '../../../scripts/release/python.ts'
import { cache, once, run } from '../../conformance/upstream/installed.ts'
import { skipSuite } from '../../support/exit-codes.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'

if (process.argv.includes('--help')) {
  console.log('npm run test:suite -- python-wheel')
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
const { wheel } = await buildPython(folder.dir)

for (const python of [oldest, newest]) {
  // An old Pydantic has no build for a new Python, so that case shows that the client works without the extra.
  const extra = python === oldest ? lowestVersions('pydantic') : []
  for (const packages of [[wheel, ...lowestVersions('dependencies'), ...extra], [`${wheel}[pydantic]`]]) {
    for (const installer of ['pip', 'uv'] as const) {
      try {
        console.log(`ok      ${installer.padEnd(5)}${await tryPython({ python, installer, packages })}`)
      } catch (error) {
        console.log(`FAILED  ${installer.padEnd(5)}${python} with ${packages.join(' ')}\n${String(error)}`)
        process.exitCode = 1
      }
    }
  }
}
