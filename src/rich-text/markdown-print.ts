/** Writes blocks as Markdown that `parseMarkdown` reads back as the same blocks. Each paragraph is one line. */
import { blockText, emptyParagraph, isSameMark, type Block, type Inline, type Mark } from './markdown-blocks.ts'
import { maxParsedCharacters, parseInlines } from './markdown-parse.ts'

const delimiters = { bold: '**', italic: '*', strike: '~~', code: '`' }
const tags = { bold: 'strong', italic: 'em', strike: 's', code: 'code' }
const alignments: Readonly<Record<string, string>> = { left: ':--', center: ':-:', right: '--:' }

/** Returns the Markdown of each block. */
export function printMarkdown(blocks: readonly Block[]): readonly string[] {
  let isAlternate = false
  return blocks.map((block, at) => {
    // Two lists in a row stay apart only if their markers differ.
    isAlternate = blocks[at - 1]?.kind === block.kind && !isAlternate
    return printBlock(block, isAlternate)
  })
}

function printBlock(block: Block, isAlternate: boolean): string {
  const { kind, setting, children, inlines } = block
  switch (kind) {
    case 'paragraph':
      return printInlines(inlines).replace(/^[#>+-]|(?<=^\d{1,9})[.)](?= |$)/, '\\$&') || emptyParagraph
    case 'heading':
      return `${'#'.repeat(Number(setting))} ${printInlines(inlines).replace(/#$/, '\\#')}`
    case 'codeBlock': {
      const code = blockText(block)
      const fence = '`'.repeat((code.match(/`+/g) ?? []).reduce((length, run) => Math.max(length, run.length + 1), 3))
      return `${fence}${setting ?? ''}\n${code}\n${fence}`
    }
    case 'horizontalRule':
      return '---'
    case 'blockquote':
      return `> ${printMarkdown(children).join('\n\n').replaceAll('\n', '\n> ')}`.replaceAll('\n> \n', '\n>\n')
    case 'bulletList':
    case 'taskList':
    case 'orderedList':
      return printMarkdown(children)
        .map((item, at) => {
          const marker =
            kind === 'orderedList' ? `${Number(setting) + at}${isAlternate ? ')' : '.'} ` : isAlternate ? '* ' : '- '
          return marker + item.replaceAll(/\n(?!\n)/g, `\n${' '.repeat(marker.length)}`)
        })
        .join('\n')
    case 'listItem':
    case 'taskItem': {
      const box = kind === 'listItem' ? '' : setting === true ? '[x] ' : '[ ] '
      const gapBefore = (part: string, at: number): string => (at === 1 && /^(?:-|1\.) /.test(part) ? '\n' : '\n\n')
      return printMarkdown(children)
        .map((part, at) => (at === 0 ? box : gapBefore(part, at)) + part)
        .join('')
    }
    case 'table': {
      const rule = (children[0]?.children ?? []).map((cell) => alignments[String(cell.setting)] ?? '---')
      return printMarkdown(children)
        .toSpliced(1, 0, `| ${rule.join(' | ')} |`)
        .join('\n')
    }
    case 'tableRow':
      return `| ${printMarkdown(children).join(' | ')} |`
    case 'tableCell':
      return printInlines(children[0]?.inlines ?? []).replaceAll('|', '\\|')
  }
}

/** Delimiters do not work at every position, as in `**bold **text`. The parser decides whether tags are needed. */
function printInlines(inlines: readonly Inline[]): string {
  const markdown = printRuns(inlines, false)
  if (inlines.every((inline) => inline.kind !== 'text' || inline.marks.length === 0)) return markdown
  const canCheck = markdown.length <= maxParsedCharacters && !inlines.some(needsCodeTag)
  return canCheck && JSON.stringify(parseInlines(markdown)) === JSON.stringify(inlines)
    ? markdown
    : printRuns(inlines, true)
}

function needsCodeTag(inline: Inline): boolean {
  return inline.kind === 'text' && inline.marks.at(-1)?.kind === 'code' && inline.text.includes('`')
}

function printRuns(inlines: readonly Inline[], usesTags: boolean): string {
  const parts: string[] = []
  const open: Mark[] = []
  const setMarks = (marks: readonly Mark[]): void => {
    while (open.at(-1)?.kind === 'code' || !open.every((mark) => marks.some((other) => isSameMark(mark, other))))
      parts.push(edgesOf(open.pop() as Mark, usesTags)[1])
    for (const mark of marks) {
      if (open.some((other) => isSameMark(mark, other))) continue
      if (mark.kind === 'link') parts.push((parts.pop() ?? '').replace(/!$/, '\\!'))
      parts.push(edgesOf(mark, usesTags)[0])
      open.push(mark)
    }
  }
  for (const inline of inlines) {
    setMarks(inline.kind === 'text' ? inline.marks : [])
    if (inline.kind === 'break') parts.push('<br>')
    else if (inline.kind === 'image') parts.push(`![${escapeText(inline.alt)}]${destination(inline.src, inline.title)}`)
    else parts.push(open.at(-1)?.kind === 'code' && !usesTags ? inline.text : escapeText(inline.text))
  }
  setMarks([])
  return parts.join('').replaceAll(/^\s|\s$/g, entityOf)
}

function edgesOf({ kind, target = '', title = '' }: Mark, usesTags: boolean): readonly [string, string] {
  if (kind === 'keep') return [`<span data-keep="${target}">`, '</span>']
  if (kind === 'link') return ['[', `]${destination(target, title)}`]
  return usesTags ? [`<${tags[kind]}>`, `</${tags[kind]}>`] : [delimiters[kind], delimiters[kind]]
}

function destination(url: string, title: string): string {
  const escaped = url.replaceAll(/[\\()<>`]|&(?=#?\w{1,32};)/g, '\\$&')
  const suffix = title === '' ? '' : ` "${escapeText(title).replaceAll('"', '\\"')}"`
  return `(${url.includes(' ') || url === '' ? `<${escaped}>` : escaped}${suffix})`
}

function escapeText(text: string): string {
  return text
    .replaceAll(/[\\*`[\]~]|<(?! )|&(?=#?\w{1,32};)|(?<![\p{L}\p{N}])_|_(?![\p{L}\p{N}])/gu, '\\$&')
    .replaceAll(/[\n\r]/g, entityOf)
}

function entityOf(character: string): string {
  return `&#${character.codePointAt(0)};`
}
