/** One-time codes for links that open a web page with a token. */
import { SkeinError } from '../../../base/errors.ts'
import { httpRoute, type Route } from '../route.ts'
import { object, string, integer } from '../../../base/schema.ts'

export const codeRoutes: readonly Route[] = [
  httpRoute({
    http: 'POST /v1/codes',
    summary:
      'Returns a single-use login code, valid for one minute, that can be exchanged for the token of this request. It is safe to put in a link.',
    permission: 'checked-inside',
    parameters: object({}),
    response: object({ code: string, validMs: integer }),
    codes: [],
    respond({ service, caller, response }) {
      const [, token] = /^Bearer +(\S+)$/i.exec(response.req.headers.authorization ?? '') ?? []
      if (token === undefined) throw new SkeinError('invalid_argument', 'this request has no token')
      return service.codes.create(caller.id, token)
    },
  }),
  httpRoute({
    http: 'POST /v1/codes/redeem',
    body: ['code'],
    summary: 'Exchanges a login code for its token. This request needs no token.',
    open: true,
    permission: 'checked-inside',
    parameters: object({ code: string }),
    response: object({ token: string }),
    codes: ['unauthenticated'],
    respond: ({ service }, { code }) => ({ token: service.codes.redeem(code) }),
  }),
]
