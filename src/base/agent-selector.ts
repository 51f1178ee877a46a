/** Selects agents by names and patterns, for `log`, `revoke` and `undo`. */
import { limits } from './limits.ts'
import { isReservedAgent, systemAgent, undoAgentPrefix } from './reserved-keys.ts'
import { invalid, string, type Schema } from './schema.ts'

/** The agent under whose name the command line and the console write by default. */
const operatorAgent = 'operator'

export function agentSelection(description: string): Schema<string | readonly string[]> {
  return {
    type: ['array', 'string'],
    items: { ...string, minLength: 1 },
    minItems: 1,
    minLength: 1,
    description: `${description} Give one name, or several as a list or with commas between them. In a name, \`*\` matches any text.`,
  }
}

export class AgentSelector {
  /** The names and patterns, without the commas between them. */
  readonly terms: readonly string[]
  /** The texts as they were given. The name of an agent may itself contain a comma. */
  readonly texts: readonly string[]
  readonly #caller: string | undefined

  /** No pattern matches `caller`. */
  constructor(selection: string | readonly string[], caller?: string) {
    this.texts = [selection].flat()
    this.terms = [...new Set(this.texts.flatMap(termsOf))]
    this.#caller = caller
    if (this.terms.length === 0 || this.terms.length > limits.pageItems)
      throw invalid('the selection of agents', `must have 1 to ${limits.pageItems} names or patterns`)
    if (this.terms.some((term) => term.length > limits.agentBytes && !term.startsWith(undoAgentPrefix)))
      throw invalid('the name of an agent', `must have at most ${limits.agentBytes} bytes`)
  }

  matches(agent: string): boolean {
    return this.texts.includes(agent) || this.terms.some((term) => this.#matchesTerm(term, agent))
  }

  /** Returns the names and patterns that select none of these agents. */
  unmatched(agents: readonly string[]): string[] {
    const terms = new Set(this.texts.filter((text) => !agents.includes(text)).flatMap(termsOf))
    return [...terms].filter((term) => !agents.some((agent) => this.#matchesTerm(term, agent)))
  }

  /** The operator and Skein's own agents must be named, or their prefix must be, as in `policy:*`. */
  #matchesTerm(term: string, agent: string): boolean {
    if (!isAgentPattern(term)) return term === agent
    if (agent === this.#caller || agent === operatorAgent || agent === systemAgent) return false
    return isReservedAgent(agent) === isReservedAgent(term) && matchesPattern(term, agent)
  }
}

export function isAgentPattern(term: string): boolean {
  return term.includes('*')
}

/** `undo:a,b` is one term, which names the undo of both agents. */
function termsOf(text: string): string[] {
  if (text.startsWith(undoAgentPrefix) || !text.includes(',')) return [text]
  return text
    .split(',')
    .map((term) => term.trim())
    .filter((term) => term !== '')
}

/** Unlike a regular expression, this never backtracks. */
function matchesPattern(pattern: string, name: string): boolean {
  const [first = '', ...middle] = pattern.split('*')
  const last = middle.pop() ?? ''
  let end = first.length
  for (const part of middle) {
    const at = name.indexOf(part, end)
    if (at < 0) return false
    end = at + part.length
  }
  return name.startsWith(first) && name.endsWith(last) && end <= name.length - last.length
}
