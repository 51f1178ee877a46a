/** A job queue that is compared with Skein's tasks. Its packages are not installed with the project. */
export interface Queue extends AsyncDisposable {
  /** Adds this many jobs. */
  add(count: number): Promise<void>
  /** Resolves when 64 concurrent workers have completed all of them. */
  work(count: number): Promise<void>
}

/** `url` is the address of a Postgres server. */
export type OpenQueue = (url: string) => Promise<Queue>
