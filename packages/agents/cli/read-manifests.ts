/** Reads agent and plan manifests, and reports errors with their file and line. */
import { existsSync, readdirSync, statSync } from 'node:fs'
import { basename, dirname, join, relative, resolve } from 'node:path'
import type { Document, Node, Pair } from 'yaml'
import { validateManifest } from '../manifest.ts'
import { limits, type SkeinError } from '@skein/core/base'
import { CommandRejectedError, readTextFile, UsageError } from '@skein/cli/program'

/** One YAML document of a manifest file. */
interface ManifestDocument {
  readonly value: unknown
  /** Returns the location of a field, or else of the document, such as `agents/ada.yaml:7`. */
  at(field: unknown): string
}

/** Maximum number of manifest problems listed in one error, to keep the output readable. */
const maxProblems = 20

/**
 * Reads every YAML document in the given files and, recursively, directories. If any documents are invalid, throws a
 * single error that lists their problems.
 */
export async function readManifests(paths: readonly string[]): Promise<readonly ManifestDocument[]> {
  const { parseAllDocuments, LineCounter, isMap, isSeq, isScalar } = await import('yaml')
  const problems: string[] = []
  const read = (path: string): ManifestDocument[] => {
    const lines = new LineCounter()
    const documents = parseAllDocuments(readTextFile(path, limits.requestBytes), {
      lineCounter: lines,
      prettyErrors: false,
      logLevel: 'error',
    })
    return (Array.isArray(documents) ? documents : []).flatMap((document: Document.Parsed): ManifestDocument[] => {
      const locationOf = (offset: number): string => `${path}:${lines.linePos(offset).line}`
      const [error] = document.errors
      if (error !== undefined) problems.push(`${locationOf(error.pos[0])}: ${error.message}`)
      if (error !== undefined || document.contents === null) return []
      const fieldOffsets = new Map<string, number>()
      const visit = (node: unknown, name: string): void => {
        if (isMap(node)) {
          for (const { key, value } of node.items as Pair[]) {
            const field = `${name === '' ? '' : `${name}.`}${isScalar(key) ? String(key.value) : ''}`
            fieldOffsets.set(field, (key as Node).range?.[0] ?? 0)
            visit(value, field)
          }
        } else if (isSeq(node)) for (const [index, item] of node.items.entries()) visit(item, `${name}[${index}]`)
      }
      visit(document.contents, '')
      const at = (field: unknown): string => {
        // If the field is missing from the document, use the location of its closest enclosing field.
        for (
          let name = typeof field === 'string' ? field : '';
          name !== '';
          name = name.replace(/(?:^|\.|\[)[^.[]*$/, '')
        ) {
          const offset = fieldOffsets.get(name)
          if (offset !== undefined) return locationOf(offset)
        }
        return locationOf(document.contents?.range?.[0] ?? 0)
      }
      try {
        const value: unknown = document.toJS()
        validateManifest(value)
        return [{ value, at }]
      } catch (failure) {
        const { details = {} } = failure as Partial<SkeinError>
        problems.push(`${at(details['argument'])}: ${(failure as Error).message}`)
        return []
      }
    })
  }
  const documents = paths.flatMap(listManifestFiles).flatMap(read)
  if (problems.length > 0) {
    const more = problems.length > maxProblems ? [`${problems.length - maxProblems} more`] : []
    throw new CommandRejectedError(
      'invalid_argument',
      [...problems.slice(0, maxProblems), ...more].join('\n'),
      'Correct the manifest.',
    )
  }
  // Reject an empty set of manifests. With --prune, applying an empty directory would delete every agent that was
  // applied from that directory before.
  if (documents.length === 0) throw new UsageError(`no agent or plan manifests found in ${paths.join(' ')}`)
  return documents
}

/** Paths skipped within a directory: node configuration, hidden files and `node_modules`. */
const ignoredPaths = /(?:^|[/\\])(?:\.|node_modules[/\\]|skein\.yaml$)/

function listManifestFiles(path: string): readonly string[] {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (stats === undefined) throw new UsageError(`no such file or directory: ${path}`)
  if (!stats.isDirectory()) return [path]
  return readdirSync(path, { recursive: true, encoding: 'utf8' })
    .filter((name) => /\.ya?ml$/.test(name) && !ignoredPaths.test(name))
    .sort()
    .map((name) => join(path, name))
}

/**
 * Returns the name by which `--prune` identifies a directory of manifests. Inside a git repository, the name is the
 * repository's directory name followed by the relative path, so that it is the same on every machine. Outside a
 * repository, the name is the absolute path.
 */
export function sourceOf(path: string): string {
  const absolutePath = resolve(path)
  for (let root = absolutePath; root !== dirname(root); root = dirname(root)) {
    if (existsSync(join(root, '.git'))) return join(basename(root), relative(root, absolutePath))
  }
  return absolutePath
}
