/** The exports of `skein/memory`: the client API of the memory that agents share, and the plugin that indexes it. */
export * from './client.ts'
export { memoryPlugin, type MemoryOptions } from './plugin.ts'
export type { EmbeddingsOptions } from './node/embeddings.ts'
