import { mkdirSync, readdirSync, readlinkSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'

const installed = join(import.meta.dirname, '../../node_modules')

/**
 * Gives a copy of the repository the packages of this checkout. A single link to `node_modules` would not do: the
 * copy's imports of `@skein/core` would then load the sources of this checkout instead of its own.
 */
export function linkNodeModules(copy: string): void {
  const target = join(copy, 'node_modules')
  mkdirSync(join(target, '@skein'), { recursive: true })
  const scoped = readdirSync(join(installed, '@skein')).map((name) => `@skein/${name}`)
  for (const name of [...readdirSync(installed).filter((entry) => entry !== '@skein'), ...scoped]) {
    const isWorkspace = /^@?skein/.test(name)
    symlinkSync(isWorkspace ? readlinkSync(join(installed, name)) : join(installed, name), join(target, name))
  }
}
