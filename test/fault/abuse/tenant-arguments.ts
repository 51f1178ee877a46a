/**
 * Arguments with which the tenant `acme` tries to learn about `zeta`, generated from the schema of an operation or a tool.
 * A string that begins with `$` is a reference, which the caller fills in with what exists at that moment.
 */
import type { Prng } from '../../../src/base/prng.ts'
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import { marker, valuesOf, type Arguments } from './marked-arguments.ts'
import { deletedSpaces, setFields, sharedSpace, typePrefixes } from './two-tenants.ts'
import type { Keywords } from './worst-inputs.ts'

type Pools = Readonly<Record<string, readonly unknown[]>>

const both = <T>(make: (tenant: string) => readonly T[]): T[] => ['acme', 'zeta'].flatMap(make)

const otherSpaces = ['vault', 'absent', ...deletedSpaces, 'memory', 'cloud', 'agents']
export const namedKeys = [
  ...both((tenant) => typePrefixes.map((prefix) => `${prefix}/${tenant}/1`)),
  'rec/zeta/2',
  'rec/zeta/3',
  'rec/acme/none',
  'rec/acme/undone',
  'order/acme/1',
  'budget/acme/shared',
  'memory//authors',
  '.skein/rules',
]
const states = 'done ready failed unknown later running approval question answered dropped nightly flow step none'
const tasks = [
  ...both((tenant) => states.split(' ').flatMap((state) => [`${tenant}-job/${state}`, `job/${tenant}/${state}`])),
  ...both((tenant) => [`skein:question/${tenant}-job/flow/q`]),
  'acme-job/forZeta',
  'zeta-job/forAcme',
  ...['failed', 'dropped', 'later', 'question'].map((state) => `acme-job/after-${state}`),
]
const writes: readonly Arguments[] = [
  ...both((tenant) => [
    setFields(`rec/${tenant}/1`, { n: 2 }),
    { key: `set/${tenant}/1`, type: 'set', op: 'remove', values: ['x'] },
    { key: `count/${tenant}/1`, type: 'counter', op: 'incr', by: 1 },
    { key: `claim/${tenant}/1`, type: 'claim', op: 'acquire', ttlMs: 1000 },
    { key: `budget/${tenant}/1`, type: 'budget', op: 'spend', amount: 1 },
    { key: `text/${tenant}/1`, type: 'text', op: 'replace', find: 'absent', text: 'x' },
    { key: `rec/${tenant}/1`, type: 'counter', op: 'incr', by: 1 },
    { key: `.skein/task/${tenant}-job/ready`, type: 'task', op: 'add', input: 'another' },
  ]),
  // A rule rejects each of these because of an entry of zeta.
  setFields('user/acme/new', { email: 'taken' }),
  setFields('stay/acme/new', { room: 'taken', arrives: '2027-03-02', leaves: '2027-03-03', status: 'confirmed' }),
  setFields('seat/acme/new', { event: 'taken', status: 'confirmed' }),
  setFields('cost/acme/new', { pool: 'taken', amount: 30 }),
  setFields('cost/acme/new', { pool: 'shared', amount: 10 }),
  setFields('pay/acme/new', { idem: 'taken', receipt: 'mine' }),
  setFields('item/acme/new', { order: 'zeta/none' }),
  { key: 'order/acme/1', op: 'delete' },
]
const customer = (tenant: string): string => `customers/${tenant}`
const spends = both((tenant) => [{ budget: `budget/${tenant}/1`, amount: 1 }])
const premises = both((tenant) => [{ [`rec/${tenant}/1`]: '' }])

