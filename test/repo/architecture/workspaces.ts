/** The workspaces of the repository, and the resolution of imports between them. */
import { posix } from 'node:path'
import { read, workspaceDirectories } from '../files.ts'

export interface Workspace {
  readonly name: string
  /** With a trailing slash. */
  readonly directory: string
  readonly exports: Readonly<Record<string, string>>
  readonly dependencies?: Readonly<Record<string, string>>
}

const workspaces = workspaceDirectories.map((directory): Workspace => ({
  ...(JSON.parse(read(`${directory}package.json`)) as Workspace),
  directory,
}))

export function workspaceOfFile(path: string): Workspace | undefined {
  return workspaces.find(({ directory }) => path.startsWith(directory))
}

export function workspaceOfSpecifier(specifier: string): Workspace | undefined {
  return workspaces.find(({ name }) => `${specifier}/`.startsWith(`${name}/`))
}

/** Returns the file that an import refers to. Undefined for a third-party package or an undeclared entry point. */
export function resolveImport(importer: string, specifier: string): string | undefined {
  if (specifier.startsWith('.')) return posix.join(posix.dirname(importer), specifier)
  const workspace = workspaceOfSpecifier(specifier)
  const target = workspace?.exports[`.${specifier.slice(workspace.name.length)}`]
  return workspace && target && posix.join(workspace.directory, target)
}
