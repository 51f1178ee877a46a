/** Runs application code in a simulated fleet, with the same handles as on a real node. */
import { SkeinError } from '../../src/base/errors.ts'
import { checkOptions } from '../../src/base/options.ts'
import type { Cells, CrdtType } from '../../src/crdt/type.ts'
import type { CustomRule } from '../../src/node/conflicts/custom-rules.ts'
import { checkDefinition, type SpaceDefinition } from '../../src/node/api/define-space.ts'
import type { SpaceSchemas } from '../../src/crdt/handles/schemas.ts'
import { EntryAccess, NodeHandles } from '../../src/node/api/embedded-handles.ts'
import { checkAll, stage, type Transaction } from '../../src/node/api/transaction.ts'
import type { Space } from '../../src/replica/space.ts'
import type { Host } from './sim/host.ts'
import type { Program, Writer } from './sim/program.ts'

export interface ProgramOptions<Schemas extends SpaceSchemas> {
  /** Schemas and rules, as `defineSpace` returns them. */
  readonly space?: SpaceDefinition<Schemas>
  /** The functions of rules of kind `custom`. The simulation calls them directly, not in a separate process. */
  readonly customRules?: readonly CustomRule[]
  /**
   * Called in a transaction for each write of the scenario. It may throw the rejections that applications must expect,
   * such as `claim_held`; the run then continues without that write.
   */
  readonly write: (space: Transaction<Schemas>, writer: Writer) => void
}

/** Creates a program for `runStory(story, { program })`. */
export function program<Schemas extends SpaceSchemas = SpaceSchemas>(options: ProgramOptions<Schemas>): Program {
  const { space: definition = {}, customRules = [], write } = checkOptions(options, ['space', 'customRules', 'write'])
  checkDefinition(definition)
  if (typeof write !== 'function') throw new SkeinError('invalid_argument', 'write is a function')
  const functionOf = (name: string, version: number): CustomRule | undefined =>
    customRules.find((rule) => rule.name === name && rule.version === version)
  return {
    rules: definition.rules,
    custom: {
      has: (name, version) => functionOf(name, version) !== undefined,
      run: (name, version, meetings) => meetings.map((meeting) => functionOf(name, version)?.run(meeting) === true),
    },
    write(change, space, writer, shortOf) {
      const short = new Map<string, SkeinError>()
      try {
        stage<void, Schemas>(space, change, (tx) => write(tx, writer), short)
      } finally {
        for (const key of short.keys()) shortOf(key)
      }
      if (definition.schema !== undefined) checkAll(change, definition.schema)
    },
  }
}

/**
 * Returns a read-only view of a space at one node of the run, for use by a checker. Returns undefined if the node is
 * down or does not replicate the space.
 */
export function spaceOf(host: Host, name: string): Transaction | undefined {
  const space = host.replica?.find(name)
  return space && new NodeHandles(new ReadOnlyAccess(space))
}

class ReadOnlyAccess extends EntryAccess {
  readonly #space: Space

  constructor(space: Space) {
    super()
    this.#space = space
  }

  cells(key: string, type: CrdtType): Cells {
    return this.#space.entry(key).cells(type.id)
  }

  nowMs(): number {
    return 0
  }

  run(): never {
    throw new SkeinError('invalid_argument', 'a checker only reads')
  }

  remove(): never {
    return this.run()
  }
}
