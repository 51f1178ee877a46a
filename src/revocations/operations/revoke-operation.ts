/** Revokes an agent, or one token, on every node. */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { boolean, listOf, object, string } from '../../base/schema.ts'
import { checkName } from '../../handles/write-settings.ts'
import { timeoutMs } from '../../service/common-parameters.ts'
import { defaultTimeoutMs } from '../../service/entries/write-concern.ts'
import { operation } from '../../service/operation.ts'
import { RevocationRequests } from '../driver/revocation-requests.ts'

export const revocationOperations = [
  operation({
    name: 'revoke',
    http: 'POST /v1/revocations',
    body: ['subject', 'tokenId'],
    summary:
      'Revokes all tokens of an agent on every node, and ends its task leases, claims and reservations. With `tokenId`, revokes only that token.',
    permission: 'admin',
    repeat: 'never',
    parameters: object({
      'subject?': { ...string, description: 'The name of the agent. Tokens that are issued later are valid.' },
      'tokenId?': { ...string, description: "The id of a node's own token, or the `jti` claim of a signed one." },
      'timeoutMs?': timeoutMs,
    }),
    response: object({
      unconfirmed: {
        ...listOf(string),
        description: 'The members that have not confirmed. They may accept the tokens until they have caught up.',
      },
      'isUnknown?': {
        ...boolean,
        description: 'This node has seen no write by the agent, whose name may be misspelt.',
      },
    }),
    codes: ['invalid_argument'],
    async run(service, caller, { tokenId: id, subject, timeoutMs: waitMs = defaultTimeoutMs }) {
      if ((id === undefined) === (subject === undefined))
        throw new SkeinError('invalid_argument', 'exactly one of subject and tokenId must be given')
      // Revoking the secret would end nothing, and would copy it to every node.
      if (/^(?:skt1_|eyJ[\w-]+\.)/.test(id ?? subject ?? ''))
        throw new SkeinError('invalid_argument', 'that is a token itself: give the name of its agent, or its id')
      const name = checkName(id ?? subject, 'subject or tokenId', limits.agentBytes)
      const unconfirmed = await service.node
        .hooksOf(RevocationRequests)
        .revoke(id === undefined ? { agent: name } : { id: name }, {
          by: caller.agent,
          timeoutMs: waitMs,
          signal: service.closing,
        })
      const isUnknown = id === undefined && service.node.replica.shared.agents.find(name) === undefined
      return { unconfirmed, ...(isUnknown && { isUnknown }) }
    },
  }),
]
