/** Maps HTTP requests to the arguments of an operation, and its result to an HTTP response. */
import type { IncomingHttpHeaders, ServerResponse } from 'node:http'
import type { ParsedUrlQuery } from 'node:querystring'
import { SkeinError } from '../../base/errors.ts'
import type { EndpointSpec } from '../operation.ts'
import { invalid, oneOf, string, type Schema } from '../../base/schema.ts'
import { etagOf } from '../entries/client-versions-and-etags.ts'

/** Header names of the arguments that are passed in headers. */
export const headers: Readonly<Record<string, string>> = {
  agent: 'Skein-Agent',
  reason: 'Skein-Reason',
  ifNoneMatch: 'If-None-Match',
  idempotencyKey: 'Idempotency-Key',
  deadline: 'Skein-Deadline',
  lastEventId: 'Last-Event-ID',
}

/** The header forms of `basedOn`, for a write to one entry. */
const conditionHeaders: Readonly<Record<string, Schema>> = {
  'If-Match': { ...string, description: 'The same as `basedOn`: one ETag, or `*`.' },
  'If-None-Match': oneOf(['*'], 'The same as an empty `basedOn`: the entry must not exist.'),
}

/** The parts of a request that carry arguments. */
export interface IncomingRequest {
  readonly headers: IncomingHttpHeaders
  readonly params: Readonly<Record<string, string>>
  readonly query: ParsedUrlQuery
  readonly body: unknown
}

/** The location of one argument in a request. */
interface ArgumentLocation {
  readonly argument: string
  readonly in: 'path' | 'query' | 'header' | 'body'
  readonly name: string
  readonly schema: Schema
  readonly isRequired: boolean
}

export function methodOf({ http = '' }: EndpointSpec): 'GET' | 'PUT' | 'POST' | 'DELETE' {
  return http.slice(0, http.indexOf(' ')) as 'GET'
}

export function routePath({ http = '' }: EndpointSpec): string {
  return http.slice(http.indexOf(' ') + 1)
}

/** Returns where each argument of a route is passed. The schema of the body as a whole is built by `bodyOf`. */
export function argumentLocations(route: EndpointSpec): ArgumentLocation[] {
  const { properties, required } = route.parameters as unknown as {
    readonly properties: Readonly<Record<string, Schema>>
    readonly required: readonly string[]
  }
  const { names = {}, body = [] } = route
  return Object.entries(properties).flatMap(([argument, schema]): ArgumentLocation[] => {
    // `once` numbers a write within a stream session, and only Skein's packages, which use the stream, set the others.
    if (argument === 'once' || argument === 'allowReserved' || argument === 'allowRaces') return []
    const locate = (where: ArgumentLocation['in'], name: string): ArgumentLocation => {
      return { argument, in: where, name, schema, isRequired: required.includes(argument) }
    }
    const name = names[argument] ?? (argument === 'timeoutMs' ? 'timeout' : argument)
    if (routePath(route).includes(`{${name}}`)) return [locate('path', name)]
    const inBody = [body].flat().includes(argument) ? [locate('body', argument)] : []
    const header = headers[argument]
    if (header !== undefined) return [locate('header', header), ...inBody]
    if (argument === 'basedOn' && inBody.length === 0) {
      const inHeaders = Object.entries(conditionHeaders).map(([field, own]) => ({
        ...locate('header', field),
        schema: own,
      }))
      return [{ ...locate('query', name), schema: { ...string, description: schema['description'] } }, ...inHeaders]
    }
    return inBody.length > 0 ? inBody : [locate('query', name)]
  })
}

