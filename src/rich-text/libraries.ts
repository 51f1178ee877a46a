/** Loads Yjs and markdown-it on first use, because most fleets have no texts. */
import type * as Markdown from 'markdown-it'
import type * as Yjs from 'yjs'
import { lazyModule } from '../base/lazy-module.ts'

export const yjs: () => typeof Yjs = lazyModule(() => import.meta.resolve('yjs'))

const markdownIt: () => typeof Markdown = lazyModule(() => import.meta.resolve('markdown-it'))

let loadedMarkdownParser: Markdown.MarkdownIt | undefined

/** CommonMark with tables and strikethrough, without the rules that would hide input: link definitions and HTML blocks. */
export function markdownParser(): Markdown.MarkdownIt {
  if (loadedMarkdownParser !== undefined) return loadedMarkdownParser
  const { default: create } = markdownIt()
  const parser = create({ html: true, maxNesting: 24 }).disable(['reference', 'html_block'])
  const isSafe = parser.validateLink.bind(parser)
  // URLs stay as they were written. Browsers ignore control characters in them, which could disguise `javascript:`.
  parser.normalizeLink = (url) => url
  parser.validateLink = (url) => isSafe(url) && !/\p{Cc}/u.test(url)
  return (loadedMarkdownParser = parser)
}
