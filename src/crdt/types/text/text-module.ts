/** What the rest of a node calls through `textModule()`. */
export { readInFormat } from '../../../rich-text/text-formats.ts'
export { materializeText, parseUpdate, stateAsUpdate, stateVectorOf, ydoc } from './materialized-text.ts'
export { listVersions, loadVersion } from './named-versions.ts'
export { authoredTextOf } from './text-authors.ts'
export { EditJournal, settleCollisions, textKeyOf } from './text-journal.ts'
export { readTextCells, textOperations } from './text-operations.ts'
export { splitRecord } from './text-records.ts'
export { checkUpdate } from './yjs-check.ts'
