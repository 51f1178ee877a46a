/**
 * Determines how the user invokes the CLI. Printed commands must work when copied, even on a machine without `skein` in
 * its PATH.
 */
import { shellQuote } from '@skein/core/base'
import { basename, dirname, extname, join, relative, sep } from 'node:path'

export { shellQuote as quoted }

/** The inputs to `programOf`, passed explicitly so that tests can vary them. */
export interface Invocation {
  /** The executable to invoke, which need not be the one that is running. */
  readonly name: string
  /** The entry script, as the process reports it. */
  readonly script: string
  /** Root of the checkout that contains the script; undefined for an installed package. */
  readonly checkout: string | undefined
  readonly cwd: string
  readonly environment: Readonly<Record<string, string | undefined>>
  readonly platform: NodeJS.Platform
}

export function programOf({ name, script, checkout, cwd, environment, platform }: Invocation): string {
  // The command of a project is named by its path. In any other directory, npx would download an unrelated package.
  const isInProject = basename(dirname(script)) === '.bin' || environment['npm_command'] === 'exec'
  // Otherwise an installed package is on the PATH, and so is a checkout that npm has linked.
  if (!isInProject && (checkout === undefined || /^skein[\w-]*$/.test(basename(script)))) return name
  // npm changes to the checkout's root to run a script, but the user may have run npm from another directory
  // (`INIT_CWD`). Print a path that works from the user's directory.
  const userDir = cwd === checkout ? (environment['INIT_CWD'] ?? cwd) : cwd
  const absolutePath =
    checkout === undefined ? join(dirname(script), name + extname(script)) : join(checkout, 'bin', `${name}.js`)
  const relativePath = relative(userDir, absolutePath)
  const path = relativePath.length < absolutePath.length ? relativePath : absolutePath
  if (platform === 'win32') return `node ${/\s/.test(path) ? `"${path}"` : path}`
  return shellQuote(path.includes(sep) ? path : `./${path}`)
}

/** True when running from the TypeScript sources of a checkout, and false when running the built JavaScript. */
const isSource = import.meta.filename.endsWith('.ts')

/** Returns how the user can invoke one of the executables in `bin`. */
export function invocationOf(name: string): string {
  return programOf({
    name,
    script: process.argv[1] ?? '',
    checkout: isSource ? dirname(dirname(import.meta.dirname)) : undefined,
    cwd: process.cwd(),
    environment: process.env,
    platform: process.platform,
  })
}

export const programName: string = invocationOf('skein')
