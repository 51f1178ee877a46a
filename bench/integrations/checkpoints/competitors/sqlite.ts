/**
 * LangGraph's checkpointer for SQLite. Its driver is a native module that cannot be built everywhere, so Node's own SQLite takes the place of the
 * driver.
 */
import { DatabaseSync, type SQLInputValue } from 'node:sqlite'
import { SqliteSaver } from '@langchain/langgraph-checkpoint-sqlite'
import type { OpenSaver } from '../open-saver.ts'

type Row = readonly unknown[]

/** In the log mode that the checkpointer sets, SQLite waits for the disk only with `synchronous=FULL`. */
export function open(file: string, waitsForDisk: boolean): OpenSaver {
  const db = new DatabaseSync(file)
  db.exec(`PRAGMA synchronous=${waitsForDisk ? 'FULL' : 'NORMAL'}`)
  const driver = {
    pragma: (text: string) => db.exec(`PRAGMA ${text}`),
    exec: (sql: string) => db.exec(sql),
    prepare(sql: string) {
      const statement = db.prepare(sql)
      const bound = (values: Row) => values.map((value) => value ?? null) as SQLInputValue[]
      return {
        run: (...values: Row) => statement.run(...bound(values)),
        get: (...values: Row) => statement.get(...bound(values)),
        all: (...values: Row) => statement.all(...bound(values)),
      }
    },
    transaction:
      <Arguments extends Row>(work: (...values: Arguments) => void) =>
      (...values: Arguments) => {
        db.exec('BEGIN')
        work(...values)
        db.exec('COMMIT')
      },
  }
  return { saver: new SqliteSaver(driver as never), close: async () => db.close() }
}
