/** The page `docs/reference/world.md`, made from the types that `skein/world` exports and from their comments. */
import { parseSync } from 'oxc-parser'

/** In the order in which a reader needs them. */
const parts: readonly (readonly [path: string, names: readonly string[]])[] = [
  ['packages/world/world.ts', ['World', 'WorkOptions']],
  [
    'packages/world/task.ts',
    [
      'TaskOptions',
      'EffectOptions',
      'Once',
      'UndoOptions',
      'AddOptions',
      'Callable',
      'Task',
      'QuestionOptions',
      'Made',
    ],
  ],
  ['packages/world/attempt.ts', ['Attempt']],
  ['packages/world/effect.ts', ['NotDone']],
  ['packages/world/reconciler.ts', ['ReconcilerOptions', 'Reconciler', 'Plan']],
  ['packages/world/system.ts', ['System', 'ListOptions']],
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

export async function worldSections(read: (path: string) => Promise<string>): Promise<string> {
  const sections: string[] = []
  for (const [path, names] of parts) {
    const source = await read(path)
    const { program, comments } = parseSync(path, source)
    /** The comment that ends before this place, in one line. */
    const before = (start: number): string => {
      const comment = comments.findLast(({ end }) => end <= start)
      if (comment === undefined || source.slice(comment.end, start).trim() !== '') return ''
      return comment.value
        .replaceAll(/^\s*\*+ ?/gm, ' ')
        .replaceAll(/\s+/g, ' ')
        .trim()
    }
    const found = (program.body as unknown as readonly Node[]).flatMap((statement) => {
      const { declaration } = statement as unknown as { readonly declaration?: Declaration | null }
      return declaration?.id === undefined ? [] : [{ declaration, says: before(statement.start) }]
    })
    for (const name of names) {
      const one = found.find(({ declaration }) => declaration.id.name === name)
      if (one === undefined) throw new Error(`${path} exports no ${name}`)
      const members = one.declaration.body.body
        // The last one of several signatures is for the compiler.
        .filter((member, at, all) => !isBodyOf(member, all[at - 1]))
        .map((member) => ({ says: before(member.start), shown: shownOf(source, member) }))
        .filter(({ says, shown }) => shown !== undefined && !says.startsWith('@internal'))
      // An overload without a comment belongs to the one before it.
      const rows = members.map(({ says, shown }) => `| \`${escaped(shown ?? '')}\` | ${escaped(says)} |\n`)
      sections.push(
        `## ${name}\n\n${one.says === '' ? '' : `${one.says}\n\n`}| member | |\n| --- | --- |\n${rows.join('')}`,
      )
    }
  }
  return sections.join('\n')
}

/** A member as its author wrote it, without its body. Undefined for one that is private. */
function shownOf(source: string, member: Member): string | undefined {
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
