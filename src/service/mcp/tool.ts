/**
 * Tool definitions for MCP agents. Most tools wrap one operation of the node, with fewer arguments and a shorter
 * description, because a model reads every description up front. Tool definitions import no node code, because `skein
 * mcp` serves them without loading a node.
 */
import { SkeinError, type ErrorCode } from '../../base/errors.ts'
import { mapOf, object, string, type SchemaFields, type Schema } from '../../base/schema.ts'
import type { ResponseOf, CallName } from '../operation-types.ts'
import type { EntryName } from './read-versions.ts'

export type ToolInput = Readonly<Record<string, unknown>>

/** The operations of a node that are available to one tool call of one agent. */
export interface ToolContext {
  /** The agent's name, unless its token names it. */
  readonly agent: string | undefined
  /** For a tool that declares `session`: tells this agent from all others, including its copies. */
  readonly session: string
  /** Returns the space that a request for `space` reaches: the session's default, unless the agent has named one. */
  spaceOf(space: string): string
  /** Calls a read operation. */
  read<Name extends CallName>(operation: Name, args: ToolInput): Promise<ResponseOf<Name>>
  /**
   * Calls a write operation on behalf of the agent. Lost requests are retried, so the operation must be idempotent.
   * If the agent has passed `dependsOn`, the write is also based on those versions.
   */
  write<Name extends CallName>(operation: Name, args: ToolInput): Promise<ResponseOf<Name>>
  /**
   * Declares that the result of this call tells the agent the whole state of an entry, at this version. Returns fields
   * that the result must include next to the entry.
   */
  markRead(entry: EntryName, version: string): { readonly version: string }
  /**
   * Returns the `basedOn` for a write to the entry: the agent's own argument, or else the version that its session last
   * read, or else that of absence.
   */
  lastRead(entry: EntryName): string
  /** Prompts the person using the client. `fallbackHint` explains how to respond if the client cannot prompt. */
  elicit(question: string, options: readonly string[], fallbackHint: string): string
}

export interface Tool {
  readonly name: string
  readonly description: string
  /** The schema of an object with all arguments. */
  readonly input: Schema
  readonly access: 'read' | 'add' | 'delete'
  /** Whether repeating a call has no further effect. */
  readonly isIdempotent: boolean
  /** For a tool that calls `lastRead`: the tool with which the agent reads the entry again after a stale write. */
  readonly rereadWith?: string
  /**
   * For a tool that uses `ToolContext.session`. An agent can pass one as an argument, which replaces that of its
   * connection. If it has neither, the call begins a new session, unless one is required.
   */
  readonly session?: 'optional' | 'required'
  run(context: ToolContext, input: ToolInput): Promise<unknown>
}

export interface ToolSet {
  readonly list: () => Promise<readonly Tool[]>
  /** Usage instructions, shown only to agents that have the set. */
  readonly use?: string
  /**
   * For a set whose data all clients keep in one well-known space: that space. A client selects another one as
   * `SET:SPACE`. The default space of a session applies to the set only if the session has no other use for it.
   */
  readonly space?: string
  /** For a set with a `space`: reports whether another space holds data of the set. */
  readonly hasDataIn?: (space: string, read: ToolContext['read']) => Promise<boolean>
}

interface ToolDefinition<Arguments> extends Pick<Tool, 'name' | 'description' | 'access' | 'rereadWith' | 'session'> {
  readonly input: Schema<Arguments>
  /** True by default. */
  readonly isIdempotent?: boolean
  run(context: ToolContext, input: Arguments): Promise<unknown>
}

/** Defines a tool. The argument type of its `run` method is inferred from its input schema. */
export function tool<Arguments>(definition: ToolDefinition<Arguments>): Tool {
  return { isIdempotent: true, ...definition } as unknown as Tool
}

/** An error with its own advice for the model, where that of its code speaks of the library or the command line. */
export class AdvisedError extends Error {
  readonly problem: SkeinError
  readonly advice: string

  constructor(code: ErrorCode, message: string, advice: string, details: SkeinError['details']) {
    super(message)
    this.problem = new SkeinError(code, message, details)
    this.advice = advice
  }
}

/**
 * Awaits a call, and returns undefined if it fails with `not_found`, or with a code in `also`. A space that has never
 * been written to is not found either.
 */
export async function unlessNotFound<T>(call: Promise<T>, ...also: readonly ErrorCode[]): Promise<T | undefined> {
  try {
    return await call
  } catch (error) {
    if (error instanceof SkeinError && (error.code === 'not_found' || also.includes(error.code))) return undefined
    throw error
  }
}

/** Reads a whole entry, to show it to the agent. That an entry does not exist is a read too. */
export async function showEntry(context: ToolContext, entry: EntryName): Promise<object> {
  const absent = { key: entry.key, exists: false, version: '' }
  const { version, ...read } = (await unlessNotFound(context.read('get', { ...entry }))) ?? absent
  return { ...read, ...context.markRead(entry, version) }
}

/** Picks the named fields that are defined. */
export function pickFields(names: readonly string[], from: object): ToolInput {
  const fields = from as ToolInput
  return Object.fromEntries(names.flatMap((name) => (fields[name] === undefined ? [] : [[name, fields[name]]])))
}

/** The space that tools use unless the agent names another one. */
export const defaultToolSpace = 'fleet'
/** Maximum time for which a tool waits. Many clients give up on a call after 60 s. */
export const maxToolWaitMs = 25_000
export const retryKey: Schema<string> = { ...string, description: 'Random. Reuse it for a retry' }
/** The argument of a tool that calls `lastRead`. An agent needs it unless one session spans its read and its write. */
export const versionRead: Schema<string> = { ...string, description: 'The `version` you read' }
/** The argument that names the premises of a write to one entry. `ToolContext.write` applies it. */
export const dependsOn: Schema<Readonly<Record<string, string>>> = mapOf(
  string,
  'The `version` of each other key it relies on',
)

/** A tool that wraps one operation. */
export interface OperationTool extends Pick<Tool, 'name' | 'description' | 'access'> {
  readonly operation: CallName
  readonly fields: SchemaFields
  /** Default arguments, which the agent can override. */
  readonly defaults?: ToolInput
  readonly isIdempotent?: boolean
  /** Called before the operation. Throws to reject the call. */
  readonly check?: (context: ToolContext, args: ToolInput) => Promise<void>
  /** Post-processes the response. */
  readonly complete?: (context: ToolContext, args: ToolInput, response: object) => Promise<object>
}

export function toolOf(definition: OperationTool): Tool {
  const { name, description, access, operation, fields, defaults, isIdempotent = true, check, complete } = definition
  return {
    name,
    description,
    access,
    isIdempotent,
    input: object({ ...fields, 'space?': string }),
    async run(context, input) {
      const args = { space: defaultToolSpace, ...defaults, ...input }
      await check?.(context, args)
      const response = await (access === 'read' ? context.read(operation, args) : context.write(operation, args))
      return complete === undefined ? response : complete(context, args, response as object)
    },
  }
}
