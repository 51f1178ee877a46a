/** The entry point `@skein/worker/drift`: observed resources, and the records that reconcilers keep about them. */
export {
  decodeRecordedState,
  encodeDesiredState,
  encodeSweep,
  hasUnobservedChange,
  observationFailure,
  type ObservationSummary,
} from './resource-records.ts'
export { emptyRecordedState, isEqual, type ObservedResource, type RecordedState } from './resource-types.ts'
