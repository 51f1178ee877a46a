/**
 * Builds elements from templates. Any text may come from an agent and is therefore untrusted: for all elements and
 * attributes, control and bidirectional-formatting characters are made visible and very long strings are truncated.
 */
import htm from 'htm'
import { h, type ComponentChildren, type VNode } from 'preact'

/**
 * Maximum lengths of displayed strings. The default allows a long sentence. Text in a `<pre>` element may be longer,
 * because it shows the values of entries.
 */
const defaultMaxLength = 1_000
const maxValueLength = 65_536

/**
 * Matches invisible characters: control characters, bidirectional marks and zero-width characters. `sanitizeText`
 * exempts newline and tab.
 */
const invisible =
  /[\p{Cc}\p{Zl}\p{Zp}\u00ad\u061c\u115f\u180e\u200b\u200e\u200f\u202a-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb\u{e0000}-\u{e007f}]/gu

export function sanitizeText(text: string, length = defaultMaxLength): string {
  const truncated = text.length > length ? `${text.slice(0, length).replace(/[\ud800-\udbff]$/, '')}…` : text
  return truncated.replaceAll(invisible, (character) =>
    character === '\n' || character === '\t'
      ? character
      : `‹U+${(character.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, '0')}›`,
  )
}

/**
 * Attributes that are passed through unchanged: user input, URLs and SVG path data. None of them is rendered as text
 * content.
 */
const verbatimAttributes: ReadonlySet<string> = new Set(['value', 'href', 'd'])

type Properties = Readonly<Record<string, unknown>>

function element(type: string, properties: Properties | null, ...children: ComponentChildren[]): VNode {
  if (typeof type !== 'string') return h(type, properties, ...children)
  const safe = Object.entries(properties ?? {}).map(([name, value]) => [
    name,
    typeof value === 'string' && !verbatimAttributes.has(name) ? sanitizeText(value) : value,
  ])
  const length = type === 'pre' ? maxValueLength : defaultMaxLength
  return h(type, Object.fromEntries(safe), ...children.map((child) => sanitizeChild(child, length))) as VNode
}

function sanitizeChild(child: ComponentChildren, length: number): ComponentChildren {
  if (Array.isArray(child)) return child.map((item: ComponentChildren) => sanitizeChild(item, length))
  return typeof child === 'string' ? sanitizeText(child, length) : child
}

export const html = htm.bind(element as never) as (
  strings: TemplateStringsArray,
  ...values: readonly unknown[]
) => VNode
