/** Loads a module on first use, synchronously, so that reading, writing and merging an entry need not wait. */
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'

/**
 * Returns a function that loads the module at the URL from `resolve` once, and returns it.
 *
 * `resolve` must call `import.meta.resolve` with a literal. For a package, that names the module that `import` would
 * load, not its CommonJS build: a library that is loaded twice has two incompatible sets of classes. For one of our own
 * files, it also makes the build give the file a bundle of its own. Such files may import each other. What any other
 * file imports from them is loaded with every node instead (scripts/build/chunks.mjs).
 */
export function lazyModule<Module>(resolve: () => string): () => Module {
  let loaded: Module | undefined
  return () => (loaded ??= createRequire(import.meta.url)(fileURLToPath(resolve())) as Module)
}
