/** The entry point `@skein/client/internal`: helpers for the clients of plugins. It runs in browsers. */
export { allTasks } from './paginate-tasks.ts'
export { checkFieldSizes, checkJson } from './check-json.ts'
export type { RemoteSpaceAccess } from './space-access.ts'
