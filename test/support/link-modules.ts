import { globSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs'
import { dirname, join, normalize, resolve } from 'node:path'

const installed = join(import.meta.dirname, '../../node_modules')

/**
 * Gives a copy of the repository the packages of this checkout. A single link to `node_modules` would not do: the
 * copy's imports of `@skein/core` would then load the sources of this checkout instead of its own.
 */
export function linkNodeModules(copy: string): void {
  const targets = new Map(
    globSync(['[!@]*', '.*', '@*/*'], { cwd: installed }).map((name) => [name, join(installed, name)]),
  )
  // The copy must not install into these links, so npm's record of the installed packages is its own lockfile.
  targets.set('.package-lock.json', resolve(copy, 'package-lock.json'))
  // An earlier commit may have other names for its workspaces.
  for (const path of globSync('{src,packages/*}/package.json', { cwd: copy })) {
    const { name } = JSON.parse(readFileSync(join(copy, path), 'utf8')) as { readonly name: string }
    targets.set(normalize(name), resolve(copy, dirname(path)))
  }
  for (const [name, target] of targets) {
    const link = join(copy, 'node_modules', name)
    mkdirSync(dirname(link), { recursive: true })
    symlinkSync(target, link)
  }
}
