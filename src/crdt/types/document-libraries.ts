/**
 * Loads Yjs, Automerge and markdown-it on first use. The first two cost 70 ms of CPU at startup and 25 MB of memory,
 * and most fleets have no documents. Loading is synchronous, like reading and writing an entry.
 *
 * The module loaded is the one that `import` would resolve, not the CommonJS build. Applications that embed a node pass
 * documents to it, and a library loaded twice has two incompatible sets of classes.
 */
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import { SkeinError } from '../../base/errors.ts'
import type * as Automerge from '@automerge/automerge'
import type * as Markdown from 'markdown-it'
import type * as Yjs from 'yjs'

const load = createRequire(import.meta.url)

let loadedYjs: typeof Yjs | undefined
let loadedAutomerge: typeof Automerge | undefined

export function yjs(): typeof Yjs {
  return (loadedYjs ??= load(fileURLToPath(import.meta.resolve('yjs'))) as typeof Yjs)
}

let loadedMarkdownParser: Markdown.MarkdownIt | undefined

/** CommonMark with tables and strikethrough, without the rules that would hide input: link definitions and HTML blocks. */
export function markdownParser(): Markdown.MarkdownIt {
  if (loadedMarkdownParser !== undefined) return loadedMarkdownParser
  const { default: create } = load(fileURLToPath(import.meta.resolve('markdown-it'))) as typeof Markdown
  const parser = create({ html: true, maxNesting: 24 }).disable(['reference', 'html_block'])
  const isSafe = parser.validateLink.bind(parser)
  // URLs stay as they were written. Browsers ignore control characters in them, which could disguise `javascript:`.
  parser.normalizeLink = (url) => url
  parser.validateLink = (url) => isSafe(url) && !/\p{Cc}/u.test(url)
  return (loadedMarkdownParser = parser)
}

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
    return (loadedAutomerge ??= load(automergePath()) as typeof Automerge)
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