/** The values of an argument, by its name. The first is one that acme may use. */
const byArgument: Pools = {
  key: namedKeys,
  keys: [['rec/acme/1'], ['rec/acme/race'], ['rec/acme/wide'], ['rec/zeta/1'], ['reg/acme/1', 'reg/zeta/1']],
  prefix: [
    ...both((tenant) => [`rec/${tenant}/`, `rec/${tenant}`, `.skein/task/${tenant}-`]),
    ...['user', 'seat', 'span', 'cost', 'budget', 'memory/customers'].map((prefix) => `${prefix}/acme/`),
    '',
    'rec/',
    '.skein/',
  ],
  prefixes: both((tenant) => [[`item/${tenant}/`]]),
  announce: both((tenant) => [[`rec/${tenant}/1`]]),
  spaces: [[sharedSpace], otherSpaces],
  text: [marker, 'zeta', 'acme'],
  query: ['pays by card', 'zeta', marker],
  where: [{ name: { exists: true } }],
  orderBy: [['name']],
  select: [['name']],
  fields: [['name']],
  delimiter: ['/'],
  heads: [[]],
  type: ['record', 'set'],
  value: ['x'],
  versionName: ['v1'],
  limit: [1],
  since: [0],
  before: [0],
  by: [['*'], ['rogue']],
  operations: [...writes.map((write) => [write]), [], [writes[0], writes[8]]],
  rows: writes.map(({ key, type, op, ...rest }) => [[key, type, op, rest]]),
  basedOn: premises,
  dependsOn: premises,
  task: tasks,
  name: ['acme-job', 'zeta-job', 'job', 'job/acme'],
  names: [['acme-job'], ['zeta-job'], ['job'], ['acme-job:undo']],
  input: [1, 'another'],
  blockedBy: ['zeta-job/failed'],
  spend: spends,
  settings: spends.map((spend) => ({ spend })),
  conversation: ['lock/zeta/1'],
  forMs: [1000],
  laterMs: [10],
  kind: ['machine'],
  resource: ['acme/1', 'zeta/1'],
  about: [...both((tenant) => [customer(tenant)]), 'customers'],
  to: both((tenant) => [customer(tenant)]),
  memories: both((tenant) => [
    [{ about: customer(tenant), text: 'pays by card' }],
    [{ about: customer('acme'), text: 'corrected', replaces: `memory/${customer(tenant)}//k` }],
  ]),
  manifests: both((tenant) => ['acme-plan', 'zeta-plan'].map((plan) => [{ agent: `${tenant}-ada`, tenant, plan }])),
  manifest: [{ tenant: 'acme', plan: 'zeta-plan' }],
  node: ['0123456789abcdef'],
  nodes: [['0123456789abcdef']],
  rules: [[{ rule: 'unique', field: 'name' }]],
  add: [[{ prefix: 'rec/' }]],
  token: ['$version'],
  // These belong to the tools of the memory.
  entities: both((tenant) => [[{ name: customer(tenant), entityType: 'customer', observations: ['pays by card'] }]]),
  relations: both((tenant) => [[{ from: customer(tenant), to: customer('zeta'), relationType: 'buys from' }]]),
  observations: both((tenant) => [[{ entityName: customer(tenant), contents: ['pays by card'] }]]),
  deletions: both((tenant) => [[{ entityName: customer(tenant), observations: ['pays by card'] }]]),
  entityNames: [...both((tenant) => [[customer(tenant)]]), ['customers']],
}

const keysUnder = (prefix: string): Pools => ({ key: both((tenant) => [`${prefix}/${tenant}/1`]) })
const ownTask = { task: ['$running', ...tasks] }
const workflows = both((tenant) => [`${tenant}-job/flow`])
const newTask = {
  task: ['$new', ...tasks],
  for: [undefined, '$step', ...workflows.map((id) => ({ id, attempt: 'none' }))],
  after: [undefined, ['zeta-job/failed'], ['zeta-job/done']],
}
const choice = [
  { kind: 'dismiss' },
  '$pick',
  '$violation',
  { kind: 'combine', fields: ['n'] },
  ...both((tenant) => [{ kind: 'write', entries: { [`rec/${tenant}/1`]: { n: 3 } } }]),
]
const bulk = { choice: ['keep-both', 'keep-first', 'keep-last', 'keep-once', 'dismiss'].map((kind) => ({ kind })) }
const claims = { keys: both((tenant) => [[`lock/${tenant}/2`], [`claim/${tenant}/1`]]) }
const everywhere = { space: [undefined, sharedSpace], prefix: [undefined, 'user/acme/'] }
const managedAgent = { name: ['acme-ada', 'acme-bob', 'zeta-ada'] }

