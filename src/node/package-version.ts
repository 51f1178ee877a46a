import { createRequire } from 'node:module'

/** The version of this package. */
export function ownVersion(): string {
  // The compiled files are one level deeper, in `dist`.
  const manifest = import.meta.url.endsWith('.ts') ? '../../package.json' : '../../../package.json'
  return (createRequire(import.meta.url)(manifest) as { readonly version: string }).version
}
