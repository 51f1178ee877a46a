/** A queue of jobs that is compared with tasks. Its packages are not installed with the project. */
export interface Queue extends AsyncDisposable {
  /** Adds this many jobs. */
  add(count: number): Promise<void>
  /** Resolves when all of them are done, by 64 workers at once. */
  work(count: number): Promise<void>
}

/** `url` is that of a Postgres. */
export type OpenQueue = (url: string) => Promise<Queue>
