/** Reads agent and plan manifests, and reports errors with their file and line. */
import { existsSync, readdirSync, statSync } from 'node:fs'
import { basename, dirname, join, relative, resolve } from 'node:path'
import type { Document, Node, Pair } from 'yaml'
import { validateManifest } from './agent.ts'
import type { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { CommandRejectedError, UsageError } from '../cli/command.ts'
import { readTextFile } from '../cli/files.ts'

/** One YAML document of a manifest file. */
interface ManifestDocument {
  readonly value: unknown
  /** Returns the location of a field, or else of the document, such as `agents/ada.yaml:7`. */
  at(field: unknown): string
}

/** Keeps the error output readable. Untuned. */
const maxProblems = 20

/**
 * Reads every document in the given files and, recursively, directories. Throws a single error that lists the problems
 * of all of them.
 */
export async function readManifests(paths: readonly string[]): Promise<readonly ManifestDocument[]> {
  const { parseAllDocuments, LineCounter, isMap, isSeq, isScalar } = await import('yaml')
  const problems: string[] = []
  const read = (path: string): ManifestDocument[] => {
    const lines = new LineCounter()
    const documents = parseAllDocuments(readTextFile(path, limits.httpBodyBytes), {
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
        // A missing field is reported at the start of its parent.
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
      'Correct the file.',
    )
  }
  // With --prune, an empty directory would delete everything that was applied from it.
  if (documents.length === 0) throw new UsageError(`nothing in ${paths.join(' ')} describes an agent or a plan`)
  return documents
}

/** Paths skipped within a directory: node configuration, hidden files and `node_modules`. */
const ignoredPaths = /(?:^|[/\\])(?:\.|node_modules[/\\]|skein\.yaml$)/

function listManifestFiles(path: string): readonly string[] {
  const stats = statSync(path, { throwIfNoEntry: false })
  if (stats === undefined) throw new UsageError(`there is no file or directory ${path}`)
  if (!stats.isDirectory()) return [path]
  return readdirSync(path, { recursive: true, encoding: 'utf8' })
    .filter((name) => /\.ya?ml$/.test(name) && !ignoredPaths.test(name))
    .sort()
    .map((name) => join(path, name))
}

/**
 * Returns the name by which `--prune` identifies a directory. It starts with the name of the enclosing repository, so
 * it is the same on every machine. Outside a repository it is the absolute path.
 */
export function sourceOf(path: string): string {
  const absolutePath = resolve(path)
  for (let root = absolutePath; root !== dirname(root); root = dirname(root)) {
    if (existsSync(join(root, '.git'))) return join(basename(root), relative(root, absolutePath))
  }
  return absolutePath
}
