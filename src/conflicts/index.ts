/** The entry point `@skein/core/conflicts`: the presentation of conflicts. It runs in browsers. */
export {
  choiceText,
  deciderLabels,
  fieldText,
  locationName,
  previewText,
  safeOutcomeLabels,
  totalsText,
  verdictText,
  writeText,
} from './format.ts'
export { rejectUndefinedFields } from './record/choice.ts'
export { severities } from './rules/rule-interface.ts'
