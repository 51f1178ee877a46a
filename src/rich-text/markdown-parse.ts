/** Converts the tokens of markdown-it to blocks. Where the parser would drop content, this throws instead. */
import type { Token } from 'markdown-it'
import { SkeinError } from '../base/errors.ts'
import { markdownParser } from './libraries.ts'
import {
  addText,
  blockOf,
  checkMarkCount,
  emptyParagraph,
  markdownError,
  runsOf,
  type Block,
  type Inline,
  type Mark,
} from './markdown-blocks.ts'

/** Limits on one call of the parser. A list takes two levels. */
export const maxParsedCharacters = 200_000
const maxLevel = 20
const maxTokens = 30_000
const charactersPerToken = 50

const marksByTag: ReadonlyMap<string, Mark['kind']> = new Map([
  ['strong', 'bold'],
  ['em', 'italic'],
  ['s', 'strike'],
  ['code', 'code'],
  ['a', 'link'],
  ['span', 'keep'],
])

export function parseMarkdown(markdown: string): readonly Block[] {
  if (markdown.length > maxParsedCharacters) throw tooLong()
  const lines = markdown.split(/\r\n?|\n/)
  // The parser pads short rows, so that a small table can have very many cells.
  const tokens: Token[] = []
  tokens.push = (token: Token): number => {
    if (tokens.length === maxTokens) throw tooLong()
    if (token.level > maxLevel) throw markdownError('the lists or quotes are nested too deeply')
    return Array.prototype.push.call(tokens, token)
  }
  markdownParser().block.parse(lines.join('\n'), markdownParser(), {}, tokens)
  return new BlockReader(tokens, lines).readBlocks()
}

class BlockReader {
  readonly #tokens: readonly Token[]
  readonly #lines: readonly string[]
  #at = 0
  #inlineCost = 0

  constructor(tokens: readonly Token[], lines: readonly string[]) {
    this.#tokens = tokens
    this.#lines = lines
  }

  /** Reads up to and including the token that closes the current container. */
  readBlocks(): readonly Block[] {
    const blocks: (Block | readonly Block[])[] = []
    for (
      let token = this.#tokens[this.#at++];
      token !== undefined && token.nesting !== -1;
      token = this.#tokens[this.#at++]
    )
      blocks.push(this.#read(token))
    return blocks.flat()
  }

  #read(token: Token): Block | readonly Block[] {
    switch (token.type) {
      case 'inline':
        return blockOf('paragraph', {
          inlines: token.content === emptyParagraph ? [] : this.#readInlines(token.content),
        })
      case 'heading_open':
        return blockOf('heading', { setting: Number(token.tag[1]), inlines: this.readBlocks()[0]?.inlines ?? [] })
      case 'fence':
      case 'code_block': {
        const inlines: Inline[] = []
        addText(inlines, token.content.replace(/\n$/, ''), [])
        return blockOf('codeBlock', { setting: token.info.trim() || undefined, inlines })
      }
      case 'hr':
        return blockOf('horizontalRule')
      case 'blockquote_open': {
        const children = this.readBlocks()
        return blockOf('blockquote', { children: children.length > 0 ? children : [blockOf('paragraph')] })
      }
      case 'bullet_list_open':
        return runsOf(this.readBlocks(), ({ kind }) => kind).map(([kind, children]) =>
          blockOf(kind === 'taskItem' ? 'taskList' : 'bulletList', { children }),
        )
      case 'ordered_list_open':
        return blockOf('orderedList', { setting: Number(token.attrGet('start') ?? 1), children: this.readBlocks() })
      case 'list_item_open':
        return this.#readItem(token)
      case 'table_open':
        return blockOf('table', { children: this.readBlocks() })
      case 'tr_open':
        return this.#readRow(token)
      case 'th_open':
      case 'td_open':
        return blockOf('tableCell', { setting: attribute(token, 'style').split(':')[1], children: this.readBlocks() })
      default:
        return this.readBlocks()
    }
  }

