/**
 * Calls any operation by name, so that Skein's own clients need to know neither its path nor where its arguments go.
 */
import { SkeinError } from '../../../base/errors.ts'
import { authorship, writeParameters } from '../../common-parameters.ts'
import { anything, object, string } from '../../../base/schema.ts'
import { runOperationOverHttp, httpRoute, type Route } from '../route.ts'
import type { Registry } from '../../operation.ts'

export function callRoute(operations: Registry['operationsByName']): Route {
  return httpRoute({
    http: 'POST /v1/call/{operation}',
    body: 'args',
    summary:
      'Executes an operation by name, as [the stream](stream.md) does. The body is an object with its arguments.',
    permission: 'checked-inside',
    parameters: object({
      operation: string,
      'args?': { ...anything, type: 'object' },
      'agent?': authorship['agent?'],
      'deadline?': writeParameters['deadline?'],
    }),
    response: anything,
    codes: ['not_found'],
    respond(call, { operation: name, args: input, agent, deadline }) {
      const operation = operations.get(name)
      if (operation === undefined)
        throw new SkeinError('not_found', `there is no operation ${name}`, { operation: name })
      const { properties } = operation.parameters as unknown as { readonly properties: object }
      const args = {
        ...(agent !== undefined && 'agent' in properties && { agent }),
        ...(deadline !== undefined && 'deadline' in properties && { deadline }),
        ...(input as object | undefined),
      }
      return runOperationOverHttp(operation, call, args)
    },
  })
}
