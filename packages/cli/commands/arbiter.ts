/** Commands that check the arbiter of exclusive tasks and migrate the fleet to another one. */
import type { Examination } from '../../../src/node/arbiter/check.ts'
import type { ArbiterStatus } from '../../../src/node/fleet/checked-arbiter.ts'
import { UsageError, type CommandResult, type Call, type Command } from '../command.ts'

const checkTimeoutMs = 60_000

/**
 * Checks the arbiter from this process, with its credentials, so that it can be tested before any node is configured to
 * use it.
 */
async function checkLocally(call: Call, address: string): Promise<CommandResult> {
  const [{ randomUUID }, { examine }, { openPlace, placeOfArbiter }] = await Promise.all([
    import('node:crypto'),
    import('../../../src/node/arbiter/check.ts'),
    import('../../../src/node/arbiter/place.ts'),
  ])
  let location: ReturnType<typeof placeOfArbiter>
  try {
    location = placeOfArbiter(address)
  } catch (error) {
    throw new UsageError(`ADDRESS: ${(error as Error).message}`)
  }
  if (location.kind === 'node')
    throw new UsageError('ADDRESS: a node of the fleet is asked by others: leave out the address')
  const arbiter = await openPlace(location, { environment: call.environment, keyFile: call.text('key-file') })
  try {
    return formatCheck(location.name, await examine(arbiter, `check/${randomUUID()}`))
  } finally {
    if (Symbol.asyncDispose in arbiter) await arbiter[Symbol.asyncDispose]?.()
  }
}

function formatCheck(name: string, { fault, medianMs, slowestMs }: Examination, status?: ArbiterStatus): CommandResult {
  const data = { name, medianMs, slowestMs, ...(fault !== undefined && { fault }), ...(status && { status }) }
  if (fault !== undefined) {
    const text = `${name} cannot be the arbiter: ${fault}`
    return { data, text, note: 'Use storage with conditional writes, such as Amazon S3 or PostgreSQL.', yes: false }
  }
  const speed = `One write takes ${medianMs.toFixed(0)} ms, and the slowest took ${slowestMs.toFixed(0)} ms.`
  const text = `${name} can be the arbiter: it refused every second write.\n${speed}`
  if (status?.state !== 'closed') return { data, text }
  return { data, text, note: `This node must not use it: ${status.why ?? ''}.`, yes: false }
}

export const arbiterCommands: readonly Command[] = [
  {
    name: 'arbiter check',
    says: 'find out whether storage can be the arbiter of exclusive work',
    more: 'Writes an object several times at once, and measures how long a write takes. Without an address, the node examines its own arbiter. With one, this command does it, with the keys of its own environment: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or PGPASSWORD.',
    args: [{ name: 'ADDRESS', optional: true }],
    options: { 'key-file': { takes: 'FILE', help: 'Read the keys from this file, as `arbiterKeyFile` does.' } },
    examples: ['skein arbiter check', 'skein arbiter check s3://acme-skein/prod'],
    local: ({ args }) => args.length > 0,
    async run(call) {
      const [address] = call.args
      if (address !== undefined) return checkLocally(call, address)
      const result = await call.client().call('checkArbiter', {}, { timeoutMs: checkTimeoutMs })
      return formatCheck(result.status.name, result, result.status)
    },
  },
  {
    name: 'arbiter accept',
    says: 'make the storage that this node is set to the arbiter of the fleet',
    more: 'Needed after a move to another arbiter, a restored backup, or a loss of data. Set the new address on all nodes and restart them first. Exclusive work waits until this command. Tasks that a node had under the former arbiter are treated as attempts that may have acted. With --force, nodes that are away are not waited for: if one of them still uses the former arbiter, both may do the same task.',
    options: { force: { help: 'Do not wait for nodes that are away.' } },
    examples: ['skein arbiter accept'],
    async run(call) {
      const { status } = await call
        .client()
        .call('acceptArbiter', { force: call.has('force') }, { timeoutMs: checkTimeoutMs })
      return { data: status, text: `${status.name} is the arbiter of the fleet: exclusive work goes on` }
    },
  },
]