  #readInlines(markdown: string): readonly Inline[] {
    const inlines = parseInlines(markdown)
    this.#inlineCost += inlines.length
    // One long link can span very many runs.
    for (const { target = '', title = '' } of inlines.flatMap((inline) => (inline.kind === 'text' ? inline.marks : [])))
      this.#inlineCost += (target.length + title.length) / charactersPerToken
    if (this.#inlineCost > maxTokens) throw tooLong()
    return inlines
  }

  #readItem({ markup }: Token): Block {
    const mayBeTask = '-*+'.includes(markup) && this.#tokens[this.#at]?.type === 'paragraph_open'
    const first = this.#tokens[this.#at + 1] as Token
    const box = mayBeTask ? /^\[([ xX])\](?: +|$)/.exec(first.content) : null
    if (box !== null) first.content = first.content.slice(box[0].length)
    const blocks = this.readBlocks()
    // Editors require an item to begin with a paragraph.
    const children = blocks[0]?.kind === 'paragraph' ? blocks : [blockOf('paragraph'), ...blocks]
    return box === null ? blockOf('listItem', { children }) : blockOf('taskItem', { setting: box[1] !== ' ', children })
  }

  #readRow({ map }: Token): Block {
    const isHeader = this.#tokens[this.#at]?.type === 'th_open'
    const children = this.readBlocks()
    const line = this.#lines[map?.[0] ?? 0] as string
    const excess = line
      .replace(/^[\s>]*\|/, '')
      .split(/(?<!\\)\|/)
      .slice(children.length)
    if (!isHeader && excess.join('').trim() !== '')
      throw markdownError('a table row has more cells than its header: add a column, or write | as \\|')
    return blockOf('tableRow', { children })
  }
}

/** HTML is literal text, except for the tags that `printMarkdown` writes. */
export function parseInlines(markdown: string): readonly Inline[] {
  const inlines: Inline[] = []
  const marks: Mark[] = []
  const toggle = (tag: string, isClosing: boolean, details?: Omit<Mark, 'kind'>): boolean => {
    const kind = marksByTag.get(tag)
    if (kind === undefined) return false
    checkMarkCount(marks.length)
    if (!isClosing) return marks.push({ kind, ...details }) > 0
    const at = marks.findLastIndex((mark) => mark.kind === kind)
    return at >= 0 && marks.splice(at, 1).length > 0
  }
  const readTag = (html: string): boolean => {
    if (/^<br ?\/?>$/.test(html)) return inlines.push({ kind: 'break' }) > 0
    const [, target] = /^<span data-keep="([\w-]+)">$/.exec(html) ?? []
    if (target !== undefined) return toggle('span', false, { target })
    return /^<(?:\/span|\/?(?:strong|em|s|code))>$/.test(html) && toggle(html.replaceAll(/\W/g, ''), html[1] === '/')
  }
  for (const token of markdownParser().parseInline(markdown, {})[0]?.children ?? []) {
    const { type, content } = token
    const title = attribute(token, 'title')
    if (type === 'link_open') toggle('a', false, { target: attribute(token, 'href'), title })
    else if (token.nesting !== 0) toggle(token.tag, token.nesting === -1)
    else if (type === 'hardbreak') inlines.push({ kind: 'break' })
    else if (type === 'code_inline') addText(inlines, content, [...marks, { kind: 'code' }])
    else if (type === 'image') {
      if (marks.some(({ kind }) => kind === 'link')) throw markdownError('an image must not be inside a link')
      const alt = (token.children ?? []).map((child) => child.content).join('')
      inlines.push({ kind: 'image', src: attribute(token, 'src'), alt, title })
    } else if (type !== 'html_inline' || !readTag(content))
      addText(inlines, type === 'softbreak' ? ' ' : content, marks)
  }
  return inlines
}

function attribute(token: Token, name: string): string {
  return String(token.attrGet(name) ?? '')
}

function tooLong(): SkeinError {
  return new SkeinError(
    'too_large',
    'the Markdown, with the blocks that it changes, is too long for one edit: write it in parts',
  )
}
