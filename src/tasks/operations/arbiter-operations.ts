/** Operations that check and replace the arbiter of exclusive tasks. */
import { SkeinError } from '../../base/errors.ts'
import { arbiterCheckFields } from '../driver/arbiter/conditional-write-check.ts'
import { arbiterStatus, type VerifiedArbiter } from '../driver/arbiter/verified-arbiter.ts'
import { operation } from '../../service/operation.ts'
import { object, boolean } from '../../base/schema.ts'
import type { Service } from '../../service/service.ts'

function arbiterOf({ node }: Service): VerifiedArbiter {
  const { arbiter } = node.tasks
  if (arbiter !== undefined) return arbiter
  throw new SkeinError('misconfigured', 'this node has no arbiter: set `arbiter` (`skein up --arbiter`)')
}

export const arbiterOperations = [
  operation({
    name: 'checkArbiter',
    http: 'POST /v1/arbiter/check',
    summary: 'Checks that the arbiter rejects conflicting writes, and measures its write latency.',
    permission: 'admin',
    // It writes only a probe to the arbiter.
    repeat: 'read',
    parameters: object({}),
    response: object({ ...arbiterCheckFields, status: arbiterStatus }),
    codes: ['misconfigured', 'dependency_failed'],
    async run(service) {
      const arbiter = arbiterOf(service)
      return { ...(await arbiter.examine()), status: arbiter.status }
    },
  }),
  operation({
    name: 'acceptArbiter',
    http: 'POST /v1/arbiter/accept',
    summary:
      "Accepts this node's configured storage as the fleet's arbiter, after a migration, a restore from a backup, or data loss.",
    permission: 'admin',
    repeat: 'never',
    parameters: object({
      'force?': {
        ...boolean,
        description: 'Proceed even if a member is unreachable. It may still use the previous arbiter.',
      },
    }),
    response: object({ status: arbiterStatus }),
    codes: ['misconfigured', 'dependency_failed', 'replication_timeout'],
    async run(service, _caller, args) {
      const arbiter = arbiterOf(service)
      await arbiter.accept(args.force === true)
      return { status: arbiter.status }
    },
  }),
]
