/** The tool for counters. Additions commute, so they need no earlier read, but a repeated one must be recognized. */
import { hash } from 'node:crypto'
import { SkeinError } from '../../base/errors.ts'
import { integer, object, string } from '../../base/schema.ts'
import { defaultToolSpace, dependsOn, tool, type Tool } from './tool.ts'

export const counterTools: readonly Tool[] = [
  tool({
    name: 'add_to_counter',
    access: 'add',
    description: 'Add to a counter, which starts at 0. A negative amount subtracts. Read it with get_record.',
    input: object({
      key: string,
      amount: integer,
      // Required, because a model learns that it needs a key only once the response is lost.
      idempotencyKey: {
        ...string,
        description: 'A unique name for this change, such as "ticket-81-bonus". A retry with it counts once',
      },
      'dependsOn?': dependsOn,
      'space?': string,
    }),
    async run(context, { key, amount, idempotencyKey: name, space = defaultToolSpace }) {
      const operation = { type: 'counter', op: 'incr', by: amount }
      // A model may give one name to the changes of several counters, as in a transfer.
      const idempotencyKey = hash('sha256', JSON.stringify([key, name]), 'base64')
      try {
        const { replayed } = await context.write('op', { space, key, operation, idempotencyKey })
        return replayed === true ? { alreadyAdded: amount } : { added: amount }
      } catch (error) {
        if (!(error instanceof SkeinError && error.code === 'idempotency_conflict')) throw error
        // The entries in `dependsOn` may have changed before a retry. Another key would then count the change twice.
        const advice = 'Unless that call was rejected, it has been counted: use a new key only for another change'
        throw new SkeinError(
          error.code,
          `an earlier call had this idempotencyKey, but other arguments or reads. ${advice}`,
        )
      }
    },
  }),
]
