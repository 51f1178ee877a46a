import { createRequire } from 'node:module'

/** The version of this package. */
export function ownVersion(): string {
  // Resolve by package name, which works from both the sources and the compiled files.
  return (createRequire(import.meta.url)('skein/package.json') as { readonly version: string }).version
}
