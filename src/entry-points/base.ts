/**
 * The entry point `@skein/core/base`: errors, limits, values and text formatting. It runs in browsers, and every command
 * loads it.
 */
export {
  decodeCursor,
  encodeCursor,
  fromForeignJson,
  fromJson,
  jsonOf,
  parseUntrustedJson,
} from '../base/encoding/json.ts'
export {
  asFields,
  asList,
  asString,
  isObject,
  isStringArray,
  roughSize,
  tryParseJson,
  type Fields,
  type Value,
} from '../base/encoding/value.ts'
export { errorTable, SkeinError, type ErrorCode } from '../base/errors.ts'
export { limits, streamProtocol } from '../base/limits.ts'
export {
  countText,
  durationText,
  listText,
  oneLine,
  readable,
  sentence,
  shellQuote,
  sizeText,
  valueText,
} from '../base/text/format.ts'
export { didYouMean } from '../base/text/suggest.ts'