/** Returns a function that collects the arguments of a request. They are not checked yet. */
export function argumentReader(route: EndpointSpec): (request: IncomingRequest) => Readonly<Record<string, unknown>> {
  const locations = argumentLocations(route)
  const inPath = locations.filter((location) => location.in === 'path')
  const inHeaders = locations.filter((location) => location.in === 'header')
  const inQuery = new Map(
    locations.filter((location) => location.in === 'query').map((location) => [location.name, location]),
  )
  const inBody = new Set(locations.filter((location) => location.in === 'body').map(({ argument }) => argument))
  const lacksHeader = (name: string): boolean =>
    methodOf(route) !== 'GET' && !inHeaders.some(({ argument }) => argument === name)
  const [isUnconditional, isUnkeyed] = [lacksHeader('basedOn'), lacksHeader('idempotencyKey')]
  return ({ params, query, body, headers: sent }) => {
    const args: Record<string, unknown> = {}
    for (const { argument, name } of inPath) args[argument] = params[name]
    for (const name in query) {
      const location = inQuery.get(name)
      if (location === undefined) throw invalid(name, 'is not a parameter of this route')
      const value = query[name]
      args[location.argument] = name === 'basedOn' ? basedOnFromQuery(value) : fromQuery(value, location.schema)
    }
    for (const { argument, name, schema } of inHeaders) {
      const value = sent[name.toLowerCase()]
      if (value === undefined) continue
      if (argument === 'basedOn') args[argument] = basedOnFromHeader(name, value, args[argument])
      else if (schema['type'] === 'integer') args[argument] = fromQuery(value, schema)
      else args[argument] = name.startsWith('Skein-') ? decodeHeader(value, name) || undefined : value
    }
    if (isUnconditional && (sent['if-match'] ?? sent['if-none-match']) !== undefined) {
      throw new SkeinError(
        'invalid_argument',
        'this request does not support If-Match; a transaction takes basedOn in its body',
      )
    }
    if (isUnkeyed && sent['idempotency-key'] !== undefined)
      throw invalid('Idempotency-Key', 'is not supported by this route, so it would not prevent a second execution')
    if (typeof route.body === 'string') args[route.body] = body ?? undefined
    else if (body !== undefined) {
      if (typeof body !== 'object' || body === null || Array.isArray(body))
        throw invalid('the body', 'must be an object')
      for (const [name, value] of Object.entries(body)) {
        if (!inBody.has(name)) throw invalid(name, 'is not a field of this request body')
        args[name] = value
      }
    }
    return args
  }
}

/** A query gives one version as it is, and versions by key as a JSON object. */
function basedOnFromQuery(value: unknown): unknown {
  if (typeof value !== 'string' || !value.startsWith('{')) return value
  try {
    return JSON.parse(value)
  } catch {
    throw invalid('basedOn', 'must be a version, or a JSON object of versions by key')
  }
}

function basedOnFromHeader(name: string, value: unknown, earlier: unknown): unknown {
  if (earlier !== undefined)
    throw invalid(name, 'must be the only precondition: use basedOn, If-Match or If-None-Match')
  if (name === 'If-Match') return value
  if (value === '*') return ''
  throw invalid(name, 'must be * in a write')
}

/**
 * Coerces a query value to the schema's type. A malformed value is returned unchanged, for argument validation to
 * report.
 */
function fromQuery(value: unknown, { type }: Schema): unknown {
  if (type === 'array') return Array.isArray(value) ? value : [value]
  if (typeof value !== 'string') return value
  if (type === 'integer' && /^\d{1,16}$/.test(value)) return Number(value)
  if (type === 'boolean' && (value === 'true' || value === 'false')) return value === 'true'
  return value
}

/**
 * Decodes a percent-encoded header value. The encoding is needed because header values are ASCII, whereas agent names
 * may contain any character.
 */
export function decodeHeader(header: string | readonly string[], name: string): string {
  // Accept only printable ASCII. Node.js decodes other bytes as Latin-1, whatever encoding the client used.
  if (typeof header === 'string' && /^[ -~]*$/.test(header)) {
    try {
      return decodeURIComponent(header)
    } catch {
      // Invalid percent-encoding. Fall through to the error below.
    }
  }
  throw invalid(name, 'must be a single percent-encoded UTF-8 value')
}

interface ResultFields {
  readonly version?: unknown
  readonly unchanged?: true
  readonly created?: boolean
  readonly durable?: boolean
  readonly reached?: { readonly met?: boolean }
}

/** Sets status and ETag, and returns the body. */
export function toHttpResponse(response: ServerResponse, result: unknown): unknown {
  const { version, unchanged, created, durable, reached } = result as ResultFields
  // Set an ETag only for the version of an entry, which is the only kind of version with a digest after `~`.
  if (typeof version === 'string' && version.includes('~')) response.setHeader('etag', etagOf(version))
  if (unchanged === true) {
    response.statusCode = 304
    return undefined
  }
  if (created === true) response.statusCode = 201
  else if (durable === false || reached?.met === false) response.statusCode = 202
  return result
}
