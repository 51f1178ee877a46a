/**
 * Resolves relative imports of this checkout's TypeScript files without the file system. Node.js would look up the real
 * path and the package of the target for every import statement, which takes a quarter of the start of a node. The
 * result is the same, because the checkout has no symbolic links and all its packages are ES modules.
 *
 * Test workers load this file first, and so do the nodes and commands that the test kits start.
 */
import { registerHooks } from 'node:module'

const root = new URL('../../', import.meta.url).href

registerHooks({
  resolve(specifier, context, next) {
    const isSource = specifier.startsWith('.') && specifier.endsWith('.ts') && context.parentURL?.startsWith(root)
    if (isSource !== true) return next(specifier, context)
    return { url: new URL(specifier, context.parentURL).href, format: 'module-typescript', shortCircuit: true }
  },
})
