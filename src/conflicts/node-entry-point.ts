/**
 * The entry point `@skein/core/conflicts/node`: the parts of conflicts that run in a node, for plugins and the
 * simulator.
 */
export type { ConflictGroup } from './driver/conflict-groups.ts'
export type { ActionStatus, ConflictView, StatsOptions } from './driver/conflicts-api.ts'
export type { FactSource, PluginDetector } from './driver/endpoints.ts'
export { ConflictService, type ActionResponse, type RenderedAuditLine } from './operations/conflict-service.ts'
export { planDefinition } from './definition.ts'
export { ConflictProtocol, conflictsOf } from './protocol.ts'
export { conflictRowRanges, type Conflicts, type ConflictWorkEvent } from './replica-conflict-manager.ts'
export type { DecisionPreview, PreviewRow } from './operations/bulk-preview.ts'
export type { ConflictCapabilities, ConflictJob } from './resolve/conflict-jobs.ts'
export { declareRules } from './rule-set.ts'
export { recordIdOf, recordPrefix } from './system-keys.ts'
