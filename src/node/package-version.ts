import { createRequire } from 'node:module'

/** True if this code runs from the sources of a checkout, and false if it runs from the bundle of an installed package. */
export const isCheckout: boolean = import.meta.url.endsWith('.ts')

/** The root directory of the checkout or of the installed package, whose bundles are in `dist`. */
export function packageRoot(): URL {
  return new URL(isCheckout ? '../../' : '../', import.meta.url)
}

/** The version of this package. */
export function ownVersion(): string {
  return (createRequire(packageRoot())('./package.json') as { readonly version: string }).version
}
