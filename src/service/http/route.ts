/** HTTP routes: operations, plus routes that do not return JSON or need no token. */
import type { ServerResponse } from 'node:http'
import { authorize } from '../auth/authorize.ts'
import { executeOperation, type OperationCall, type EndpointSpec, type Operation } from '../operation.ts'
import { check, type Schema } from '../../base/schema.ts'
import type { EventStreams } from './server-sent-events.ts'
import { toHttpResponse } from './request-mapping.ts'

export interface HttpCall extends OperationCall {
  readonly events: EventStreams
  readonly response: ServerResponse
}

export interface Route extends EndpointSpec {
  readonly http: string
  /** The OpenAPI `operationId`, from which generated clients derive their function names. */
  readonly name?: string
  /** No token is required. For health probes, which reveal no content. */
  readonly open?: true
  /** The media type of the response, if it is not JSON. */
  readonly media?: string
  /**
   * Checks arguments and permissions, and handles the request. Returns the body, unless it has sent the headers itself.
   * The body is encoded as JSON, unless the route has set a content type: then it is a string, a buffer or a stream.
   */
  respond(call: HttpCall, args: Readonly<Record<string, unknown>>): unknown
}

/** Defines a route that is not an operation. */
export function httpRoute<Arguments>(
  definition: Omit<Route, 'respond'> & {
    readonly parameters: Schema<Arguments>
    respond(call: HttpCall, args: Arguments): unknown
  },
): Route {
  return {
    ...definition,
    respond(call, args) {
      check(definition.parameters, args)
      authorize(call.caller, definition.permission, args)
      return definition.respond(call, args as Arguments)
    },
  }
}

/** The route of an operation, if it has one. */
export function routesOf(operation: Operation): Route[] {
  const { http } = operation
  if (http === undefined) return []
  return [
    {
      ...operation,
      http,
      respond: async (call, args) => toHttpResponse(call.response, await runOperationOverHttp(operation, call, args)),
    },
  ]
}

export function runOperationOverHttp(
  operation: Operation,
  call: HttpCall,
  args: Readonly<Record<string, unknown>>,
): Promise<unknown> {
  return executeOperation(
    operation,
    call,
    args,
    operation.waits === undefined ? undefined : responseClosedSignal(call.response),
  )
}

/** Returns a signal that is aborted when the client disconnects or the response is complete. */
export function responseClosedSignal(response: ServerResponse): AbortSignal {
  const controller = new AbortController()
  response.once('close', () => controller.abort())
  return controller.signal
}
