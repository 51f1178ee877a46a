/**
 * Calls any operation by name, so that Skein's own clients need to know neither its path nor where its arguments go.
 */
import { SkeinError } from '../../../base/errors.ts'
import { operationsByName } from '../../operations/all-operations.ts'
import { authorship } from '../../parameters.ts'
import { anything, object, string } from '../../../base/schema.ts'
import { runOperationOverHttp, httpRoute, type Route } from '../route.ts'

export const callRoutes: readonly Route[] = [
  httpRoute({
    http: 'POST /v1/call/{operation}',
    body: 'args',
    says: 'Carries out the operation with this name, as [the stream](stream.md) does. The body is the object with its arguments.',
    right: 'checked-inside',
    parameters: object({ operation: string, 'args?': { ...anything, type: 'object' }, 'agent?': authorship['agent?'] }),
    answer: anything,
    codes: ['not_found'],
    respond(call, { operation: name, args: input, agent }) {
      const operation = operationsByName.get(name)
      if (operation === undefined) throw new SkeinError('not_found', `there is no operation ${name}`, { name })
      const { properties } = operation.parameters as unknown as { readonly properties: object }
      const args = { ...(agent !== undefined && 'agent' in properties && { agent }), ...(input as object | undefined) }
      return runOperationOverHttp(operation, call, args)
    },
  }),
]
