/** Builds the Python client, and tries its files in new virtual environments. */
import { readFile, readdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { openNode } from '../../src/open/open.ts'
import { pythonWith, run } from '../../test/conformance/upstream/installed.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'

const project = join(import.meta.dirname, '../../clients/python')
const pyproject = await readFile(join(project, 'pyproject.toml'), 'utf8')

/** The versions of Python that the classifiers name, oldest first. */
export const supportedPythons: readonly string[] = pyproject.match(/(?<=:: Python :: )3\.\d+/g) ?? []

/** Returns the lowest version that pyproject.toml allows of each package in a list, such as `dependencies`. */
export function lowestVersions(list: string): string[] {
  const [line = ''] = new RegExp(`^${list} = .*`, 'm').exec(pyproject) ?? []
  return [...line.matchAll(/"([\w-]+)>=([\d.]+)/g)].map(([, name, version]) => `${name}==${version}`)
}

async function uv(args: readonly string[]): Promise<void> {
  const tools = dirname(await pythonWith(['uv==0.13.15'], false))
  // Like pip, it then trusts the system's certificate authorities.
  await run(join(tools, 'uv'), args, { env: { UV_SYSTEM_CERTS: '1', UV_PYTHON_DOWNLOADS: 'never' } })
}

/** Builds the source distribution, and the wheel from that. Returns their paths. */
export async function buildPython(dir: string): Promise<{ readonly wheel: string; readonly sdist: string }> {
  await uv(['build', '--no-create-gitignore', '--out-dir', dir, project])
  const files = (await readdir(dir)).filter((name) => name.startsWith('skein_client-'))
  const pathOf = (ending: string): string => join(dir, files.find((name) => name.endsWith(ending)) ?? ending)
  return { wheel: pathOf('.whl'), sdist: pathOf('.tar.gz') }
}

export interface Installation {
  readonly python: string
  readonly installer: 'pip' | 'uv'
  /** A file of `buildPython`, and any packages to install with it. */
  readonly packages: readonly string[]
}

/** Runs smoke.py against a node, and returns the versions that it has used. Rejects if it fails or warns. */
export async function tryPython({ python, installer, packages }: Installation): Promise<string> {
  await using venv = await temporaryDir()
  const installed = venv.path('bin/python')
  if (installer === 'pip') {
    await run(python, ['-m', 'venv', venv.dir])
    await run(installed, ['-m', 'pip', 'install', '--no-compile', ...packages])
  } else {
    await uv(['venv', '--python', python, venv.dir])
    await uv(['pip', 'install', '--python', installed, ...packages])
  }
  await using it = await serveNode(await openNode({ memory: true }))
  const args = ['-I', '-W', 'error', join(import.meta.dirname, 'smoke.py'), it.server.url]
  const output = (await run(installed, args, { timeout: 120_000 })).trim()
  // A warning in a finalizer or in another thread is only printed.
  if (!/^Python .*$/.test(output)) throw new Error(`the smoke test printed more than its versions:\n${output}`)
  return output
}
