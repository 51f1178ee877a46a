/**
 * A presentation model for responses: sentences, facts and lists, as data. The command line prints it and the console
 * renders it, so both say the same, while each decides how to display a time, an amount or a link.
 */
import { shellQuote } from '../../base/text/format.ts'

/**
 * The shape of a status indicator, so that statuses do not differ by colour alone.
 * - `danger`: needs a decision now
 * - `warn`: drifted or stuck
 * - `ask`: needs a decision
 * - `run`: in progress
 * - `hold`: idle or paused
 * - `ok`: finished or in sync
 * - `away`: cancelled, unreachable or unknown
 */
export type Shape = 'danger' | 'warn' | 'ask' | 'run' | 'hold' | 'ok' | 'away'

/** A name that links to a page in the console. */
export interface ConsoleLink {
  readonly name: string
  readonly at: readonly string[]
  /** The space that the page concerns, if it is not part of the path. */
  readonly space?: string
}

/**
 * One displayable value. A plain number is an amount. In the object forms:
 * - `isRelative` asks for a relative time rather than an absolute one.
 * - `of` is the total that `amount` is part of.
 * - `state` is the machine-readable name of a status, which terminals show.
 * - `at` is the console page on which to act on the status.
 */
export type Detail =
  | string
  | number
  | undefined
  | ConsoleLink
  | { readonly time: number; readonly isRelative?: true }
  | { readonly amount: number; readonly of: number; readonly is?: Shape | undefined }
  | {
      readonly is: Shape
      readonly label: string
      readonly state?: string
      readonly at?: readonly string[]
      readonly space?: string
    }
  | { readonly value: unknown }
  | { readonly url: string }

export type Sentence = readonly Detail[]

/** Labelled values. Undefined ones are omitted. */
export type Facts = Readonly<Record<string, Detail | Sentence>>

export interface List {
  readonly name?: string
  /** The field names are the columns, and are the same in all rows. */
  readonly rows: readonly Facts[]
  /** The columns that narrow screens omit. */
  readonly minor?: readonly string[]
  /**
   * The empty state: what the list is for, and the action that adds the first row. Without it, an empty list is
   * omitted.
   */
  readonly empty?: NextAction & { readonly message: string }
}

/** A suggested next action, and the command that performs it. */
export interface NextAction {
  /** In the imperative: `grant more`. */
  readonly label: string
  /**
   * The command without the program name, including any options. Options cannot go in `args`, because an argument that
   * begins with a dash is treated as a plain value.
   */
  readonly command: string
  readonly args: readonly string[]
}

/**
 * Formats a command line. The arguments are untrusted, so they are quoted against shell interpretation and cannot be
 * taken for options.
 */
export function commandText({ command, args }: NextAction, program: string = 'skein'): string {
  const isPlain = args.every((word) => !word.startsWith('-'))
  return [program, command, ...(isPlain ? [] : ['--']), ...args.map(shellQuote)].join(' ')
}

/** A page with `facts` describes one item. Otherwise it is a list. */
export interface ResultPage {
  /** A headline that answers the question the user came with, without a full stop. */
  readonly title: Sentence
  readonly is?: Shape
  readonly summary?: readonly Sentence[]
  readonly facts?: Facts
  readonly lists: readonly List[]
  readonly next?: readonly NextAction[] | undefined
}

/**
 * A template tag that builds a sentence.
 *
 *     sentence`${budget.key} was exhausted at ${{ time: emptySince }}`
 */
export function sentence(strings: readonly string[], ...parts: readonly (Detail | Sentence)[]): Sentence {
  return strings.flatMap((text, at): Sentence => {
    const part = parts[at]
    return [text, ...(isSentence(part) ? part : [part])].filter((detail) => detail !== '' && detail !== undefined)
  })
}

export const isSentence = (value: Detail | Sentence): value is Sentence => Array.isArray(value)

/**
 * Returns the given sentences without the `false` and `undefined` items, so that callers can write `condition &&
 * sentence`.
 */
export function sentencesOf(...sentences: readonly (Sentence | false | undefined)[]): readonly Sentence[] {
  return sentences.filter((sentence): sentence is Sentence => Array.isArray(sentence))
}
