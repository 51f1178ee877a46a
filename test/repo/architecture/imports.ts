/** Extracts the imports of a source file from its syntax tree. */

import { type Argument, type Expression, type ParseResult, Visitor } from 'oxc-parser'

export interface Import {
  readonly specifier: string
  /** Position in the source text. */
  readonly offset: number
  /** Erased at run time. */
  readonly typeOnly: boolean
}

/** Returns the static, dynamic and type imports, `require` calls and worker URLs that have a constant specifier. */
export function findImports({ program }: ParseResult): Import[] {
  const imports: Import[] = []
  const add = (offset: number, source: Argument | null | undefined, typeOnly = false): void => {
    const specifier = constantString(source)
    if (specifier !== undefined) imports.push({ specifier, offset, typeOnly })
  }
  new Visitor({
    ImportDeclaration: (node) => add(node.start, node.source, node.importKind === 'type'),
    ExportNamedDeclaration: (node) => add(node.start, node.source, node.exportKind === 'type'),
    ExportAllDeclaration: (node) => add(node.start, node.source, node.exportKind === 'type'),
    ImportExpression: (node) => add(node.start, node.source),
    TSImportType: (node) => add(node.start, node.source, true),
    TSExternalModuleReference: (node) => add(node.start, node.expression),
    CallExpression({ start, callee, arguments: [source] }) {
      if (isIdentifier(callee.type === 'MemberExpression' ? callee.object : callee, 'require')) add(start, source)
    },
    // `new URL('./worker.ts', import.meta.url)` refers to the entry point of a worker or child process.
    NewExpression({ start, callee, arguments: [source, base] }) {
      const isModuleRelative = base?.type === 'MemberExpression' && base.object.type === 'MetaProperty'
      if (isIdentifier(callee, 'URL') && isModuleRelative && constantString(source)?.endsWith('.ts')) add(start, source)
    },
  }).visit(program)
  return imports
}

function isIdentifier(node: Expression, name: string): boolean {
  return node.type === 'Identifier' && node.name === name
}

function constantString(node: Argument | null | undefined): string | undefined {
  if (node?.type === 'Literal' && typeof node.value === 'string') return node.value
  if (node?.type !== 'TemplateLiteral' || node.expressions.length > 0) return undefined
  return node.quasis[0]?.value.cooked ?? undefined
}
