/** The entry point `@skein/core/conflicts`: the presentation of conflicts. It runs in browsers. */
export {
  choiceText,
  deciderLabels,
  discardsText,
  earlierDisputeText,
  fieldText,
  isOrdinaryWrite,
  leavesOpenText,
  locationName,
  needsHumanDecision,
  mixtureText,
  otherEntriesText,
  previewText,
  provenanceText,
  safeOutcomeLabels,
  totalsText,
  verdictText,
  wonText,
  writeText,
} from './format.ts'
export { severities } from './rules/rule-interface.ts'
