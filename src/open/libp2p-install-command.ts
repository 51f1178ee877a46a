/** Tells the user how to install the optional package `skein-libp2p`, which depends on how Skein itself was installed. */
import { readFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { asFields, asString, tryParseJson } from '../base/encoding/value.ts'
import { shellQuote } from '../base/text/format.ts'
import { isCheckout, packageRoot } from '../node/package-version.ts'

const libp2pPackage = 'skein-libp2p'
/** On npm, this name belongs to another project, so a package that has it came from a tarball. */
const unpublishedName = 'skein'

/** Returns a shell command that installs `skein-libp2p` where this copy of Skein finds it. */
export function libp2pInstallCommand(): string {
  const root = resolve(fileURLToPath(packageRoot()))
  return isCheckout() ? `npm install --prefix ${shellQuote(root)}` : libp2pInstallCommandFor(root)
}

/** Returns that command for the package that is installed in `root`, which is PROJECT/node_modules/NAME. */
export function libp2pInstallCommandFor(root: string): string {
  const own = asFields(readManifest(root))
  const [name = '', version = ''] = [asString(own['name']), asString(own['version'])]
  const tarballOf = (packageName: string): string => `${packageName.replace(/^@(.*)\//, '$1-')}-${version}.tgz`
  const project = resolve(root, name.startsWith('@') ? '../../..' : '../..')
  const manifest = readManifest(project)
  const prefix = process.cwd() === project ? '' : ` --prefix ${shellQuote(project)}`

  const ownTarball = /^file:(.+\.tgz)$/.exec(specifierOf(name, manifest))?.[1]
  if (ownTarball !== undefined) {
    // The build writes both tarballs to the same directory.
    return `npm install ${shellQuote(join(dirname(resolve(project, ownTarball)), tarballOf(libp2pPackage)))}${prefix}`
  }
  // A global package, a wheel and a Debian package have no project to add it to, so both packages are installed.
  const isInProject = manifest !== undefined
  const install = isInProject ? 'npm install' : 'npm install --global --prefix ~/.local'
  const packages = isInProject ? [libp2pPackage] : [name, libp2pPackage]
  if (name === unpublishedName) {
    return `${install} ${packages.map((item) => `./${tarballOf(item)}`).join(' ')} # in the directory of Skein's tarballs`
  }
  return `${install} ${packages.map((item) => `${item}@${version}`).join(' ')}${isInProject ? prefix : ''}`
}

function readManifest(directory: string): unknown {
  try {
    return tryParseJson(readFileSync(join(directory, 'package.json'), 'utf8'))
  } catch {
    return undefined
  }
}

/** Returns what a manifest asks for as its dependency `name`, such as a version, or `file:` and a path. */
function specifierOf(name: string, manifest: unknown): string {
  const { dependencies, devDependencies } = asFields(manifest)
  return asString(asFields(dependencies)[name] ?? asFields(devDependencies)[name]) ?? ''
}
