/** Runs application code in a simulated fleet, with the same handles as on a real node. */
import { SkeinError } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import { shortfallsOf } from '@skein/core/budgets/node'
import {
  checkAll,
  checkDefinition,
  EntryAccess,
  entryVersion,
  isConditionalOperation,
  keepWhole,
  NodeHandles,
  noteConditionalWrites,
  stage,
  type PlannedOperation,
  type Space,
  type TypeExtension,
} from '@skein/core/simulator'
import type { SpaceDefinition, SpaceSchemas, Transaction } from '@skein/core'
import { extensionOf } from './sim/conditional-writes.ts'
import type { Host } from './sim/node-driver.ts'
import type { Program, Writer } from './sim/program-interface.ts'

export interface ProgramOptions<Schemas extends SpaceSchemas> {
  /** Schemas and rules, as `defineSpace` returns them. */
  readonly space?: SpaceDefinition<Schemas>
  /**
   * Called in a transaction for each write of the scenario. It may throw the rejections that applications must expect,
   * such as `claim_held`; the run then continues without that write. If it reads, takes a claim or creates a budget, it
   * is called again in its turn.
   */
  readonly write: (space: Transaction<Schemas>, writer: Writer) => void
}

/** Creates a program for `runScenario(scenario, { program })`. */
export function program<Schemas extends SpaceSchemas = SpaceSchemas>(options: ProgramOptions<Schemas>): Program {
  const { space: definition = {}, write } = checkOptions(options, ['space', 'write'])
  checkDefinition(definition)
  if (typeof write !== 'function') throw new SkeinError('invalid_argument', 'write must be a function')
  return {
    rules: definition.rules,
    schemas: definition.jsonSchemas,
    write(change, space, writer, requestRights) {
      const rejections: unknown[] = []
      const operations: PlannedOperation[] = []
      const read = new Set<string>()
      try {
        stage<void, Schemas>(
          {
            space,
            change,
            rejections,
            trace: { read, operations },
            extensionOf,
            checkRecord: (key, args, entry) => definition.jsonSchemas?.checkUnset(key, args, entry),
          },
          (tx) => write(tx, writer),
        )
      } finally {
        for (const key of shortfallsOf(rejections).keys()) requestRights(key)
      }
      keepWhole(change)
      if (definition.schemas !== undefined) checkAll(change, definition.schemas)
      if (read.size === 0)
        return operations.some(({ type, op }) => isConditionalOperation(type, op)) ? { operations } : undefined
      const versions = Object.fromEntries(Array.from(read, (key) => [key, entryVersion(space.entry(key))]))
      noteConditionalWrites(change, versions, (key) => space.entry(key))
      return { operations: [], announced: [...read, ...operations.map(({ key }) => key)] }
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
  readonly space: Space

  constructor(space: Space) {
    super()
    this.space = space
  }

  entry(key: string): ReturnType<Space['entry']> {
    return this.space.entry(key)
  }

  extensionOf(type: number): TypeExtension | undefined {
    return extensionOf(type)
  }

  checkKnown(): void {}

  nowMs(): number {
    return 0
  }

  run(): never {
    throw new SkeinError('invalid_argument', 'a checker must not write')
  }

  remove(): never {
    return this.run()
  }
}
