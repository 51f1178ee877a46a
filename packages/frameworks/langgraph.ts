/** The exports of `skein/langgraph`. See docs/reference/frameworks.md. */
export { takeTurn } from './langgraph-turns.ts'
export { SkeinSaver, type Config } from './langgraph-checkpointer.ts'
export { SkeinStore, type SkeinStoreOptions } from './langgraph-store.ts'
