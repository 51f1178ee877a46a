/** Tells the user how to install the optional package `skein-libp2p`, which depends on how Skein itself was installed. */
import { readFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { asFields, asString, tryParseJson } from '../base/encoding/value.ts'
import { shellQuote } from '../base/text/format.ts'
import { isCheckout, ownVersion, packageRoot } from '../node/package-version.ts'

/** Returns a shell command that installs `skein-libp2p` where this copy of Skein finds it. */
export function libp2pInstallCommand(): string {
  const root = resolve(fileURLToPath(packageRoot()))
  // `npm start` installs only what a node over ws needs. Every other script installs the rest.
  if (isCheckout()) return `npm run build --prefix ${shellQuote(root)}`

  const tarball = `skein-libp2p-${ownVersion()}.tgz`
  // The package is in PROJECT/node_modules/skein.
  const project = dirname(dirname(root))
  const manifest = readManifest(project)
  const skeinTarball = /^file:(.+\.tgz)$/.exec(skeinSpecifier(manifest))?.[1]
  if (skeinTarball === undefined) {
    // A global package, a wheel and a Debian package have no project to add it to, so both packages are installed.
    const global = manifest === undefined ? `--global --prefix ~/.local ./skein-${ownVersion()}.tgz ` : ''
    return `npm install ${global}./${tarball} # in the directory of Skein's tarballs`
  }
  // The build writes both tarballs to the same directory.
  const path = join(dirname(resolve(project, skeinTarball)), tarball)
  const prefix = process.cwd() === project ? '' : ` --prefix ${shellQuote(project)}`
  return `npm install ${shellQuote(path)}${prefix}`
}

function readManifest(directory: string): unknown {
  try {
    return tryParseJson(readFileSync(join(directory, 'package.json'), 'utf8'))
  } catch {
    return undefined
  }
}

/** Returns the value of `skein` among the dependencies of a manifest, such as `file:../skein/dist/skein-0.9.0.tgz`. */
function skeinSpecifier(manifest: unknown): string {
  const { dependencies, devDependencies } = asFields(manifest)
  return asString(asFields(dependencies)['skein'] ?? asFields(devDependencies)['skein']) ?? ''
}
