/** Terminates Automerge's WebAssembly module for the rest of this process, as running out of memory does. */
import { setFlagsFromString } from 'node:v8'
import type * as A from '@automerge/automerge'
import { automerge } from '../../../../src/crdt/types/doc/automerge-library.ts'

/** 64 KiB each: more than the module begins with, so that it has to ask for more. */
const maxPages = 64

export function endAutomerge(): void {
  const { change, init } = automerge()
  const kept: A.Doc<unknown>[] = []
  setFlagsFromString(`--wasm-max-mem-pages=${maxPages}`)
  try {
    for (;;) {
      kept.push(
        change(init<{ list?: null[] }>(), (fields) => {
          fields.list = Array.from({ length: 10_000 }, () => null)
        }),
      )
    }
  } catch {
    // The module has terminated, as intended.
  }
}
