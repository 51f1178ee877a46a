import { fromBinaryString } from '../../../src/base/encoding/bytes.ts'
import { Reader, Writer } from '../../../src/base/encoding/msgpack.ts'
import { directoryRowKey, readBranch, type DirectoryNode } from '../../../src/replica/entries/chunk-directory.ts'
import { isChunkDirectory } from '../../../src/replica/entries/entry.ts'
import { entryKeyOf, spaceNumberOf, table, tableRange } from '../../../src/replica/rows/row-keys.ts'
import type { MapRows } from './rows.test-kit.ts'

/** Rewrites the directory of each large entry as version 0.5 wrote it: one list of all chunks, without summaries. */
export function writeDirectoriesOf05(rows: MapRows): void {
  for (const [rowKey, row] of rows.list(tableRange(table.entry))) {
    if (!isChunkDirectory(row)) continue
    const chunksBelow = ({ children = [] }: DirectoryNode, first: string): DirectoryNode[] =>
      children.flatMap((child, at) => {
        if (at === 0) child.first = first
        if (child.height === 0) return [child]
        const key = directoryRowKey(spaceNumberOf(rowKey).value, entryKeyOf(rowKey), child)
        const branch = readBranch(new Reader(rows.get(key) as Uint8Array))
        rows.del(key)
        return chunksBelow(branch, child.first)
      })
    const reader = new Reader(row, 1)
    reader.uint()
    for (let left = reader.array(); left > 0; left--) reader.uint()
    const writer = new Writer()
    writer.rawPart(row, 0, reader.at)
    const chunks = chunksBelow(readBranch(reader), '')
    writer.array(3 * chunks.length)
    for (const { first, id, count } of chunks) {
      writer.bin(fromBinaryString(first))
      writer.number(id)
      writer.number(count)
    }
    rows.put(rowKey, writer.finish())
  }
}
