/** The entry point `@skein/health`: the health report and the timeline. */
export { createProblem, getHealthReport, problemKindsOf, type Health, type HealthProblem } from './health-report.ts'
export type { Timeline } from './timeline.ts'
