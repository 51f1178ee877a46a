/**
 * Patterns whose matching time is bounded by the lengths of the text and the pattern. They are regular expressions
 * without flags, lookaround, word boundaries or backreferences. Matching simulates all NFA states at once (Thompson,
 * Regular Expression Search Algorithm, 1968), so it never backtracks.
 */

/** The work that is left. It counts steps rather than time, so that it runs out at the same point on every node. */
export interface StepBudget {
  /** Returns false if the budget is exhausted. */
  spend(steps: number): boolean
}

type UnitTest = (unit: number) => boolean

type Expression =
  | { readonly kind: 'unit'; readonly matches: UnitTest }
  | { readonly kind: 'start' | 'end' }
  | { readonly kind: 'group'; readonly branches: readonly (readonly Expression[])[] }
  | { readonly kind: 'repeat'; readonly body: Expression; readonly min: number; readonly max: number }

interface State {
  readonly kind: 'unit' | 'start' | 'end' | 'split' | 'accept'
  readonly matches: UnitTest | undefined
  readonly next: State[]
  /** The last round of matching that visited this state. */
  round: number
}

/** The states of one pattern. `a{3}` has three, and zod's pattern for IPv6 addresses about 1,200. */
const maxStates = 8192
const maxGroupDepth = 32

const escape = String.raw`\\(?:[dDwWsSnrtfv]|x[\da-fA-F]{2}|u[\da-fA-F]{4}|[^a-zA-Z\d])`
/** A class, an escape or a character. */
const unitSyntax = new RegExp(String.raw`\[(?:${escape}|[^\]\\])*\]|${escape}|[^\\()[\]{}*+?|^$]`, 'y')
const groupSyntax = /\((?:\?:|\?<\w+>)?/y
const quantifierSyntax = /(?:([*+?])|\{(\d{1,6})(,?)(\d{0,6})\})\??/y

/** Returns undefined if the text is not a supported pattern, or if compiling it exhausts the budget. */
export function parsePattern(source: string, budget: StepBudget): Pattern | undefined {
  try {
    return new Pattern(new Parser(source).parse(), budget)
  } catch (error) {
    // `RegExp` throws the same class for a range in the wrong order, as in `[z-a]`.
    if (error instanceof SyntaxError) return undefined
    throw error
  }
}

class Parser {
  readonly #source: string
  readonly #units = new Map<string, Expression>()
  #at = 0

  constructor(source: string) {
    this.#source = source
  }

  parse(): Expression {
    const whole = this.#group(0)
    if (this.#at < this.#source.length) throw new SyntaxError('unbalanced parenthesis')
    return whole
  }

  #group(depth: number): Expression {
    if (depth > maxGroupDepth) throw new SyntaxError('groups are nested too deeply')
    const branches: Expression[][] = []
    do {
      const items: Expression[] = []
      while (!'|)'.includes(this.#source[this.#at] ?? ')')) items.push(this.#item(depth))
      branches.push(items)
    } while (this.#skip('|'))
    return { kind: 'group', branches }
  }

  #item(depth: number): Expression {
    if (this.#skip('^')) return { kind: 'start' }
    if (this.#skip('$')) return { kind: 'end' }
    const isGroup = this.#take(groupSyntax) !== undefined
    const body = isGroup ? this.#group(depth + 1) : this.#unit()
    if (isGroup && !this.#skip(')')) throw new SyntaxError('unbalanced parenthesis')
    const [quantifier, sign, from, comma, to] = this.#take(quantifierSyntax) ?? []
    if (quantifier === undefined) return body
    if (sign !== undefined) return { kind: 'repeat', body, min: Number(sign === '+'), max: sign === '?' ? 1 : Infinity }
    const min = Number(from)
    const max = comma === '' ? min : to === '' ? Infinity : Number(to)
    if (max < min) throw new SyntaxError('bounds in the wrong order')
    return { kind: 'repeat', body, min, max }
  }

  #unit(): Expression {
    const [text] = this.#take(unitSyntax) ?? []
    if (text === undefined) throw new SyntaxError('unsupported syntax')
    return this.#units.getOrInsertComputed(text, () => ({ kind: 'unit', matches: compileUnit(text) }))
  }

  #skip(character: string): boolean {
    const isNext = this.#source[this.#at] === character
    if (isNext) this.#at++
    return isNext
  }

  #take(syntax: RegExp): RegExpExecArray | undefined {
    syntax.lastIndex = this.#at
    const match = syntax.exec(this.#source) ?? undefined
    if (match !== undefined) this.#at = syntax.lastIndex
    return match
  }
}

/** Compiles a class, an escape or a character into a test for one UTF-16 code unit. */
function compileUnit(text: string): UnitTest {
  if (text.length === 1 && text !== '.') return (unit) => unit === text.charCodeAt(0)
  const expression = new RegExp(text)
  const ascii: (boolean | undefined)[] = []
  const test: UnitTest = (unit) => expression.test(String.fromCharCode(unit))
  return (unit) => (unit < 128 ? (ascii[unit] ??= test(unit)) : test(unit))
}

export class Pattern {
  readonly #first: State
  #round = 0

  constructor(expression: Expression, budget: StepBudget) {
    let count = 0
    const state = (kind: State['kind'], next: State[], matches?: UnitTest): State => {
      if (++count > maxStates || !budget.spend(1)) throw new SyntaxError('too many states')
      return { kind, matches, next, round: 0 }
    }
    /** Returns the state that matches `item` and then continues at `after`. It creates at least one state. */
    const compile = (item: Expression, after: State): State => {
      switch (item.kind) {
        case 'unit':
          return state('unit', [after], item.matches)
        case 'start':
        case 'end':
          return state(item.kind, [after])
        case 'group': {
          const sequence = (items: readonly Expression[]): State =>
            items.length === 0 ? state('split', [after]) : items.reduceRight((next, each) => compile(each, next), after)
          return state('split', item.branches.map(sequence))
        }
        case 'repeat': {
          let first = state('split', [after])
          if (item.max === Infinity) first.next.push(compile(item.body, first))
          else for (let at = item.min; at < item.max; at++) first = state('split', [compile(item.body, first), after])
          for (let at = 0; at < item.min; at++) first = compile(item.body, first)
          return first
        }
      }
    }
    this.#first = compile(expression, state('accept', []))
  }

  /** Reports whether the pattern matches anywhere in the text. Returns false if the budget runs out first. */
  test(text: string, budget: StepBudget): boolean {
    let pending: State[] = []
    let following: State[] = []
    for (let at = 0; at <= text.length; at++) {
      const round = ++this.#round
      const unit = at < text.length ? text.charCodeAt(at) : undefined
      let steps = 0
      for (let state: State | undefined = this.#first; state !== undefined; state = pending.pop()) {
        steps++
        if (state.round === round) continue
        state.round = round
        const { kind, next, matches } = state
        if (kind === 'accept') return budget.spend(steps)
        if (matches !== undefined) {
          if (unit !== undefined && matches(unit)) following.push(next[0] as State)
        } else if (kind === 'split' || at === (kind === 'start' ? 0 : text.length)) {
          for (const other of next) pending.push(other)
        }
      }
      if (!budget.spend(steps)) return false
      ;[pending, following] = [following, pending]
    }
    return false
  }
}
