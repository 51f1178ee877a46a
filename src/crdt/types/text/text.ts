/**
 * The text: collaborative text, backed by a Yjs document. Each edit is a Yjs update (format V1) stored in a cell of its
 * own, whether it was made here or by a remote Yjs client. This file declares the type, materialized-text.ts merges its
 * cells, and text-operations.ts edits it.
 *
 * A Yjs document can have several named top-level objects, called roots. The entry's value is the plain text of the
 * root `rootName`, without formatting or embeds. A read returns the content of the other roots in `roots`, and `ydoc`
 * gives access to everything.
 */
import { lazyModule } from '../../../base/lazy-module.ts'
import type { CrdtType, TypeOperation } from '../../crdt-type-interface.ts'
import type * as TextModule from './text-module.ts'
import { journalKey, journalType, versionsKey, versionsType } from './text-sidecars.ts'

/** The implementation, which a node loads when it first meets a text. */
export const textModule: () => typeof TextModule = lazyModule(() => import.meta.resolve('./text-module.ts'))

function implementationOf(name: keyof typeof TextModule.textOperations): TypeOperation['run'] {
  return (cells, change, args) => textModule().textOperations[name](cells, change, args)
}

export const text: CrdtType<string> = {
  id: 10,
  name: 'text',
  merge: 'as in Yjs: all edits are kept, and the runs of different writers do not interleave',
  isDocument: true,
  notesExistence: true,
  sidecars: [
    { type: journalType, keyOf: journalKey },
    { type: versionsType, keyOf: versionsKey },
  ],
  operations: {
    insert: { parameters: ['at', 'text'], options: ['unit'], run: implementationOf('insert') },
    delete: { parameters: ['at', 'count'], options: ['unit'], run: implementationOf('delete') },
    replace: {
      parameters: ['find', 'text'],
      options: ['fragment', 'format', 'schema'],
      run: implementationOf('replace'),
    },
    update: { parameters: ['update', 'stateVector'], run: implementationOf('update') },
    undo: { parameters: ['agent', 'since', 'until'], result: 'value', run: implementationOf('undo') },
    saveVersion: { parameters: ['name'], dependsOnAbsence: true, run: implementationOf('saveVersion') },
    restoreVersion: { parameters: ['name'], dependsOnAbsence: true, run: implementationOf('restoreVersion') },
    deleteVersion: { parameters: ['name'], dependsOnAbsence: true, run: implementationOf('deleteVersion') },
  },
  read: (cells) => textModule().readTextCells(cells),
  isContested: () => false,
}
