/**
 * The entry point `@skein/core/views`: the presentation model and the texts that the command line and the console
 * share. It runs in browsers.
 */
export { changeText, historyTexts, replacedText } from '../handles/describe-entry-history.ts'
export { missingFieldText, parseWhereText } from '../handles/where-text.ts'
export { findOutage, isExpected, isReachable, outageText } from '../node/fleet/membership/reachability.ts'
export { changeCount, sumLogCounts, type LogCounts } from '../service/views/log-counts.ts'
export {
  commandText,
  isSentence,
  type Detail,
  type Facts,
  type List,
  type NextAction,
  type ResultPage,
  type Sentence,
  type Shape,
} from '../service/views/presentation-model.ts'
export { undoPlaceText, undoProgressText, undoRemarks, undoTitle, undoValueText } from '../undo/views.ts'
