/**
 * MCP tools that present the shared memory as a knowledge graph. They have the names and schemas of the official memory
 * server, so that users can switch by changing one line. They differ in five ways: `create_entities` stores the
 * observations even if the entity exists, long responses are truncated, a deletion reports what it did not find, each
 * result names its author and time, because any agent may have written it, and disputed facts are marked.
 */
import { splitIntoRequests } from '@skein/core/primitives'
import type { MemoryAddition } from './mcp-graph-format.ts'
import { entryOf, keyOfText } from './storage-layout.ts'
import { maxNameCharacters, memoryText, typeKey, type Memory } from './memory-type-and-subjects.ts'
import { check, integer, listOf, object, string, type ValueOf } from '@skein/core/schema'
import { tool, unlessNotFound, type ResponseOf, type Tool, type ToolContext, type ToolInput } from '@skein/core/plugin'

const space = 'memory'
/** Maximum length of a response's JSON. That is about 6,000 tokens. */
const maxResponseCharacters = 20_000
/** Longer observations are truncated. */
const maxObservationCharacters = 2_000
/**
 * Maximum length of a name as JSON. It fits the longest name that the tools accept (800 characters), even if each
 * character needs a six-character escape.
 */
const maxNameJsonLength = 4_802
/** Length of each name and text in a dispute, so that a fact with all its rivals fits into a response. */
const maxDisputeCharacters = 250
/** Number of facts that a search returns by default. */
const defaultSearchLimit = 10

const entities = listOf(object({ name: string, entityType: string, observations: listOf(string) }))
const relations = listOf(object({ from: string, to: string, relationType: string }))
type Entity = ValueOf<typeof entities>[number]
type Relation = ValueOf<typeof relations>[number]
type Fact = Extract<MemoryAddition, { readonly text: string }>
/**
 * One memory, as the tools present it. Its author (`by`) and time (`at`) are absent if the calling agent has just
 * written it.
 */
type Row = Memory & {
  readonly id: string
  readonly by?: string | undefined
  readonly at?: number | undefined
  readonly isUnconfirmed?: boolean
  readonly disputedBy?: ResponseOf<'memories'>['memories'][number]['disputedBy']
}

/** Two facts that an open conflict sets against each other. */
interface Dispute {
  readonly conflict: string
  readonly facts: readonly { readonly entityName: string; readonly observation: string }[]
}

/** Truncates an observation. Its JSON length is limited too, because a control character expands to six characters. */
function truncate(observation: string, maxCharacters: number = maxObservationCharacters): string {
  let length = Math.min(observation.length, maxCharacters)
  while (JSON.stringify(observation.slice(0, length)).length > 2 * maxCharacters) length = Math.floor(length / 2)
  if (length === observation.length) return observation
  return `${observation.slice(0, length).toWellFormed()}… (${observation.length - length} more characters)`
}

/** Formats the author and time of a fact. */
function attributionOf({ by, at = 0, isUnconfirmed = false, disputedBy }: Partial<Row>): string | undefined {
  const suffix = `${isUnconfirmed ? ', unconfirmed' : ''}${disputedBy ? ', disputed' : ''}`
  return by === undefined ? undefined : `${by}, ${new Date(at).toISOString().slice(0, 16).replace('T', ' ')}${suffix}`
}

/** Formats an observation. The attribution comes first, so that a text cannot impersonate another author. */
function formatObservation(row: Row): string {
  const source = attributionOf(row)
  return source === undefined ? truncate(memoryText(row)) : `${source}: ${truncate(memoryText(row))}`
}

/**
 * Truncates a subject's name for a response. Other clients may write longer names than the MCP tools accept, and such a
 * name must not use up the response's space.
 */
function truncateName(name: string): string {
  return JSON.stringify(name).length <= maxNameJsonLength ? name : truncate(name)
}

