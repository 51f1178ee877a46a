/** Builds the OpenAPI document from the routes. The server checks requests with the same schemas. */
import type { ErrorCode } from '../../base/errors.ts'
import { problem, statusOf } from '../problem-details.ts'
import { methodOf, routePath, argumentLocations } from './request-mapping.ts'
import type { Route } from './route.ts'
import { types } from '../../crdt/types/all-types.ts'
import { limits } from '../../base/limits.ts'
import { object, type Schema } from '../../base/schema.ts'

/** Errors that every route may return, besides its own. */
const commonCodes: readonly ErrorCode[] = [
  'invalid_argument',
  'unauthenticated',
  'forbidden',
  'rate_limited',
  'closed',
  'evicted',
]

const openCodes: readonly ErrorCode[] = ['invalid_argument', 'forbidden', 'too_large']
const spaceCodes: readonly ErrorCode[] = ['not_held', 'catching_up']
const bodyCodes: readonly ErrorCode[] = ['too_large', 'unsupported_media']

/** The error codes of a route, grouped by HTTP status. */
export function codesOf(route: Route): Map<number, ErrorCode[]> {
  const common = route.open === true ? openCodes : commonCodes
  const hasSpace = 'space' in Object(route.parameters['properties'])
  const codes = new Set([
    ...common,
    ...(hasSpace ? spaceCodes : []),
    ...(route.body === undefined ? [] : bodyCodes),
    ...route.codes,
  ])
  return Map.groupBy(codes, (code) => statusOf[code] ?? 500)
}

export function openApi(routes: readonly Route[], version: string): Readonly<Record<string, unknown>> {
  const paths: Record<string, Record<string, unknown>> = {}
  const components = new Components()
  for (const route of routes) {
    const methods = (paths[routePath(route)] ??= {})
    methods[methodOf(route).toLowerCase()] = operationOf(route, components)
  }
  return {
    openapi: '3.1.0',
    info: {
      title: 'Skein node API',
      version,
      description:
        'Replicated state for agent fleets. Names in paths are percent-encoded; keys and space names may contain any character.',
    },
    servers: [{ url: '/' }],
    paths,
    components: {
      schemas: { Problem: problem, ...components.schemas },
      securitySchemes: {
        token: { type: 'http', scheme: 'bearer', description: 'A token of this node (skt1_...), or a JWT.' },
      },
    },
  }
}

/** Named schemas, from which generated clients derive their type names. */
class Components {
  readonly schemas: Record<string, Schema> = {}

  /**
   * Registers a schema. Its `title` takes precedence over `defaultName`. Nested schemas with a title become components
   * too.
   */
  named(defaultName: string, schema: Schema, isRequest = false): Schema {
    const { title: name = defaultName } = schema as { readonly title?: string }
    this.schemas[name] ??= this.#convertChildren(schema, isRequest) as Schema
    return { $ref: `#/components/schemas/${name}` }
  }

  #convertChildren(schema: unknown, isRequest: boolean): unknown {
    if (Array.isArray(schema)) return schema.map((item) => this.#convert(item, isRequest))
    if (typeof schema !== 'object' || schema === null) return schema
    const parts = Object.entries(schema).map(([keyword, part]) => {
      const converted = this.#convert(part, isRequest)
      return [
        keyword,
        isRequest && isFreeString(part) ? { ...constraintsByName[keyword], ...(converted as object) } : converted,
      ] as const
    })
    return { ...(isInteger(schema as Schema) && safeInteger), ...Object.fromEntries(parts) }
  }

  #convert(part: unknown, isRequest: boolean): unknown {
    const { title } = (part ?? {}) as { readonly title?: unknown }
    return typeof title === 'string'
      ? this.named(title, part as Schema, isRequest)
      : this.#convertChildren(part, isRequest)
  }
}

const nonEmpty = { minLength: 1 }
/** Constraints that the server enforces on every argument with one of these names. */
const constraintsByName: Readonly<Record<string, Schema>> = {
  space: { ...nonEmpty, maxLength: limits.spaceNameBytes },
  key: { ...nonEmpty, maxLength: limits.keyBytes },
  agent: { ...nonEmpty, maxLength: limits.agentBytes },
  reason: { ...nonEmpty, maxLength: limits.reasonBytes },
  node: { pattern: '^[0-9a-f]{16}$' },
  op: nonEmpty,
  budget: { ...nonEmpty, maxLength: limits.keyBytes },
  type: { enum: types.map(({ name }) => name) },
}
/** Headers hold ASCII. Other characters are percent-encoded UTF-8. */
const percentEncoded = {
  pattern: '^([ -$&-~]|%[2-7][0-9A-F]|%(C[2-9A-F]|D[0-9A-F]|E[1-9A-C]%[89AB][0-9A-F])%[89AB][0-9A-F])*$',
}

