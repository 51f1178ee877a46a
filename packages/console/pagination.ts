/** Pagination and keyboard navigation for long lists. */
import type { VNode } from 'preact'
import { useRef, useState } from 'preact/hooks'
import type { CallInput, CallName, CallParameters, ResponseOf } from '@skein/core/plugin'
import { html } from './html.ts'
import { useKeys } from './shortcuts.ts'
import { queryNode } from './connection.ts'
import { useLoaded, type Freshness, type Loaded } from './use-query.ts'

interface Paged<Result> extends Loaded<Result> {
  readonly refresh: () => void
  /** Goes to the previous page. Undefined on the first page. */
  readonly back: (() => void) | undefined
  /** Goes to the next page. Undefined on the last page. */
  readonly next: (() => void) | undefined
}

interface Page {
  readonly cursor?: string
}

/**
 * Loads one page of a list. Changing the arguments returns to the first page. The previous page stays visible until the
 * next has loaded. An undefined operation sends nothing.
 */
export function usePages<Name extends CallName>(
  operation: Name | undefined,
  args: CallInput<Name>,
  freshness: Freshness = {},
): Paged<ResponseOf<Name>> {
  const list = JSON.stringify([operation, args])
  const [position, setPosition] = useState<{ readonly list: string; readonly cursors: readonly string[] }>()
  const cursors = position?.list === list ? position.cursors : []
  const read = async (name: Name): Promise<ResponseOf<Name>> => {
    for (let cursor = cursors.at(-1); ;) {
      const page = await queryNode(name, ...([{ ...Object(args), cursor }] as unknown as CallParameters<Name>))
      const isEmpty = Object.values(page).every((field: unknown) => !Array.isArray(field) || field.length === 0)
      cursor = (page as Page).cursor
      // The node may return an empty page that still has a cursor. Skip such pages.
      if (!isEmpty || cursor === undefined) return page
    }
  }
  const loaded = useLoaded(`${list} ${cursors.at(-1)}`, operation && (() => read(operation)), freshness)
  const { cursor } = (loaded.value ?? {}) as Page
  const last = useRef<ResponseOf<Name>>(undefined)
  if (loaded.value !== undefined) last.current = loaded.value
  return {
    ...loaded,
    ...(last.current !== undefined && { value: last.current }),
    back: cursors.length === 0 ? undefined : () => setPosition({ list, cursors: cursors.slice(0, -1) }),
    next: cursor === undefined ? undefined : () => setPosition({ list, cursors: [...cursors, cursor] }),
  }
}

export function Pager({ data: { back, next } }: { readonly data: Paged<unknown> }): VNode | null {
  if (back === undefined && next === undefined) return null
  return html`<nav class="more" aria-label="Pages">
    <button type="button" class="btn" disabled=${back === undefined} onClick=${back}>Previous page</button>
    <button type="button" class="btn" disabled=${next === undefined} onClick=${next}>Next page</button>
  </nav>`
}

/** Binds `j` and `k` to move the focus through the links with the class `row-link`. Enter opens the focused one. */
export function useRowKeys(): void {
  const move = (step: number): void => {
    const links = [...document.querySelectorAll<HTMLElement>('main .row-link')]
    const index = links.findIndex((link) => link === document.activeElement)
    links[Math.max(0, Math.min(links.length - 1, index + step))]?.focus()
  }
  useKeys({
    j: { label: 'next row', press: () => move(1) },
    k: { label: 'previous row', press: () => move(-1) },
  })
}
