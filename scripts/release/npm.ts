/** Packs the npm packages and installs them in empty folders. */
import { execFile } from 'node:child_process'
import { cp, mkdir, readFile, readdir, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'

export const root: string = join(import.meta.dirname, '../..')
export const manifest = JSON.parse(await readFile(join(root, 'package.json'), 'utf8')) as {
  readonly version: string
  readonly engines: { readonly node: string }
  readonly devDependencies: { readonly node: string }
}

/** Runs a command to completion and returns its output. */
export function printed(cwd: string, program: string, ...args: string[]): Promise<string> {
  return new Promise((resolve) => {
    const options = { cwd, shell: process.platform === 'win32' && program === 'npm' }
    execFile(program, args, options, (_error, stdout, stderr) => resolve(stdout + stderr))
  })
}

/** Builds the packages and writes them to the folder. */
export async function pack(folder: string): Promise<void> {
  const output = await printed(root, process.execPath, 'scripts/run.mjs', 'build')
  if (!/^(?:dist.\S+\.tgz\n){3}$/.test(output)) throw new Error(output)
  for (const path of output.trim().split('\n')) await cp(join(root, path), join(folder, basename(path)))
}

/** Uses the versions from the lockfile, so that npm finds them in its cache. */
export async function emptyProject(folder: string): Promise<void> {
  await mkdir(folder)
  await writeFile(join(folder, 'package.json'), '{ "type": "module" }')
  const { packages, ...lock } = JSON.parse(await readFile(join(root, 'package-lock.json'), 'utf8')) as {
    readonly packages: Readonly<Record<string, { readonly link?: true }>>
  }
  const published = Object.entries(packages).filter(
    ([path, { link }]) => path.startsWith('node_modules') && link !== true,
  )
  await writeFile(
    join(folder, 'package-lock.json'),
    JSON.stringify({ ...lock, packages: Object.fromEntries(published) }),
  )
}

/** Installs a tarball from the directory of packed files. */
export async function install(folder: string, name: string, packed: string): Promise<void> {
  const file = join(packed, `${name}-${manifest.version}.tgz`)
  const said = await printed(folder, 'npm', 'install', '--prefer-offline', '--no-audit', file)
  if (!(await readdir(join(folder, 'node_modules'))).includes(name)) throw new Error(said)
}
