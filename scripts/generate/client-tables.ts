/** Generates what the clients and the command line must know about operations, and Python's errors and limits. */
import { errorTable } from '../../src/base/errors.ts'
import { limits, streamProtocol } from '../../src/base/limits.ts'
import { dependsOnAbsence, types } from '../../src/crdt/types/all-types.ts'
import type { RepeatKind } from '../../src/service/operation.ts'
import { notice, type GeneratedFile } from './generated-files.ts'
import { namedOperations, type NamedOperation } from './named-operations.ts'

/** The limits that a client checks before it sends, or by which it paces its requests. */
const clientLimits: readonly (keyof typeof limits)[] = [
  'agentBytes',
  'clientCharacters',
  'clientFrameBytes',
  'clientFrameCharacters',
  'clientRequests',
  'idempotencyKeyLength',
  'keyBytes',
  'pageItems',
  'presenceBytes',
  'presenceMs',
  'readBytes',
  'readCells',
  'reasonBytes',
  'requestBytes',
  'requestParts',
  'sessionResponses',
  'spaceNameBytes',
  'streamKeepaliveMs',
  'streamRequests',
  'streamRows',
  'streamWatches',
  'followerKeys',
  'transactOperations',
  'ttlMs',
  'valueBytes',
  'valueDepth',
  'waitMs',
  'watchBuffer',
]

const lineWidth = 120

export async function clientTables(): Promise<GeneratedFile[]> {
  const operations = await namedOperations()
  for (const operation of operations) checkRepetition(operation)
  return [
    { path: 'packages/client/generated-operations.ts', text: typeScriptTables(operations) },
    { path: 'clients/python/skein_client/_generated.py', text: pythonTables(operations) },
  ]
}

/** Throws if the rest of an operation's definition contradicts its `repeat`. */
export function checkRepetition(operation: NamedOperation): void {
  const { name, repeat, http } = operation
  const fail = (problem: string): never => {
    throw new Error(`operation ${name} ${problem}`)
  }
  if (http?.startsWith('GET ') === true && repeat !== 'read') fail("is a GET, so its repeat must be 'read'")
  if (repeat === 'numbered' && !takes(operation, 'once')) fail('is numbered, so it must take once')
  if (typeof repeat === 'object' && !takes(operation, repeat.argument)) fail(`has no argument ${repeat.argument}`)
  const isSentToAnyNode = repeat === 'read' || repeat === 'idempotent'
  if (isSentToAnyNode && (operation.applies !== undefined || takes(operation, 'once')))
    fail('writes to entries or takes once, so it must not be repeated on another node')
}

function takes({ parameters }: NamedOperation, argument: string): boolean {
  return argument in Object(parameters['properties'])
}

function hasDeadline(operation: NamedOperation): boolean {
  return takes(operation, 'once') && takes(operation, 'deadline')
}

function absenceDependentOperations(): (readonly [type: string, operations: readonly string[]])[] {
  return types
    .map(({ name, operations }) => [name, Object.keys(operations).filter((op) => dependsOnAbsence(name, op))] as const)
    .filter(([, names]) => names.length > 0)
}

/** Each kind is a constant of its own, so that a bundle contains only those that it uses. */
function typeScriptTables(operations: readonly NamedOperation[]): string {
  const set = (constant: string, description: string, matches: (operation: NamedOperation) => boolean): string => {
    const names = operations.filter(matches).map(({ name }) => `'${name}'`)
    const start = `export const ${constant}: ReadonlySet<unknown> = new Set([`
    const oneLine = `${start}${names.join(', ')}])`
    const lines = [start, ...names.map((name) => `  ${name},`), '])']
    return `/** ${description} */\n${oneLine.length <= lineWidth ? oneLine : lines.join('\n')}\n`
  }
  const is = (kind: RepeatKind) => (operation: NamedOperation) => operation.repeat === kind
  const conditions = operations.flatMap(({ name, repeat }) =>
    typeof repeat === 'string'
      ? []
      : [
          `  ['${name}', { argument: '${repeat.argument}', present: '${repeat.present}', absent: '${repeat.absent}' }],`,
        ],
  )
  const absenceDependent = absenceDependentOperations().map(
    ([type, names]) => `  ['${type}', ['${names.join("', '")}']],`,
  )
  const results = types.flatMap((type) =>
    Object.entries(type.operations).flatMap(([op, { result }]) =>
      result === undefined ? [] : `  ['${type.name} ${op}', '${result}'],`,
    ),
  )
  return [
    `// ${notice('the definitions of the operations')}\nimport type { ConditionalRepetition } from '@skein/core/plugin'\n`,
    set('reads', 'The operations that change no data.', is('read')),
    set('idempotentChanges', 'The changes that do no harm if two nodes both execute them.', is('idempotent')),
    set('numberedWrites', 'The writes that a node recognizes by their number in the session.', is('numbered')),
    set('sameNodeWrites', 'The writes that a node recognizes by their other arguments.', is('same-node')),
    '/** The changes whose repetition depends on an optional argument. */\n' +
      `export const conditionalChanges: ReadonlyMap<unknown, ConditionalRepetition> = new Map([\n${conditions.join('\n')}\n])\n`,
    set('writesWithDeadline', 'The writes that a node applies only until their `deadline`.', hasDeadline),
    '/** The operations of each CRDT type that are conditional, or otherwise depend on the absence of their entry. */\n' +
      `export const absenceDependentOperations: ReadonlyMap<string, readonly string[]> = new Map([\n${absenceDependent.join('\n')}\n])\n`,
    '/** The operations of CRDT types that have a result. See `TypeOperation.result`. */\n' +
      `export const resultKinds: ReadonlyMap<string, 'value' | 'total'> = new Map([\n${results.join('\n')}\n])\n`,
  ].join('\n')
}