/** Reports whether a schema describes a free-form string rather than an enum. */
function isFreeString(schema: unknown): boolean {
  const { type, enum: names } = (schema ?? {}) as Schema
  return type === 'string' && names === undefined
}
const isInteger = (schema: Schema): boolean => schema['type'] === 'integer'
/**
 * The range of integer arguments. The server rejects integers outside it, because JSON numbers cannot represent them
 * exactly.
 */
const safeInteger = { format: 'int64', minimum: Number.MIN_SAFE_INTEGER, maximum: Number.MAX_SAFE_INTEGER }

/** Returns the route's name, or derives one such as `getHealthz` for `GET /healthz`. */
function nameOf(route: Route): string {
  const words =
    route.http
      .replaceAll(/\{\w+\}|v1/g, '')
      .toLowerCase()
      .match(/\w+/g) ?? []
  return route.name ?? words.map((word, at) => (at === 0 ? word : capitalized(word))).join('')
}

function capitalized(name: string): string {
  return name.charAt(0).toUpperCase() + name.slice(1)
}

interface Response {
  readonly description: string
  readonly content?: object
}

function operationOf(route: Route, components: Components): Readonly<Record<string, unknown>> {
  const { summary, response, media = 'application/json', statuses = {}, open } = route
  const { description = 'The response.' } = response as { readonly description?: string }
  const name = nameOf(route)
  // Not `…Response`: oapi-codegen declares a type of that name for each operation.
  const content = { [media]: { schema: components.named(`${capitalized(name)}Output`, response) } }
  const responses: Record<string, Response> = { 200: { description, content } }
  for (const [status, meaning] of Object.entries(statuses)) {
    responses[status] = { description: meaning, ...(status !== '304' && { content }) }
  }
  for (const [status, codes] of codesOf(route)) {
    const existing = responses[status]
    const names = codes.map((code) => `\`${code}\``).join(', ')
    responses[status] = {
      description: existing === undefined ? names : `${existing.description} Or ${names}.`,
      content: {
        ...existing?.content,
        'application/problem+json': { schema: { $ref: '#/components/schemas/Problem' } },
      },
    }
  }
  const locations = argumentLocations(route)
  const isInBody = (argument: string): boolean =>
    locations.some((location) => location.in === 'body' && location.argument === argument)
  return {
    operationId: name,
    summary,
    security: open === true ? [] : [{ token: [] }, {}],
    parameters: locations
      .filter((location) => location.in !== 'body')
      .map(({ in: where, argument, name, schema, isRequired }) => ({
        name,
        in: where,
        required: isRequired && !isInBody(argument),
        ...(schema['description'] !== undefined && { description: schema['description'] }),
        schema: parameterSchema(argument, name, schema),
      })),
    ...(route.body !== undefined && { requestBody: bodyOf(route, components) }),
    responses,
  }
}

function bodyOf(route: Route, components: Components): object {
  const fields = argumentLocations(route).filter((location) => location.in === 'body')
  const inBody = fields.map((field) => [field.isRequired ? field.name : `${field.name}?`, field.schema] as const)
  const objectSchema = { ...route.parameters, ...object(Object.fromEntries(inBody)) }
  const schema = typeof route.body === 'string' ? fields[0]?.schema : objectSchema
  const ref = components.named(`${capitalized(nameOf(route))}Body`, schema ?? {}, true)
  return { required: fields.some(({ isRequired }) => isRequired), content: { 'application/json': { schema: ref } } }
}

/** Returns the schema of an argument in the path, query or a header, where integers consist of digits only. */
function parameterSchema(argument: string, name: string, schema: Schema): Schema {
  if (isInteger(schema)) return { ...safeInteger, minimum: 0, ...schema }
  // Do not promise a length that the request line cannot hold.
  const { maxLength, ...unbounded } = schema
  return {
    ...(name.startsWith('Skein-') ? percentEncoded : isFreeString(schema) && constraintsByName[argument]),
    ...(Number(maxLength) > limits.httpHeaderBytes ? unbounded : schema),
  }
}
