/** Generates `docs/reference/worker.md` from the types that `skein/worker` exports, and from their comments. */
import { parseSync } from 'oxc-parser'
import { difference } from '../../src/tasks/drift/drift-types.ts'

/** In reading order. */
const parts: readonly (readonly [path: string, names: readonly string[]])[] = [
  ['packages/worker/worker.ts', ['TaskWorker', 'WorkOptions']],
  [
    'packages/worker/task-definition.ts',
    [
      'TaskOptions',
      'EffectOptions',
      'EffectPolicy',
      'UndoOptions',
      'AddOptions',
      'Callable',
      'Task',
      'QuestionOptions',
      'EffectResult',
    ],
  ],
  ['packages/worker/attempt.ts', ['Attempt', 'WaitOptions']],
  ['packages/worker/effect.ts', ['RejectedError']],
  ['packages/worker/reconciler/reconciler.ts', ['ReconcilerOptions', 'Reconciler', 'Plan', 'RepairDecision']],
  ['packages/worker/reconciler/adapter-interface.ts', ['ResourceAdapter', 'ListOptions', 'RepairAttempt']],
  ['packages/worker/reconciler/resource-types.ts', ['ObservedResource', 'Activity']],
]

interface Node {
  readonly type: string
  readonly start: number
  readonly end: number
  readonly [name: string]: unknown
}

interface Declaration extends Node {
  readonly id: { readonly name: string }
  readonly body: { readonly body: readonly Member[] }
}

interface Member extends Node {
  readonly key?: Node & { readonly name?: string }
  readonly accessibility?: string
  readonly value?: Node & { readonly body?: Node | null }
}

export async function workerSections(read: (path: string) => Promise<string>): Promise<string> {
  const sections: string[] = []
  for (const [path, names] of parts) {
    const source = await read(path)
    const { program, comments } = parseSync(path, source)
    /** Returns the comment that immediately precedes this offset, as one line. */
    const commentBefore = (start: number): string => {
      const comment = comments.findLast(({ end }) => end <= start)
      if (comment === undefined || source.slice(comment.end, start).trim() !== '') return ''
      return comment.value
        .replaceAll(/^\s*\*+ ?/gm, ' ')
        .replaceAll(/\s+/g, ' ')
        .trim()
    }
    const declarations = (program.body as unknown as readonly Node[]).flatMap((statement) => {
      const { declaration } = statement as unknown as { readonly declaration?: Declaration | null }
      return declaration?.id === undefined ? [] : [{ declaration, description: commentBefore(statement.start) }]
    })
    for (const name of names) {
      const exported = declarations.find(({ declaration }) => declaration.id.name === name)
      if (exported === undefined) throw new Error(`${path} exports no ${name}`)
      const { type, start, end } = exported.declaration
      if (type === 'TSTypeAliasDeclaration') {
        sections.push(`## ${name}\n\n${exported.description}\n\n\`${source.slice(start, end)}\`\n`)
        continue
      }
      const members = exported.declaration.body.body
        // The implementation signature of an overloaded method is omitted.
        .filter((member, at, all) => !isBodyOf(member, all[at - 1]))
        .map((member) => ({ description: commentBefore(member.start), signature: signatureOf(source, member) }))
        .filter(({ description, signature }) => signature !== undefined && !description.startsWith('@internal'))
      // An overload without a comment belongs to the one before it.
      const rows = members.map(
        ({ description, signature }) => `| \`${escaped(signature ?? '')}\` | ${escaped(description)} |\n`,
      )
      sections.push(
        `## ${name}\n\n${exported.description === '' ? '' : `${exported.description}\n\n`}| member | |\n| --- | --- |\n${rows.join('')}`,
      )
    }
  }
  return [...sections, differenceSection()].join('\n')
}

interface Property {
  readonly type?: string
  readonly enum?: readonly string[]
  readonly items?: Property
  readonly description?: string
}

/** `Difference` is derived from a schema, which has its descriptions. */
function differenceSection(): string {
  const { properties, required } = difference as unknown as {
    readonly properties: Readonly<Record<string, Property>>
    readonly required: readonly string[]
  }
  const typeOf = ({ type = '', enum: values, items }: Property): string => {
    if (values !== undefined) return values.map((value) => `'${value}'`).join(' | ')
    return items === undefined ? ({ integer: 'number', object: 'Fields' }[type] ?? type) : `${typeOf(items)}[]`
  }
  const rows = Object.entries(properties).map(([name, property]) => {
    const signature = `${name}${required.includes(name) ? '' : '?'}: ${typeOf(property)}`
    return `| \`${escaped(signature)}\` | ${escaped(property.description ?? '')} |\n`
  })
  const description = 'How a resource differs from its desired state. A `Drift` also has the `id` of the resource.'
  return `## Difference\n\n${description}\n\n| member | |\n| --- | --- |\n${rows.join('')}`
}

/** Returns a member's source without its body, or undefined if it is private. */
function signatureOf(source: string, member: Member): string | undefined {
  const { key, value } = member
  if (key?.type === 'PrivateIdentifier' || key?.name === 'constructor') return undefined
  const end = value?.body?.start ?? member.end
  const text = source.slice(member.start, end).replace(/^(?:override |readonly |async )+/, '')
  return text
    .replaceAll(/\/\*.*?\*\//gs, '')
    .replaceAll(/\s+/g, ' ')
    .replace(/[;,{ ]+$/, '')
    .trim()
}

function isBodyOf({ key, value }: Member, before: Member | undefined): boolean {
  return key?.name !== undefined && key.name === before?.key?.name && Boolean(value?.body) && !before.value?.body
}

function escaped(text: string): string {
  return text.replaceAll('|', '\\|')
}
