/** Generates Python's types from the schemas of the operations: a `View` for a result, and a `TypedDict` for an argument. */
import { object, oneOf, type Schema } from '../../src/base/schema.ts'
import { conflictEvent } from '../../src/conflicts/operations/conflict-responses.ts'
import { commonRuleSettings } from '../../src/conflicts/rule-set.ts'
import { ruleKinds } from '../../src/conflicts/rules/all-rules.ts'
import { notice, type GeneratedFile } from './generated-files.ts'
import { namedOperations, type NamedOperation } from './named-operations.ts'

/**
 * The types that Python has, and where each is defined: in the response of an operation, or with `(arguments)` in its
 * parameters, and then in these fields. Every schema of the same shape gets that name. A shape within one of these that
 * is not listed is named after its parent and its field.
 */
const typeSources: Readonly<Record<string, string>> = {
  Dot: 'history.items.dot',
  Entry: 'get',
  Attribution: 'get.by',
  ConcurrentValue: 'get.concurrent',
  Sibling: 'get.siblings',
  EntryPage: 'list',
  PrefixPage: 'prefixes',
  ChildPrefix: 'prefixes.prefixes',
  HistoryPage: 'history',
  HistoryItem: 'history.items',
  HistoryValue: 'history.items.replaced',
  CellChange: 'history.items.changes',
  WriteResponse: 'op',
  Reached: 'op.reached',
  TransactResponse: 'transact',
  EntryVersion: 'transact.entries',
  WatchEvent: 'changes.changes',
  EntryChanged: 'changes.changes.0',
  WatchGap: 'changes.changes.1',
  AuthorRun: 'authors.runs',
  TextContent: 'readText',
  TextVersion: 'versions.versions',
  DocChanges: 'docChanges',
  Presence: 'listPresence.present',
  PurgeStatus: 'purged',
  SpacesNotHeld: 'spaces.notHeld',
  PurgeResult: 'purgeAll',
  UndoReport: 'undo',
  UndoCounts: 'undo.counts',
  UndoAfterEnd: 'undo.afterEnd',
  UndoChange: 'undo.changes',
  UndoFinding: 'undo.review',
  StartedTask: 'undo.startedTasks',
  Spending: 'undo.spending',
  BudgetValue: 'budget.value',
  Refill: 'budget.value.refill',
  Reservation: 'budget.value.reservations',
  BudgetReport: 'budget',

  QueryPage: 'query',
  QueryRow: 'query.rows',
  IndexStatus: 'indexes.indexes',

  SpacePage: 'spaces',
  SpaceStatus: 'spaces.spaces',
  SpaceDetails: 'space',
  SpaceRules: 'space.rules',
  SpaceSchemas: 'schemas',
  DeclareResponse: 'declare',
  DefinitionChange: 'declare.changes',
  RuleImpact: 'declare.impact',
  PolicyImpact: 'declare.decided',
  Rule: 'declare(arguments).rules',
  Policy: 'declare(arguments).policies',
  DueTimes: 'declare(arguments).due',
  LastWriteWinsEntries: 'declare(arguments).lastWriteWins',

  Conflict: 'conflict',
  ConflictPage: 'conflicts',
  ConflictSide: 'conflict.sides',
  DisputedValue: 'conflict.sides.values',
  EntryState: 'conflict.current',
  Triage: 'conflict.assigned',
  Choice: 'resolve(arguments).choice',
  BulkChoice: 'resolveAll(arguments).choice',
  ConflictHistoryItem: 'conflictHistory.items',
  ConflictStats: 'conflictStats.spaces',
  ActionStatus: 'conflictActions.actions',
  RaiseResponse: 'raise',
  ConflictActionResponse: 'resolve',
  ResolveAllResponse: 'resolveAll',
  AuditPage: 'audit',
  AuditLine: 'audit.lines',
  AuditReport: 'verifyAudit',

  Task: 'listTasks.tasks',
  TaskDetails: 'task',
  TaskPage: 'listTasks',
  Breaker: 'listTasks.breakers',
  Attempt: 'task.attempts',
  Escalation: 'task.escalation',
  TakenTask: 'nextTask.task',
  TaskSettings: 'nextTask.task.settings',
  Effect: 'addTask(arguments).effect',
  Spend: 'addTask(arguments).spend',
  Question: 'addTask(arguments).ask',
  Schedule: 'addTask(arguments).every',
  AddTaskResponse: 'addTask',
  DecideTaskResponse: 'decideTask',

  Memory: 'memories.memories',
  MemoryPage: 'memories',
  MemorySearch: 'searchMemories',
  NewMemory: 'changeMemories(arguments).memories',
  ChangeMemoriesResponse: 'changeMemories',
  MemoryChanges: 'changeMemories.result',
  StoredMemory: 'changeMemories.result.memories',
  RemovedMemory: 'changeMemories.result.removed',

  Identity: 'me',
  Grant: 'me.grants',
  NodeStatus: 'status',
  Peer: 'status.peers',
  Visibility: 'visibility',
  SpaceVerdict: 'verify.spaces',
}