function pythonTables(operations: readonly NamedOperation[]): string {
  const quote = (text: string): string => JSON.stringify(text)
  const rows = (lines: readonly string[]): string => lines.map((line) => `    ${line},`).join('\n')
  const fixed = operations.flatMap(({ name, repeat }) =>
    typeof repeat === 'string' ? [`${quote(name)}: ${quote(repeat)}`] : [],
  )
  const conditions = operations.flatMap(({ name, repeat }) =>
    typeof repeat === 'string'
      ? []
      : [`${quote(name)}: (${[repeat.argument, repeat.present, repeat.absent].map(quote).join(', ')})`],
  )
  const errors = Object.entries(errorTable).map(
    ([code, { retry, state, action }]) =>
      `${quote(code)}: ErrorInfo(\n        ${retry ? 'True' : 'False'},\n        ${quote(state)},\n        ${quote(action)},\n    )`,
  )
  const constants = clientLimits.map(
    (name) => `${name.replaceAll(/[A-Z]/g, '_$&').toUpperCase()}: Final = ${limits[name]}`,
  )
  return `# ${notice('the registries of operations, errors and limits')}
"""How requests may be repeated, what errors mean for a caller, and the limits that a client checks."""

from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

STREAM_PROTOCOL: Final = ${quote(streamProtocol)}

Repetition = Literal["read", "idempotent", "numbered", "same-node", "never"]
"""Where a request may be sent again after its response was lost.

A \`read\` and an \`idempotent\` change may go to any node. Only the node that received it recognizes a \`numbered\` write,
by \`once\` or its idempotency key, and a \`same-node\` write, by its other arguments.
"""

REPETITION: Final[Mapping[str, Repetition]] = {
${rows(fixed)}
}

CONDITIONAL_REPETITION: Final[Mapping[str, tuple[str, Repetition, Repetition]]] = {
${rows(conditions)}
}
"""An optional argument, the repetition of a request that has it, and that of one that does not."""

WRITES_WITH_DEADLINE: Final = frozenset({${operations
    .filter(hasDeadline)
    .map(({ name }) => quote(name))
    .join(', ')}})
"""The writes that a node applies only until their \`deadline\`."""

ABSENCE_DEPENDENT_OPERATIONS: Final[Mapping[str, set[str]]] = {
${rows(absenceDependentOperations().map(([type, names]) => `${quote(type)}: {${names.map(quote).join(', ')}}`))}
}
"""The operations of each CRDT type that are conditional, or otherwise depend on the absence of their entry."""


def repetition_of(operation: str, arguments: Mapping[str, object]) -> Repetition:
    """Says where a request may be sent again. An unknown operation, as of a third party's plugin, never is."""
    if operation in CONDITIONAL_REPETITION:
        argument, present, absent = CONDITIONAL_REPETITION[operation]
        return absent if arguments.get(argument) is None else present
    return REPETITION.get(operation, "never")


ErrorCode = Literal[
${rows(Object.keys(errorTable).map(quote))}
]


class ErrorInfo(NamedTuple):
    retry: bool
    """Whether the same call may succeed later."""
    state: str
    """The state in which the error leaves the data, such as \`unchanged\`."""
    action: str
    """What the user should do."""


ERRORS: Final[Mapping[str, ErrorInfo]] = {
${rows(errors)}
}
"""By code. A newer node may send a code that is not here."""

# The limits, which docs/reference/limits.md explains.
${constants.join('\n')}
`
}
