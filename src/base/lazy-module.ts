/** Loads a module on first use, synchronously, so that reading, writing and merging an entry need not wait. */
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'

/**
 * A module could not be loaded, and a later try may succeed. Node rejects a synchronous load while an `import()` of the
 * same module is under way. It is not a `SkeinError`, which callers take as a verdict on their input.
 */
export class ModuleLoadError extends Error {
  override readonly name = 'ModuleLoadError'
}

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
  return () => {
    try {
      return (loaded ??= createRequire(import.meta.url)(fileURLToPath(resolve())) as Module)
    } catch (cause) {
      throw new ModuleLoadError(`cannot load the code of texts and documents: ${String(cause)}`, { cause })
    }
  }
}
