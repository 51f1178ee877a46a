/**
 * Loads Automerge on first use, because most fleets have no documents. See `lazyModule`, from which this differs by its
 * fallback.
 */
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import { SkeinError } from '../../../base/errors.ts'
import type * as Automerge from '@automerge/automerge'

let loadedAutomerge: typeof Automerge | undefined

let terminationError: SkeinError | undefined

/**
 * Returns the error that made Automerge unusable in this process, if any. Automerge's WebAssembly module terminates
 * when it runs out of memory. It is not loaded a second time, because the terminated instance never releases its
 * memory.
 */
export function automergeTermination(): SkeinError | undefined {
  return terminationError
}

/** Returns `error`, or throws `dependency_failed` if the Automerge module has terminated. */
export function throwIfTerminated(error: unknown): unknown {
  // A `SkeinError` without a cause does not come from Automerge, so there is no need to check the module.
  if (error instanceof SkeinError && error.cause === undefined) return error
  if (terminationError === undefined && loadedAutomerge !== undefined) {
    try {
      loadedAutomerge.free(loadedAutomerge.init())
    } catch (cause) {
      // wasm-bindgen throws this after the module has terminated. Other errors may be temporary, such as a stack
      // overflow.
      if (!(cause instanceof Error && cause.message === 'Module terminated')) return error
      terminationError = new SkeinError(
        'dependency_failed',
        'Automerge has terminated in this process: restart the process',
        {},
        cause,
      )
    }
  }
  if (terminationError !== undefined) throw terminationError
  return error
}

/** Throws `misconfigured` if neither an installed nor the bundled copy can be loaded. */
export function automerge(): typeof Automerge {
  try {
    return (loadedAutomerge ??= createRequire(import.meta.url)(automergePath()) as typeof Automerge)
  } catch (cause) {
    throw new SkeinError(
      'misconfigured',
      'this node cannot load Automerge: npm install @automerge/automerge',
      {},
      cause,
    )
  }
}

/**
 * Resolves Automerge, falling back to the copy bundled in the published package for applications that do not install
 * it.
 */
function automergePath(): string {
  try {
    return fileURLToPath(import.meta.resolve('@automerge/automerge'))
  } catch {
    // The path is relative to `dist`, which contains the bundle with this code.
    return fileURLToPath(new URL('included/automerge/fullfat_node.cjs', import.meta.url))
  }
}
