/**
 * A presentation model for responses: sentences, facts and lists, as data. The command line prints it and the console
 * renders it, so both say the same, while each decides how to display a time, an amount or a link.
 */
import { shellQuote } from '../../base/readable.ts'

/**
 * The shape of a status indicator, so that statuses do not differ by colour alone. `danger`: decide now. `warn`: drift,
 * stuck. `ask`: needs a decision. `run`: in progress. `hold`: idle, paused. `ok`: finished, in sync.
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
 * One displayable value. Numbers are amounts. `isFar` prefers a relative time to an absolute one. `of` is the total
 * that the amount is part of. `state` is the machine-readable name of a status, which terminals show. `at` is the page
 * on which to act on the status.
 */
export type Detail =
  | string
  | number
  | undefined
  | ConsoleLink
  | { readonly time: number; readonly isFar?: true }
  | { readonly amount: number; readonly of: number; readonly is?: Shape | undefined }
  | {
      readonly is: Shape
      readonly says: string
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
  readonly none?: Next & { readonly says: string }
}

/** A suggested next action, and the command that performs it. */
export interface Next {
  /** In the imperative: `grant more`. */
  readonly does: string
  /** The command without the program name. Options go here, because any of the arguments may begin with a dash. */
  readonly command: string
  readonly args: readonly string[]
}

/**
 * Formats a command line. The arguments are untrusted, so they are quoted against shell interpretation and cannot be
 * taken for options.
 */
export function commandText({ command, args }: Next, program: string = 'skein'): string {
  const isPlain = args.every((word) => !word.startsWith('-'))
  return [program, command, ...(isPlain ? [] : ['--']), ...args.map(shellQuote)].join(' ')
}

/** A page with `facts` describes one item. Otherwise it is a list. */
export interface AnswerPage {
  /** A headline that answers the question the user came with, without a full stop. */
  readonly title: Sentence
  readonly is?: Shape
  readonly says?: readonly Sentence[]
  readonly facts?: Facts
  readonly lists: readonly List[]
  readonly next?: readonly Next[] | undefined
}

/**
 * A template tag that builds a sentence.
 *
 *     say`${budget.key} lasts until about ${{ time: emptyAt }}`
 */
export function say(strings: readonly string[], ...parts: readonly (Detail | Sentence)[]): Sentence {
  return strings.flatMap((text, at): Sentence => {
    const part = parts[at]
    return [text, ...(isSentence(part) ? part : [part])].filter((detail) => detail !== '' && detail !== undefined)
  })
}

export const isSentence = (value: Detail | Sentence): value is Sentence => Array.isArray(value)

/** Drops the sentences whose condition is false. */
export function those(...sentences: readonly (Sentence | false | undefined)[]): readonly Sentence[] {
  return sentences.filter((sentence): sentence is Sentence => Array.isArray(sentence))
}
