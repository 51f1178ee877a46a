/**
 * Hash-based routing: `#/data/orders/order-1?at=...`. The route is in the fragment, so the console works under any path
 * prefix.
 */
import { signal, type Signal } from '@preact/signals'

export interface ScreenRoute {
  readonly screen: string
  readonly path: readonly string[]
  readonly query: Readonly<Record<string, string>>
}

export const route: Signal<ScreenRoute> = signal(read())
addEventListener('hashchange', () => (route.value = read()))

function read(): ScreenRoute {
  const [path = '', query = ''] = location.hash.replace(/^#\/?/, '').split('?')
  const [screen = '', ...rest] = path.split('/').map(decoded)
  return { screen: screen || 'overview', path: rest, query: Object.fromEntries(new URLSearchParams(query)) }
}

function decoded(part: string): string {
  try {
    return decodeURIComponent(part)
  } catch {
    return part
  }
}

/** Returns the past point in time that all screens show, or undefined for the present. */
export function pointInTime(): number | undefined {
  const at = Number(route.value.query['at'])
  return at > 0 && !Number.isNaN(new Date(at).getTime()) ? at : undefined
}

/** Builds a link to a screen at the same point in time. Undefined values are omitted from the query. */
export function to(path: readonly string[], query: Readonly<Record<string, string | undefined>> = {}): string {
  const parameters = Object.entries({ at: route.value.query['at'], ...query }).filter(
    (pair): pair is [string, string] => pair[1] !== undefined && pair[1] !== '',
  )
  const search = new URLSearchParams(parameters).toString()
  return `#/${path.map(encodeURIComponent).join('/')}${search && `?${search}`}`
}

export function go(href: string): void {
  location.hash = href
}

/** Updates the query of the current page, such as its filter, without adding to the browser's history. */
export function replaceQuery(query: Readonly<Record<string, string | undefined>>): void {
  const { screen, path, query: old } = route.value
  history.replaceState(null, '', to([screen, ...path], { ...old, ...query }))
  route.value = read()
}
