import { createRequire } from 'node:module'

/**
 * Reports whether this code runs from the sources of a checkout, rather than from an installed package. It is not a
 * constant, because an application's CommonJS bundle has no `import.meta.url`, and must still load.
 */
export function isCheckout(): boolean {
  return import.meta.url.endsWith('.ts')
}

/** The root directory of the checkout or of the installed package, whose bundles are in `dist`. */
export function packageRoot(): URL {
  return new URL(isCheckout() ? '../../' : '../', import.meta.url)
}

/** The version of this package. */
export function ownVersion(): string {
  return (createRequire(packageRoot())('./package.json') as { readonly version: string }).version
}
