/** Finds the handler of a request by its method and path. */
import { parse, type ParsedUrlQuery } from 'node:querystring'
import { SkeinError } from '../../base/errors.ts'

/** The target of a request, decoded. */
export interface RequestTarget {
  /** The path as the client sent it, for messages. */
  readonly path: string
  readonly segments: readonly string[]
  /** A name that is repeated has an array of values. */
  readonly query: ParsedUrlQuery
}

/** Decodes the target of a request, which a proxy may send as an absolute URL (RFC 9112, section 3.2.2). */
export function parseTarget(url: string): RequestTarget {
  const relative = url.replace(/^https?:\/\/[^/?#]+\/?/i, '/')
  const [path = ''] = relative.split('?', 1)
  if (!path.startsWith('/') || path.includes('#')) {
    throw new SkeinError('invalid_argument', 'the path must start with / and must not contain #')
  }
  const query = relative.slice(path.length + 1)
  // The query parser would keep invalid percent-encoding as literal text, so a listing could use the wrong prefix.
  decode(query, 'query')
  return {
    path,
    segments: path.split('/').map((segment) => decode(segment, 'path')),
    query: parse(query, '&', '=', { maxKeys: 0 }),
  }
}

function decode(text: string, part: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    throw new SkeinError('invalid_argument', `the ${part} is not percent-encoded UTF-8`)
  }
}

export interface Match<Handler> {
  readonly handler: Handler
  /** The route's path, with `:name` for each parameter. */
  readonly pattern: string
  readonly params: Readonly<Record<string, string>>
}

interface Entry<Handler> {
  readonly method: string
  readonly pattern: string
  readonly segments: readonly string[]
  readonly parameterCount: number
  readonly handler: Handler
}

const isParameter = (segment: string): boolean => segment.startsWith(':')

export class Router<Handler> {
  readonly #entries: Entry<Handler>[] = []

  /** In `path`, a segment `{name}` is a parameter, which matches any one segment. */
  add(method: string, path: string, handler: Handler): void {
    const pattern = path.replaceAll(/\{(\w+)\}/g, ':$1')
    if (this.#entries.some((entry) => entry.method === method && entry.pattern === pattern)) {
      throw new Error(`the route ${method} ${path} is declared twice`)
    }
    const segments = pattern.split('/')
    this.#entries.push({ method, pattern, segments, parameterCount: segments.filter(isParameter).length, handler })
  }

  find(method: string, { segments }: RequestTarget): Match<Handler> | undefined {
    const entry = this.#entriesAt(segments).find((candidate) => candidate.method === method)
    if (entry === undefined) return undefined
    const params = entry.segments.flatMap((own, at) =>
      isParameter(own) ? [[own.slice(1), segments[at]!] as const] : [],
    )
    return { handler: entry.handler, pattern: entry.pattern, params: Object.fromEntries(params) }
  }

  /** Returns the methods that the path has. */
  methodsOf({ segments }: RequestTarget): readonly string[] {
    return this.#entriesAt(segments).map(({ method }) => method)
  }

  /** As in OpenAPI, a fixed segment takes precedence over a parameter, whatever the method. */
  #entriesAt(segments: readonly string[]): readonly Entry<Handler>[] {
    const matches = this.#entries.filter(
      (entry) =>
        entry.segments.length === segments.length &&
        entry.segments.every((own, at) => own === segments[at] || isParameter(own)),
    )
    const fewest = Math.min(...matches.map(({ parameterCount }) => parameterCount))
    return matches.filter(({ parameterCount }) => parameterCount === fewest)
  }
}