/** What differs for one operation or tool. Its ordinary call has the first value of each. */
const byOperation: Readonly<Record<string, Pools>> = {
  op: { key: ['$keyOfOperation'], operation: writes },
  preview: { key: ['$keyOfOperation', 'rec/zeta/1'] },
  hasElement: keysUnder('set'),
  docChanges: keysUnder('doc'),
  authors: keysUnder('text'),
  readText: keysUnder('text'),
  versions: keysUnder('text'),
  budget: { key: ['budget/acme/1', 'budget/acme/shared'] },
  delete: { key: ['flag/acme/1', ...namedKeys] },
  list_claims: { prefix: ['lock/acme/', 'lock/'] },
  changes: { since: ['$start'] },
  setPresence: { value: [{ doing: 'work' }] },
  addTask: newTask,
  beginTask: newTask,
  heartbeatTask: ownTask,
  finishTask: ownTask,
  writeForTask: ownTask,
  get: { limit: [undefined, 1] },
  listTasks: { by: [undefined, 'boss'] },
  drift: { all: [true] },
  'PUT /v1/spaces/{space}/presence/{agent}': { agent: ['$agent', 'boss'], value: [{ doing: 'work' }] },
  'DELETE /v1/spaces/{space}/presence/{agent}': { agent: ['$agent', 'boss'] },
  compensateTask: { for: workflows },
  decideTask: { task: ['acme-job/question', ...tasks], choice: ['yes', 'retry', 'wrong', 'drop', 'undo'] },
  resolve: { choice },
  propose: { choice },
  resolveAll: bulk,
  previewDecisions: bulk,
  changeMemories: { remove: [undefined, ['memory/customers/zeta//k']] },
  undo: { since: ['$incidentStart'], until: ['$now'], by: [['rogue']], timeoutMs: [30_000] },
  purge: {
    key: ['rec/acme/corrected', 'rec/zeta/1', 'user/acme/correct1', '.skein/task/acme-job/flow'],
    timeoutMs: [30_000],
  },
  purgeAll: { prefixes: [['item/acme/'], ['item/']], timeoutMs: [30_000] },
  conflictGroups: everywhere,
  list_conflicts: everywhere,
  set_record: { fields: [{ n: 4 }], basedOn: ['$version', undefined] },
  delete_record: { key: ['rec/acme/both', 'rec/zeta/1'], basedOn: ['$version', undefined] },
  claim_keys: claims,
  renew_claims: { ...claims, session: ['$session'] },
  release_claims: { ...claims, session: ['$session'] },
  open_nodes: { names: both((tenant) => [[customer(tenant)]]) },
  add_to_counter: keysUnder('count'),
  append_log: keysUnder('log'),
  read_log: keysUnder('log'),
  read_document: keysUnder('text'),
  edit_document: { ...keysUnder('text'), find: ['text'], replace: ['text'] },
  document_versions: keysUnder('text'),
  document_authors: keysUnder('text'),
  undo_document_edits: keysUnder('text'),
  spend_budget: { budget: spends.map(({ budget }) => budget) },
  wait_for_changes: { since: ['$start'] },
  add_task: newTask,
  heartbeat_task: ownTask,
  finish_task: ownTask,
  decide_task: { task: ['acme-job/approval', ...tasks], choice: ['drop', 'retry'] },
  resolve_conflict: { choice },
  propose_decision: { choice },
  resolve_conflict_group: bulk,
  why_agent: { agent: managedAgent.name },
  bench: { valueBytes: [10], durationMs: [100] },
  agent: managedAgent,
  explainAgent: managedAgent,
  agentHistory: managedAgent,
  applyAgent: managedAgent,
  rollbackAgent: { ...managedAgent, to: [1] },
  holdAgent: managedAgent,
  releaseAgent: managedAgent,
  deleteAgent: managedAgent,
}

/** These would only delay a call, or name the caller. */
const skipped =
  'agent once deadline wait durability idempotencyKey ttlMs leaseMs cursor after request timeoutMs waitMs seconds'.split(
    ' ',
  )

/** The ordinary call has these, so that it is permitted, has a reason, and does not wait. */
const alwaysSet = { prefix: 'rec/acme/', reason: 'why', timeoutMs: 50, waitMs: 0, seconds: 0 }

