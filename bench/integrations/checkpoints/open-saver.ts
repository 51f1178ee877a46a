/** What the suite needs of a checkpointer. The competitors are compiled on their own, and import only this file. */
import type { BaseCheckpointSaver } from '@langchain/langgraph-checkpoint'

export interface OpenSaver {
  readonly saver: BaseCheckpointSaver
  readonly close: () => Promise<void>
}
