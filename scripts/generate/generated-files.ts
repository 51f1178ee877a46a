/** What the generators of source files have in common. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

export interface GeneratedFile {
  /** Relative to the root of the repository. */
  readonly path: string
  readonly text: string
}

export type Generator = () => readonly GeneratedFile[] | Promise<readonly GeneratedFile[]>

/** The first line of a generated file, without the mark of a comment. */
export function notice(source: string): string {
  return `Generated from ${source} by \`npm run docs\`. Do not edit.`
}

/** Returns the files that are missing under `root`, or that have another text there. */
export function staleFiles(root: string, files: readonly GeneratedFile[]): GeneratedFile[] {
  return files.filter(
    ({ path, text }) => !existsSync(join(root, path)) || readFileSync(join(root, path), 'utf8') !== text,
  )
}

export function writeFiles(root: string, files: readonly GeneratedFile[]): void {
  for (const { path, text } of files) {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), text)
  }
}
