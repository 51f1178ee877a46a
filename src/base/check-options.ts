/** Checks the options object of a public call, and its lists of names. */
import { isStringArray } from './encoding/value.ts'
import { SkeinError } from './errors.ts'
import { didYouMean } from './text/suggest.ts'

/** Makes the compiler name the options of `T` that a list lacks, which the types would allow and the call reject. */
type Complete<T, Name> = [Exclude<keyof T, Name>] extends [never] ? unknown : { missing: Exclude<keyof T, Name> }

/** Rejects unknown options, because they are usually typos. `allowed` must name every option of `T`. */
export function checkOptions<T extends object, Name extends keyof T & string>(
  options: T,
  allowed: readonly Name[] & NoInfer<Complete<T, Name>>,
): T {
  if (typeof options !== 'object' || options === null)
    throw new SkeinError('invalid_argument', `options must be an object: pass { ${allowed.join(', ')} }`)
  for (const name of Object.keys(options)) {
    if (!(allowed as readonly string[]).includes(name)) {
      const hint = didYouMean(name, allowed)
      throw new SkeinError(
        'invalid_argument',
        `${name} is not an option; use ${allowed.join(', ')}${hint && `.${hint}`}`,
      )
    }
  }
  if ('signal' in options && options.signal !== undefined && !(options.signal instanceof AbortSignal)) {
    throw new SkeinError('invalid_argument', 'signal must be an AbortSignal')
  }
  return options
}

/** Returns one name or several as a list. A loop over a string would take each of its letters for a name. */
export function checkNames(names: string | readonly string[], argument: string): readonly string[] {
  if (typeof names === 'string') return [names]
  if (isStringArray(names)) return names
  throw new SkeinError('invalid_argument', `${argument} must be a name or a list of names`, { argument })
}