function disputesOf(row: Row): Dispute[] {
  const fact = ({ about, by, at }: Pick<Row, 'about' | 'by' | 'at'>, text: string): Dispute['facts'][number] => ({
    entityName: truncate(about, maxDisputeCharacters),
    observation: `${attributionOf({ by, at })}: ${truncate(text, maxDisputeCharacters)}`,
  })
  return (row.disputedBy ?? []).map((rival) => ({
    conflict: rival.conflict,
    facts: [fact(row, memoryText(row)), fact(rival, rival.text)],
  }))
}

/** Collects as many entities and relations of the knowledge graph as fit into one tool response. */
class Graph {
  readonly #entities = new Map<string, { name: string; entityType: string; observations: string[] }>()
  readonly #relations: Relation[] = []
  /** By the id of the conflict, which both of its facts name. */
  readonly #disputes = new Map<string, Dispute>()
  readonly #ids = new Set<string>()
  #characters = 200
  /** Added to the response to a write if some of the written memories were not indexed. */
  hint: { readonly note?: string } = {}

  get names(): readonly string[] {
    return [...this.#entities.keys()]
  }

  get content(): {
    readonly entities: readonly Entity[]
    readonly relations: readonly Relation[]
    readonly disputes?: readonly Dispute[]
  } {
    const disputes = [...this.#disputes.values()]
    return {
      entities: [...this.#entities.values()],
      relations: this.#relations,
      ...(disputes.length > 0 && { disputes }),
    }
  }

  /**
   * Adds a memory to the graph, as a relation, an observation or an entity's type. Returns false if the response is
   * full.
   */
  add(row: Row): boolean {
    if (this.#ids.has(row.id)) return true
    const { key, value } = row
    const { text: relationText, to } = value
    const about = truncateName(row.about)
    const observation = key === typeKey ? truncate(memoryText(row)) : formatObservation(row)
    const by = attributionOf(row)
    const relation = typeof relationText === 'string' &&
      typeof to === 'string' && {
        from: about,
        to: truncateName(to),
        relationType: truncate(relationText),
        ...(by !== undefined && { by }),
      }
    const disputes = disputesOf(row).filter(({ conflict }) => !this.#disputes.has(conflict))
    if (![relation || observation, ...disputes].every((part) => this.#reserve(part))) return false
    if (relation) this.#relations.push(relation)
    else {
      const entity = this.#entityOf(about)
      if (entity === undefined) return false
      if (key === typeKey) entity.entityType = observation
      else entity.observations.push(observation)
    }
    for (const dispute of disputes) this.#disputes.set(dispute.conflict, dispute)
    this.#ids.add(row.id)
    return true
  }

  #entityOf(name: string): { entityType: string; observations: string[] } | undefined {
    const existing = this.#entities.get(name)
    if (existing !== undefined) return existing
    const entity = { name, entityType: '', observations: [] }
    if (!this.#reserve(entity)) return undefined
    this.#entities.set(name, entity)
    return entity
  }

  #reserve(part: unknown): boolean {
    this.#characters += JSON.stringify(part).length + 1
    return this.#characters <= maxResponseCharacters
  }
}

/** Reports whether a space has memories that the caller can read. */
export async function hasMemoriesIn(name: string, read: ToolContext['read']): Promise<boolean> {
  const page = await unlessNotFound(read('memories', { space: name, limit: 1 }), 'forbidden', 'not_held')
  return page !== undefined && (page.memories.length > 0 || page.cursor !== undefined)
}

async function* listRows(context: ToolContext, query: ToolInput): AsyncGenerator<Row, void, void> {
  let cursor: unknown = query['cursor']
  do {
    const request = { limit: 200, ...query, space, ...(cursor !== undefined && { cursor }) }
    const page: ResponseOf<'memories'> = await context.read('memories', request)
    yield* page.memories
    ;({ cursor } = page)
  } while (cursor !== undefined)
}

/** Adds all memories about the subjects to the graph, and the relations that point to them. */
async function loadSubjects(context: ToolContext, graph: Graph, names: readonly string[]): Promise<Graph> {
  for (const query of [...names.map((about) => ({ about, isExact: true })), ...names.map((to) => ({ to }))]) {
    for await (const row of listRows(context, query)) if (!graph.add(row)) return graph
  }
  return graph
}

/** Applies changes in batches. The idempotency key lets the node recognize a retry after a lost response. */
async function write<T>(
  context: ToolContext,
  name: 'memories' | 'remove',
  changes: Iterable<T>,
): Promise<readonly (readonly [T, boolean, isFound: boolean])[]> {
  const outcomes: (readonly [T, boolean, isFound: boolean])[] = []
  for (const batch of splitIntoRequests(changes)) {
    const request = { space, [name]: batch, idempotencyKey: crypto.randomUUID() }
    const { result } = await context.write('changeMemories', request)
    const flags =
      name === 'remove'
        ? result.removed.map((outcome) => outcome.wasThere)
        : result.memories.map((outcome) => outcome.isNew)
    outcomes.push(
      ...batch.map((change, at) => [change, flags[at] === true, result.memories[at]?.isFound !== false] as const),
    )
  }
  return outcomes
}

/** Adds memories and returns the new ones, as many as fit into a response. */
async function add(context: ToolContext, additions: readonly MemoryAddition[]): Promise<Graph> {
  const graph = new Graph()
  for (const [addition, isNew, isFound] of await write(context, 'memories', additions)) {
    if (!isFound)
      graph.hint = { note: 'some of this is not searchable with search_nodes: the index quota is exhausted' }
    if (!isNew) continue
    const { about, ...rest } = addition
    const memory = 'key' in rest ? rest : { key: keyOfText(rest.text, rest.to), value: rest }
    if (!graph.add({ ...memory, about, id: entryOf(about, memory.key) })) break
  }
  return graph
}

const relationOf = ({ from, to, relationType }: Relation): Fact => ({ about: from, text: relationType, to })

/** Computes each id only when its batch is due, because a call may name a hundred thousand facts. */
function* idsOf(facts: readonly Fact[]): Generator<string> {
  for (const { about, text, to } of facts) {
    check({ ...string, maxLength: maxNameCharacters }, about, 'name')
    yield entryOf(about, keyOfText(text, to))
  }
}

/** Lists what matched nothing, because a misquoted fact would otherwise remain while the agent believes it deleted. */
function deletionResult(kind: string, notFound: readonly unknown[]): object {
  if (notFound.length === 0) return { success: true, message: `${kind} deleted successfully` }
  return { success: false, message: `${kind} in notFound matched nothing. Any others were deleted`, notFound }
}

export const memoryTools: readonly Tool[] = [
  tool({
    name: 'create_entities',
    access: 'add',
    description: 'Store facts about new or existing entities',
    input: object({ entities }),
    async run(context, input) {
      const rows = input.entities.flatMap(({ name: about, entityType: type, observations }) => [
        { about, key: typeKey, value: { type }, isDefault: true },
        ...observations.map((observation) => ({ about, text: observation })),
      ])
      const types = new Map(input.entities.map((entity) => [entity.name, entity.entityType]))
      const { content, hint } = await add(context, rows)
      return {
        entities: content.entities.map((entity) => ({ ...entity, entityType: types.get(entity.name) })),
        ...hint,
      }
    },
  }),
  tool({
    name: 'create_relations',
    access: 'add',
    description: 'Relate entities, in active voice',
    input: object({ relations }),
    run: (context, input) =>
      add(context, input.relations.map(relationOf)).then(({ content, hint }) => ({
        relations: content.relations,
        ...hint,
      })),
  }),
  tool({
    name: 'add_observations',
    access: 'add',
    description: 'Store facts about entities',
    input: object({ observations: listOf(object({ entityName: string, contents: listOf(string) })) }),
    async run(context, { observations }) {
      const facts = observations.flatMap(({ entityName: about, contents }) =>
        contents.map((content) => ({ about, text: content })),
      )
      const { content, hint } = await add(context, facts)
      const added = new Map(content.entities.map((entity) => [entity.name, entity.observations]))
      const names = [...new Set(observations.map(({ entityName }) => entityName))]
      const results = names.map((entityName) => ({ entityName, addedObservations: added.get(entityName) ?? [] }))
      return { results, ...hint }
    },
  }),
  tool({
    name: 'delete_entities',
    access: 'delete',
    description: 'Delete entities and their relations',
    input: object({ entityNames: listOf(string) }),
    async run(context, { entityNames }) {
      const ids: string[] = []
      const notFound: string[] = []
      for (const name of entityNames) {
        const before = ids.length
        for (const query of [{ about: name, isExact: true }, { to: name }])
          for await (const { id } of listRows(context, query)) ids.push(id)
        if (ids.length === before) notFound.push(name)
      }
      await write(context, 'remove', [...new Set(ids)])
      return deletionResult('Entities', notFound)
    },
  }),
  tool({
    name: 'delete_observations',
    access: 'delete',
    description: 'Delete incorrect facts',
    input: object({ deletions: listOf(object({ entityName: string, observations: listOf(string) })) }),
    async run(context, { deletions }) {
      const notFound: string[] = []
      for (const { entityName: about, observations } of deletions) {
        const ids = idsOf(observations.map((text) => ({ about, text })))
        const removed = await write(context, 'remove', ids)
        // Retry the observations that matched no memory by their exact text, this time comparing them with each
        // memory's displayed form. The agent knows structured values and truncated texts only in that form.
        const unmatched = new Set(observations.filter((_, at) => removed[at]?.[1] === false))
        const matchedIds: string[] = []
        if (unmatched.size === 0) continue
        const missing = new Set(unmatched)
        for await (const row of listRows(context, { about, isExact: true })) {
          // A dispute may have begun or ended since the agent read the fact.
          const shown = [[], undefined].map((disputedBy) => formatObservation({ ...row, disputedBy }))
          const forms = [...shown, truncate(memoryText(row))].filter((form) => unmatched.has(form))
          if (forms.length > 0) matchedIds.push(row.id)
          for (const form of forms) missing.delete(form)
        }
        await write(context, 'remove', matchedIds)
        notFound.push(...missing)
      }
      return deletionResult('Observations', notFound)
    },
  }),
  tool({
    name: 'delete_relations',
    access: 'delete',
    description: 'Delete relations',
    input: object({ relations }),
    async run(context, input) {
      const ids = idsOf(input.relations.map(relationOf))
      const removed = await write(context, 'remove', ids)
      const notFound = input.relations.filter((_, at) => removed[at]?.[1] === false)
      return deletionResult('Relations', notFound)
    },
  }),
  tool({
    name: 'read_graph',
    access: 'read',
    description: 'Read the whole graph. Pass the returned cursor to continue',
    input: object({ 'cursor?': string }),
    async run(context, { cursor }) {
      const graph = new Graph()
      let last = cursor
      for await (const row of listRows(context, { cursor })) {
        // The previous response may have ended in the middle of an entity. If this is the first row after the cursor,
        // repeat the entity's type.
        if (last === cursor && cursor !== undefined) {
          for await (const type of listRows(context, { about: row.about, isExact: true, key: typeKey })) graph.add(type)
        }
        if (!graph.add(row)) return { ...graph.content, cursor: last }
        last = row.id
      }
      return graph.content
    },
  }),
  tool({
    name: 'search_nodes',
    access: 'read',
    description:
      'Search for the facts that best match keywords or a question (default limit 10). open_nodes returns whole entities',
    input: object({ query: string, 'limit?': { ...integer, minimum: 1, maximum: 100 } }),
    async run(context, { query, limit = defaultSearchLimit }) {
      const graph = new Graph()
      const { memories } = await context.read('searchMemories', { space, query, limit })
      for (const row of memories) if (!graph.add(row)) return graph.content
      for (const about of graph.names)
        for await (const row of listRows(context, { about, isExact: true, key: typeKey })) if (!graph.add(row)) break
      return graph.content
    },
  }),
  tool({
    name: 'open_nodes',
    access: 'read',
    description: 'Read entities by name',
    input: object({ names: listOf(string) }),
    run: async (context, { names }) => (await loadSubjects(context, new Graph(), names)).content,
  }),
]
