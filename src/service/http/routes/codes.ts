/** One-time codes for links that open a web page with a token. */
import { SkeinError } from '../../../base/errors.ts'
import { httpRoute, type Route } from '../route.ts'
import { object, string, integer } from '../../../base/schema.ts'

export const codeRoutes: readonly Route[] = [
  httpRoute({
    http: 'POST /v1/codes',
    says: 'Returns a code that stands for the token of this request: once, and for a minute. A link may hold it.',
    right: 'checked-inside',
    parameters: object({}),
    answer: object({ code: string, validMs: integer }),
    codes: [],
    respond({ service, caller, reply }) {
      const [, token] = /^Bearer +(\S+)$/i.exec(reply.request.headers.authorization ?? '') ?? []
      if (token === undefined) throw new SkeinError('invalid_argument', 'this request has no token')
      return service.codes.make(caller.id, token)
    },
  }),
  httpRoute({
    http: 'POST /v1/codes/redeem',
    body: ['code'],
    says: 'Returns the token that a code stands for. This request needs no token.',
    open: true,
    right: 'checked-inside',
    parameters: object({ code: string }),
    answer: object({ token: string }),
    codes: ['unauthenticated'],
    respond: ({ service }, { code }) => ({ token: service.codes.redeem(code) }),
  }),
]
