/** Revokes signed tokens on every node. */
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { revocationSpace } from '../../base/reserved-keys.ts'
import { listOf, object, string } from '../../base/schema.ts'
import { checkName } from '../../crdt/handles/write-settings.ts'
import { revoke } from '../auth/revocations.ts'
import { timeoutMs } from '../common-parameters.ts'
import { operation } from '../operation.ts'

const defaultTimeoutMs = 5_000

export const signedTokenOperations = [
  operation({
    name: 'revokeJwt',
    http: 'POST /v1/jwt/revocations',
    body: ['tokenId', 'subject'],
    summary: 'Revokes one signed token, or all that an agent was issued so far, on every node.',
    permission: 'admin',
    repeat: 'never',
    parameters: object({
      'tokenId?': { ...string, description: 'The `jti` claim of the token.' },
      'subject?': { ...string, description: 'The agent in the `sub` claim. Tokens issued later are valid.' },
      'timeoutMs?': timeoutMs,
    }),
    response: object({
      unconfirmed: {
        ...listOf(string),
        description: 'The members that have not confirmed. They accept the tokens until the revocation reaches them.',
      },
    }),
    codes: ['invalid_argument', 'not_held'],
    async run(service, _caller, { tokenId: id, subject, timeoutMs: waitMs = defaultTimeoutMs }) {
      if ((id === undefined) === (subject === undefined))
        throw new SkeinError('invalid_argument', 'exactly one of tokenId and subject must be given')
      const name = checkName(id ?? subject, 'tokenId or subject', limits.agentBytes)
      const receipt = revoke(service.node, id === undefined ? { agent: name } : { id: name }, Date.now())
      await receipt.durable
      const space = service.node.replica.open(revocationSpace)
      const dots = Array.from(space.vector, ([origin, seq]) => ({ origin, seq }))
      try {
        // Unlike other waits, this one includes jobs, because they may accept tokens too.
        await service.node.whenReached(space, dots, { peers: 'all', timeoutMs: waitMs }, true)
        return { unconfirmed: [] }
      } catch (error) {
        if (!(error instanceof SkeinError && error.code === 'replication_timeout')) throw error
        return { unconfirmed: (error.details['missing'] as readonly string[]).map((node) => service.nameOf(node)) }
      }
    },
  }),
]