/** The keywords of a schema that determine its Python type. */
interface Shape extends Schema {
  readonly type?: string | readonly string[]
  readonly description?: string
  readonly enum?: readonly string[]
  readonly anyOf?: readonly Shape[]
  readonly items?: Shape
  readonly properties?: Readonly<Record<string, Shape>>
  readonly required?: readonly string[]
  readonly additionalProperties?: boolean | Shape
}

const scalarTypes: Readonly<Record<string, string>> = {
  string: 'str',
  integer: 'int',
  number: 'float',
  boolean: 'bool',
  null: 'None',
}

const pythonKeywords: ReadonlySet<string> = new Set(
  `and as assert async await break class continue def del elif else except finally for from global if import in is lambda
  nonlocal not or pass raise return try while with yield`.split(/\s+/),
)

/** The results that may be empty or negative, and so must not be true merely because they are there. */
const outcomeNames =
  /(?:Page|Response|Report|Search|Changes|Stats|Impact|Verified)$|^(?:BudgetValue|EntryState|PurgeResult|PurgeStatus|Reached|RemovedMemory|SpaceVerdict|TextContent|Visibility)$/

const lineWidth = 120

export async function pythonTypes(): Promise<GeneratedFile[]> {
  const operations = await namedOperations()
  const listed = new Map(Object.entries(typeSources).map(([name, path]) => [name, shapeAt(operations, path)]))
  // A declaration may omit the name, which every stored rule has.
  const { name: ruleName, ...commonSettings } = commonRuleSettings
  const rules = new Map<string, Shape>(
    ruleKinds.map(({ name, description, settings }) => [
      `${pascalCase(name)}Rule`,
      object(
        { ...commonSettings, rule: oneOf([name]), 'name?': ruleName, ...settings },
        `Raises a conflict if ${description}.`,
      ),
    ]),
  )
  const types = new Map<string, Shape>([...listed, ...rules, ['ConflictEvent', conflictEvent]])
  const inArguments = Object.entries(typeSources).filter(([, path]) => path.includes('(arguments)'))
  const module = new PythonModule(types, new Set([...inArguments.map(([name]) => name), ...rules.keys()]))
  // The operation accepts any settings in a rule, and leaves it to the rule's kind to check them.
  module.define('Rule', { anyOf: [...rules.values()] })
  for (const [name, shape] of types) module.define(name, shape)
  return [{ path: 'clients/python/skein_client/_generated_types.py', text: module.text() }]
}

/** Returns the schema at a path of `typeSources`. Lists and maps stand for their items. */
function shapeAt(operations: readonly NamedOperation[], path: string): Shape {
  const [start, ...fields] = path.split('.')
  const operation = operations.find(({ name }) => start === name || start === `${name}(arguments)`)
  let shape: Shape | undefined = start === operation?.name ? operation?.response : operation?.parameters
  for (const field of fields) {
    const value: Shape | undefined = shape?.properties?.[field] ?? shape?.anyOf?.[Number(field)]
    shape = value?.items ?? (typeof value?.additionalProperties === 'object' ? value.additionalProperties : value)
  }
  if (shape?.properties === undefined && shape?.anyOf === undefined) throw new Error(`no object schema at ${path}`)
  return shape
}

/** Definitions in an order in which each follows those that it uses, so that none needs a forward reference. */
class PythonModule {
  /** By `fingerprintOf`. */
  readonly #names = new Map<string, string>()
  readonly #definitions = new Map<string, string>()
  /** The types that callers write, as dictionaries. */
  readonly #argumentTypes: ReadonlySet<string>

  constructor(types: ReadonlyMap<string, Shape>, argumentTypes: ReadonlySet<string>) {
    this.#argumentTypes = argumentTypes
    for (const [name, shape] of types) this.#name(shape, name)
  }

  define(name: string, shape: Shape): void {
    if (this.#definitions.has(name)) return
    const members = shape.anyOf?.map((member) => `    ${this.#typeOf(member, name)},\n`)
    if (members !== undefined) this.#definitions.set(name, `${name} = Union[\n${members.join('')}]`)
    else
      this.#definitions.set(
        name,
        this.#argumentTypes.has(name) ? this.#typedDict(name, shape) : this.#view(name, shape),
      )
  }

