/**
 * The types of all operations, for their callers: the command line, the console and the client. They are derived from
 * the operation registry.
 */
import type { CoreOperations } from './operations/all-operations.ts'
import type { OperationTypes } from './operation.ts'
import type { Serializable } from '../base/schema.ts'

/** Each plugin adds the type of its list of operations here, by declaration merging. */
export interface PluginOperations {}

type Calls = CallsOf<CoreOperations | PluginOperations[keyof PluginOperations]>

/** The arguments and the response of each operation in a list, by name. */
export type CallsOf<Operations extends readonly OperationTypes<unknown, unknown, unknown>[]> = {
  readonly [S in Operations[number]['~types'] as S['name'] & string]: {
    readonly arguments: Omit<S['arguments'], 'once'>
    readonly response: S['response']
  }
}

export type CallName = keyof Calls

export type ArgumentsOf<Name extends CallName> = Calls[Name]['arguments']

/** The arguments as callers write them. Undefined ones are not sent. */
export type CallInput<Name extends CallName> = Serializable<ArgumentsOf<Name>>

/**
 * The response type of an operation.
 *
 *     const { tasks }: ResponseOf<'listTasks'> = await call('listTasks', { space: 'fleet' })
 */
export type ResponseOf<Name extends CallName> = Calls[Name]['response']

/** The parameters of a function that calls an operation by its name. Some operations need no arguments. */
export type CallParameters<Name extends CallName, More = never> =
  Record<never, never> extends ArgumentsOf<Name>
    ? [args?: CallInput<Name>, more?: More]
    : [args: CallInput<Name>, more?: More]

/** The names of paginated operations. */
export type PagedCallName = {
  [Name in CallName]: 'cursor' extends keyof ArgumentsOf<Name> ? Name : never
}[CallName]

/** A call of any operation, represented as the operation's name and its arguments. */
export type AnyCall = {
  readonly [Name in CallName]: { readonly name: Name; readonly args: CallInput<Name> }
}[CallName]