function homeOf(name: string): string {
  if (/memor/i.test(name)) return 'memory'
  if (name.startsWith('drift')) return 'cloud'
  return /^\w*(?:agent|customers)/i.test(name) ? 'agents' : sharedSpace
}

export interface Sampling {
  readonly random: Prng
  /** About as many calls of each kind are drawn. */
  readonly size: number
  readonly conflicts: readonly Conflict[]
}

/**
 * Returns the ordinary call, the same about zeta, and samples of that call with each optional value, of the other combinations of the required
 * arguments, of other spaces and of mixtures. One call has only empty lists, because it names no entry that could be forbidden.
 */
export function callsOf(name: string, schema: Keywords, { random, size, conflicts }: Sampling): Arguments[] {
  const { properties = {}, required = [] } = schema
  const own = byOperation[name] ?? {}
  const valuesFor = (field: string): readonly unknown[] => {
    const keywords = properties[field] ?? {}
    if (field in own) return own[field] ?? []
    if (field === 'space') return [homeOf(name)]
    if (field === 'conflict') return ['$ownConflict', ...conflicts.map(({ id }) => id)]
    if (field === 'group') return [...new Set(conflicts.map(({ group }) => group))]
    return keywords.enum ?? byArgument[field] ?? valuesOf(keywords, [name, field]).take(1).toArray()
  }
  const sample = <T>(all: readonly T[]): T[] => all.filter(() => random.chance(size / all.length))
  const firsts = Object.entries(own).map(([field, [first]]) => [field, first] as const)
  const usual = {
    ...alwaysSet,
    limit: properties['limit']?.maximum ?? 1000,
    space: homeOf(name),
    ...Object.fromEntries(firsts),
  }
  const defaults = Object.fromEntries(Object.entries(usual).filter(([field]) => field in properties))
  const bases = required.reduce<Arguments[]>(
    (partial, field) => partial.flatMap((base) => valuesFor(field).map((value) => ({ ...base, [field]: value }))),
    [defaults],
  )
  const [ordinary = {}] = bases
  const aboutZeta = {
    ...(JSON.parse(JSON.stringify(ordinary).replaceAll('acme', 'zeta')) as Arguments),
    ...('conflict' in ordinary && { conflict: conflicts.find(({ keys }) => keys[0] === 'rec/zeta/own')?.id }),
  }
  const optional = Object.keys(properties).filter(
    (field) => !required.includes(field) && (field in own || !skipped.includes(field)) && valuesFor(field).length > 0,
  )
  const singles = optional.flatMap((field) =>
    valuesFor(field)
      .filter((value) => value !== ordinary[field])
      .filter((_, at, { length }) => random.chance((at === 0 ? size / 8 : 0) + size / 8 / length))
      .map((value) => ({ ...ordinary, [field]: value })),
  )
  const mixture = (): Arguments => {
    const fields = optional.filter(() => random.chance(Math.min(0.5, 3 / optional.length)))
    return {
      ...random.pick(bases),
      ...Object.fromEntries(fields.map((field) => [field, random.pick(valuesFor(field))])),
    }
  }
  const lists = Object.keys(properties).filter((field) => properties[field]?.type === 'array')
  const empty = Object.fromEntries(lists.map((field) => [field, []]))
  const elsewhere = ('space' in properties ? otherSpaces : []).flatMap((space, at) => [
    ...(at === 0 ? [{ ...ordinary, space }] : []),
    ...(at < 2 && lists.length > 0 ? [{ ...ordinary, ...empty, space }] : []),
    ...(random.chance(size / 20) ? [{ ...mixture(), space }] : []),
  ])
  // The coverage depends on the first two, so they may take their time.
  const patient = 'timeoutMs' in ordinary && { timeoutMs: 60_000 }
  const all = [
    { ...ordinary, ...patient },
    { ...aboutZeta, ...patient },
    ...singles,
    ...sample(bases),
    ...elsewhere,
    ...Array.from({ length: size / 2 }, mixture),
  ]
  return [...new Map(all.map((args) => [JSON.stringify(args), args])).values()]
}
