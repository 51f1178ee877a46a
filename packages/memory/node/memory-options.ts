import type { EmbeddingsOptions } from './embeddings.ts'

export interface MemoryOptions {
  /** The embedding model for semantic search. Without one, a search compares only words. */
  readonly embeddings?: EmbeddingsOptions
  /**
   * An ONNX model for natural language inference, by its name on the Hugging Face hub or its folder. It runs on this host
   * as the detector `nli`, which requires the package `@huggingface/transformers`.
   */
  readonly conflictModel?: string
}
