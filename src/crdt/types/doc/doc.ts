/**
 * The doc: an Automerge document of maps, lists, texts and counters. This file declares the type,
 * automerge-document.ts merges its cells, and doc-module.ts edits it.
 *
 * The value is plain JSON: texts become strings, counters numbers, dates ISO strings, and large integers the nearest
 * number.
 */
import type { Value } from '../../../base/encoding/value.ts'
import { lazyModule } from '../../../base/lazy-module.ts'
import type { CrdtType, TypeOperation } from '../../crdt-type-interface.ts'
import type * as DocModule from './doc-module.ts'

/** The implementation, which a node loads when it first meets a doc. */
export const docModule: () => typeof DocModule = lazyModule(() => import.meta.resolve('./doc-module.ts'))

function implementationOf(name: keyof typeof DocModule.docOperations): TypeOperation['run'] {
  return (cells, change, args) => docModule().docOperations[name](cells, change, args)
}

export const doc: CrdtType<Value> = {
  id: 11,
  name: 'doc',
  merge: 'as in Automerge: all edits of maps, lists and texts are kept; of concurrently set values, one is shown',
  isDocument: true,
  notesExistence: true,
  mergesWithin: true,
  repeatable: true,
  operations: {
    set: { parameters: ['path', 'value'], run: implementationOf('set') },
    unset: { parameters: ['path'], run: implementationOf('unset') },
    change: { parameters: ['change'], run: implementationOf('change') },
  },
  read: (cells) => docModule().readDocCells(cells),
  load: (cells, hasTime) => docModule().loadDoc(cells, hasTime),
  isLoaded: (cells) => docModule().isDocLoaded(cells),
  isContested: (cells) => docModule().isDocContested(cells),
}