  text(): string {
    const names = [...this.#definitions.keys()].sort().map((name) => `    "${name}",\n`)
    return `# ${notice('the schemas of the operations')}
"""Results, whose attributes are in snake case, and arguments, whose keys are those of the node's API."""

from typing import Any, Literal, NotRequired, TypedDict, Union

from ._view import Outcome, View

__all__ = [
${names.join('')}]


${[...this.#definitions.values()].join('\n\n\n')}
`
  }

  #name(shape: Shape, name: string): string {
    const other = this.#names.get(fingerprintOf(shape))
    if (other !== undefined) throw new Error(`${name} has the shape of ${other}: remove one from typeSources`)
    if ([...this.#names.values()].includes(name))
      throw new Error(`two shapes are named ${name}: add one to typeSources`)
    this.#names.set(fingerprintOf(shape), name)
    return name
  }

  /** Returns the annotation for a schema, and defines what it mentions. A shape that has no name gets `newName`. */
  #typeOf(shape: Shape, newName: string): string {
    if (shape.enum !== undefined) return `Literal[${shape.enum.map((value) => JSON.stringify(value)).join(', ')}]`
    if (shape.anyOf !== undefined) return this.#namedType(shape, newName)
    const types = [shape.type ?? []].flat().map((type) => {
      if (type === 'array') return `list[${this.#typeOf(shape.items ?? {}, singular(newName))}]`
      return type === 'object' ? this.#objectType(shape, newName) : scalarTypes[type]
    })
    return types.length === 0 ? 'Any' : types.join(' | ')
  }

  #objectType(shape: Shape, newName: string): string {
    const { additionalProperties: values } = shape
    if (values === false || this.#names.has(fingerprintOf(shape))) return this.#namedType(shape, newName)
    return `dict[str, ${typeof values === 'object' ? this.#typeOf(values, singular(newName)) : 'Any'}]`
  }

  #namedType(shape: Shape, newName: string): string {
    const name = this.#names.get(fingerprintOf(shape)) ?? this.#name(shape, newName)
    this.define(name, shape)
    return name
  }

  #view(name: string, { description, properties = {}, required = [] }: Shape): string {
    const lines = Object.entries(properties).flatMap(([key, shape]) => {
      const type = this.#typeOf(shape, name + pascalCase(key))
      const isOptional = !required.includes(key) && type !== 'Any' && !type.endsWith('| None')
      return [`    ${attributeOf(key)}: ${type}${isOptional ? ' | None' : ''}`, ...docstring(shape.description)]
    })
    const heading = description === undefined ? [] : [...docstring(description), '']
    return [`class ${name}(${outcomeNames.test(name) ? 'Outcome' : 'View'}):`, ...heading, ...lines].join('\n')
  }

  #typedDict(name: string, { description, properties = {}, required = [] }: Shape): string {
    const fields = Object.entries(properties).map(([key, shape]) => {
      const type = this.#typeOf(shape, name + pascalCase(key))
      return { key, type: required.includes(key) ? type : `NotRequired[${type}]`, description: shape.description }
    })
    // A class cannot have a field whose name is a keyword.
    if (fields.some(({ key }) => pythonKeywords.has(key))) {
      const lines = fields.flatMap(({ key, type, description }) => [
        ...wrap(description ?? '', '        # '),
        `        "${key}": ${type},`,
      ])
      const call = [`${name} = TypedDict(`, `    "${name}",`, '    {', ...lines, '    },', ')']
      return [...call, ...docstring(description, '')].join('\n')
    }
    const lines = fields.flatMap(({ key, type, description }) => [`    ${key}: ${type}`, ...docstring(description)])
    const heading = description === undefined ? [] : [...docstring(description), '']
    return [`class ${name}(TypedDict):`, ...heading, ...lines].join('\n')
  }
}

/** Equal for two schemas of objects that have the same fields with the same types. */
function fingerprintOf(shape: Shape): string {
  const typeOf = ({ type, enum: values, anyOf, items, properties, required, additionalProperties }: Shape): unknown => [
    type,
    values,
    anyOf?.map(typeOf),
    items && typeOf(items),
    properties && Object.entries(properties).map(([key, field]) => [key, typeOf(field)]),
    required,
    typeof additionalProperties === 'object' ? typeOf(additionalProperties) : additionalProperties,
  ]
  return JSON.stringify(typeOf(shape))
}

function docstring(description: string | undefined, indent = '    '): string[] {
  if (description === undefined) return []
  return wrap(`"""${description.replaceAll('\\', '\\\\').replace(/"$/, '\\"')}"""`, indent)
}

function wrap(text: string, prefix: string): string[] {
  const line = new RegExp(`\\S.{0,${lineWidth - prefix.length - 1}}(?= |$)|\\S+`, 'g')
  return (text.match(line) ?? []).map((words) => prefix + words)
}

/** `View` derives the name of a field from that of its attribute, by the inverse rule. */
function attributeOf(key: string): string {
  if (!/^[a-z][a-zA-Z0-9]*$/.test(key)) throw new Error(`the field ${key} must be named in camel case`)
  return pythonKeywords.has(key) ? `${key}_` : key.replaceAll(/[A-Z]/g, '_$&').toLowerCase()
}

function pascalCase(name: string): string {
  return name.replaceAll(/(?:^|-)(\w)/g, (_match, letter: string) => letter.toUpperCase())
}

function singular(name: string): string {
  return name.replace(/ies$/, 'y').replace(/(?<!s)s$/, '')
}
