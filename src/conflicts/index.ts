/** The entry point `@skein/core/conflicts`: the presentation of conflicts. It runs in browsers. */
export {
  choiceText,
  deciderLabels,
  discardsText,
  earlierDisputeText,
  fieldText,
  isOrdinaryWrite,
  locationName,
  previewText,
  provenanceText,
  safeOutcomeLabels,
  totalsText,
  verdictText,
  writeText,
} from './format.ts'
export { severities } from './rules/rule-interface.ts'
