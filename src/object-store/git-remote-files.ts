/**
 * Stores a few files on a git remote, under a ref outside of branches and tags. It runs the user's own git, so their
 * keys and credential helpers work. Each push names the tip that it expects, which makes it a compare-and-swap. No refs
 * or objects are added to the clone.
 *
 * Every commit contains all files. Its message lists the recent pushes and their members, for `push-rate-limit.ts`.
 */
import { execFile } from 'node:child_process'
import { createHash, randomUUID } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { mkdir, readFile, rm } from 'node:fs/promises'
import { hostname, tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isatty } from 'node:tty'
import { SkeinError } from '../base/errors.ts'
import { asFields, tryParseJson, asList } from '../base/encoding/value.ts'
import { claimPace, mayPush, joinPace, nextPushMs, type Pace } from './push-rate-limit.ts'

export const fleetRef = 'refs/skein/fleet'
/** The timeout of one git command. Untuned: about ten times the typical duration over the internet. */
const gitTimeoutMs = 30_000
/** Larger files are not read, and the next push removes them. */
const maxFileBytes = 16_777_216
const maxOutputBytes = 268_435_456
/**
 * The maximum total uncompressed size of the files. Anyone with push access could otherwise push a few kilobytes that
 * expand to gigabytes. If the limit is exceeded, the largest files are not read, and the next push removes them.
 */
const maxTotalBytes = 134_217_728
/**
 * After this many commits, the next commit has no parent, which starts a new history. This bounds what a joining node
 * fetches, and lets the server garbage-collect the older commits.
 */
const maxCommits = 64
/** The local directory of fetched git objects is cleared after this many fetches that found a new commit. */
const maxCachedChanges = 256
const maxMembers = 32
const identity = ['-c', 'user.name=skein', '-c', 'user.email=skein@localhost']
const noMaintenance = ['-c', 'gc.auto=0', '-c', 'maintenance.auto=false', '-c', 'fetch.writeCommitGraph=false']
const plainPush = ['-c', 'push.followTags=false', '-c', 'push.gpgSign=false', '-c', 'push.recurseSubmodules=no']
/** Matches git's output when the remote's tip is not the expected one. */
const lostRace = /^!.*(?:stale info|cannot lock ref|incorrect old value|failed to update ref|fetch first)/m
const noRef = /couldn't find remote ref/
/** Matches git's output for errors that a retry cannot fix, such as missing permissions. */
const permanentError =
  /Authentication failed|Permission denied|could not read|returned error: 40|remote rejected|not (?:found|appear to be|a git repository)/

/**
 * The member id is a hash of the host name and the home directory, so all processes of one user on one host share a
 * time slot for pushing. A user in a container may have no home directory, hence the empty fallback.
 */
const home = process.env['HOME'] ?? process.env['USERPROFILE'] ?? ''
const member = createHash('sha256').update(`${hostname()} ${home}`).digest('hex').slice(0, 8)

type Files = ReadonlyMap<string, Buffer>
/** New content of files, or undefined to remove one. */
export type FileChanges = ReadonlyMap<string, Buffer | undefined>

interface PendingWrite {
  readonly decide: (files: Files) => FileChanges
  readonly pace: Pace
  readonly done: () => void
  readonly failed: (error: unknown) => void
}

function withChanges(files: Files, changes: FileChanges): Files {
  return new Map([...files, ...changes].filter((entry): entry is [string, Buffer] => entry[1] !== undefined))
}

let caches: string | undefined

/** Returns a new directory for fetched objects. It is removed when the process exits. */
function newCache(): string {
  if (caches === undefined) {
    const dir = (caches = mkdtempSync(join(tmpdir(), 'skein-git-')))
    process.once('exit', () => rmSync(dir, { recursive: true, force: true }))
  }
  return join(caches, randomUUID())
}

export class RemoteFiles {
  files: Files = new Map()
  /** The number of git invocations that contacted the remote. */
  requests = 0
  /** The total size of the files that were too large to read. */
  unreadBytes = 0
  readonly #clone: string
  readonly #remote: string
  readonly #ref: string
  readonly #cache: string = newCache()
  #environment: Promise<NodeJS.ProcessEnv> | undefined
  #tip = ''
  #ids: ReadonlyMap<string, string> = new Map()
  #writes: readonly PendingWrite[] = []
  readonly #end = new AbortController()
  #pushes: readonly number[] = []
  #members: readonly string[] = []
  /** Commits since the history was last restarted. */
  #commits = 0
  #changes = 0
  #fetchedMs = 0
  #last: Promise<unknown> = Promise.resolve()
  #next: Promise<void> | undefined

  constructor(clone: string, remote: string, ref: string = fleetRef) {
    this.#clone = clone
    this.#remote = remote
    this.#ref = ref
  }

  /** Fetches the current files from the remote. All calls made while a fetch is in progress share one further fetch. */
  refresh(): Promise<void> {
    this.#next ??= this.#serialize(() => {
      this.#next = undefined
      return this.#refresh()
    })
    return this.#next
  }

  /**
   * Calls `decide` with the current files, and pushes the changes that it returns. The push waits until this member's
   * time slot has come and the rate limit `pace` allows a push. If another member pushes first, `decide` is called
   * again with the new files. All pending writes go into one push.
   */
  async write(decide: (files: Files) => FileChanges, pace: Pace = claimPace): Promise<void> {
    if (decide(this.files).size === 0) return
    const { promise, resolve: done, reject: failed } = Promise.withResolvers<void>()
    this.#writes = [...this.#writes, { decide, pace, done, failed }]
    if (this.#writes.length === 1) void this.#writeAll()
    await promise
  }

  async #writeAll(): Promise<void> {
    while (this.#writes.length > 0) {
      const nowMs = Date.now()
      await sleep(nextPushMs(this.#members, member, nowMs) - nowMs, undefined, { signal: this.#end.signal }).catch(
        () => undefined,
      )
      if (this.#end.signal.aborted) return
      const isTime = (): boolean => this.#writes.some(({ pace }) => this.isFree(pace))
      if (!isTime()) continue
      const batch = [...this.#writes]
      try {
        const isDone = await this.#serialize(async () => {
          await this.#refresh()
          const changes = new Map<string, Buffer | undefined>()
          for (const { decide } of batch) {
            for (const [name, content] of decide(withChanges(this.files, changes))) changes.set(name, content)
          }
          return changes.size === 0 || (isTime() && (await this.push(changes)))
        })
        if (!isDone) continue
        for (const { done } of batch) done()
      } catch (error) {
        for (const { failed } of batch) failed(error)
      }
      this.#writes = this.#writes.filter((write) => !batch.includes(write))
    }
  }

  isFree(pace: Pace): boolean {
    return mayPush(this.#pushes, pace, Date.now())
  }

  /** Fails all pending writes. */
  close(): void {
    this.#end.abort()
    for (const { failed } of this.#writes) failed(new SkeinError('closed', 'the git remote is closed'))
  }

  /** Pushes immediately, on top of the last known tip. Returns false if the remote has moved since. */
  async push(changes: FileChanges): Promise<boolean> {
    const ids = new Map(this.#ids)
    for (const [name, content] of changes) {
      if (content === undefined) ids.delete(name)
      else ids.set(name, (await this.#git(['hash-object', '-w', '--stdin'], content)).toString().trim())
    }
    const rows = [...ids].map(([name, id]) => `100644 blob ${id}\t${name}\0`)
    const tree = (await this.#git(['mktree', '-z'], Buffer.from(rows.join('')))).toString().trim()
    const isFirst = this.#tip === '' || this.#commits >= maxCommits
    const commits = isFirst ? 1 : this.#commits + 1
    const members = [...new Set([member, ...this.#members])].slice(0, maxMembers)
    // Record the push before attempting it, because a rejected push also counts towards the rate limit.
    const pushes = (this.#pushes = [...this.#pushes, Date.now()].slice(-joinPace.maxPushes))
    // Include a random id in the commit message. Without it, two members that write the same content could create the
    // same commit, and both pushes would succeed.
    const message = JSON.stringify({ id: randomUUID(), commits, pushes, members })
    const parent = isFirst ? [] : ['-p', this.#tip]
    const commit = await this.#git([...identity, 'commit-tree', tree, ...parent, '-m', message])
    const [id, lease] = [commit.toString().trim(), `--force-with-lease=${this.#ref}:${this.#tip}`]
    const args = [...plainPush, 'push', '--porcelain', '--no-verify', lease, this.#remote, `${id}:${this.#ref}`]
    if (lostRace.test((await this.#git(args, undefined, lostRace)).toString())) return false
    this.files = withChanges(this.files, changes)
    this.#ids = ids
    this.#tip = id
    this.#commits = commits
    this.#members = members
    return true
  }

  /** Removes the ref. */
  async remove(): Promise<void> {
    await this.#git([...plainPush, 'push', '--no-verify', this.#remote, `:${this.#ref}`])
  }

  #serialize<T>(run: () => Promise<T>): Promise<T> {
    const result = this.#last.then(run, run)
    this.#last = result.catch(() => undefined)
    return result
  }

  /**
   * Fetches the ref, transferring nothing if it is unchanged.
   *
   * The fetch creates no local ref, so the id of the fetched commit is read from git's packet trace. `ls-remote` would
   * also give the id, but it lists all refs, which is expensive with thousands of pull requests.
   */
  async #refresh(): Promise<void> {
    const isFresh = this.#changes >= maxCachedChanges
    if (isFresh) await rm(this.#cache, { recursive: true, force: true })
    if (isFresh) this.#changes = 0
    const negotiation = isFresh || this.#tip === '' ? [] : [`--negotiation-tip=${this.#tip}`]
    const quiet = ['fetch', '-q', '--no-tags', '--no-write-fetch-head', '--no-recurse-submodules', '--refmap=']
    const packets = join(this.#cache, 'packets')
    const args = [...noMaintenance, ...quiet, ...negotiation, this.#remote, this.#ref]
    await this.#git(args, undefined, noRef, { GIT_TRACE_PACKET: packets })
    const match = new RegExp(String.raw`< (\w+) ${this.#ref}(?:\\0.*)?$`, 'm').exec(await readFile(packets, 'utf8'))
    await rm(packets)
    const tip = match?.[1] ?? ''
    if (tip === '') {
      this.files = new Map()
      this.#ids = new Map()
      this.#tip = ''
    } else if (tip !== this.#tip) await this.#load(tip)
    this.#fetchedMs = Date.now()
  }

  async #load(tip: string): Promise<void> {
    this.#changes++
    const rows = (await this.#git(['ls-tree', '-z', '-l', tip])).toString().split('\0')
    const listed = rows.flatMap((row) => {
      const [, id = '', size, name = ''] = /^100644 blob (\w+) +(\d+)\t(.+)$/s.exec(row) ?? []
      return id === '' ? [] : [{ id, name, size: Number(size) }]
    })
    let bytes = 0
    const isRead = ({ size }: { readonly size: number }): boolean =>
      size <= maxFileBytes && (bytes += size) <= maxTotalBytes
    const readable = listed.toSorted((a, b) => a.size - b.size).filter(isRead)
    this.unreadBytes =
      listed.reduce((sum, { size }) => sum + size, 0) - readable.reduce((sum, { size }) => sum + size, 0)
    const before = new Map([...this.#ids].map(([name, id]) => [id, this.files.get(name)]))
    const fresh = [...new Set(readable.map(({ id }) => id))].filter((id) => before.get(id) === undefined)
    const [commit, ...contents] = await this.#read([tip, ...fresh])
    for (const [at, id] of fresh.entries()) before.set(id, contents[at])
    this.files = new Map(readable.map(({ id, name }) => [name, before.get(id) as Buffer]))
    this.#ids = new Map(readable.map(({ id, name }) => [name, id]))
    this.#tip = tip
    this.#applyPushHistory(asFields(tryParseJson(String(commit).split('\n\n')[1] ?? '')))
  }

  /**
   * Updates the known push times and members from the message of a fetched commit. The pushing member's clock may be
   * wrong, so the time of the last push is clamped to the period between this member's previous fetch and now.
   */
  #applyPushHistory({ pushes, members, commits }: Readonly<Record<string, unknown>>): void {
    const nowMs = Date.now()
    const times = asList(pushes).map((time) => Math.min(Number(time) || 0, nowMs))
    const lastMs = Math.max(times.pop() ?? 0, this.#fetchedMs)
    const all = [...new Set([...times, lastMs, ...this.#pushes])].toSorted((a, b) => a - b)
    this.#pushes = all.slice(-joinPace.maxPushes)
    this.#members = asList(members).map(String)
    this.#commits = Number(commits) || maxCommits
  }

  async #read(ids: readonly string[]): Promise<readonly Buffer[]> {
    const all = await this.#git(['cat-file', '--batch'], Buffer.from(`${ids.join('\n')}\n`))
    let at = 0
    return ids.map(() => {
      const end = all.indexOf('\n', at)
      const size = Number(all.subarray(at, end).toString().split(' ')[2])
      at = end + 1 + size + 1
      return all.subarray(end + 1, end + 1 + size)
    })
  }

  async #git(
    args: readonly string[],
    input?: Buffer,
    mayFail?: RegExp,
    variables?: NodeJS.ProcessEnv,
  ): Promise<Buffer> {
    const command = args.find((word, at) => !word.startsWith('-') && args[at - 1] !== '-c') ?? ''
    if (['fetch', 'push'].includes(command)) this.requests++
    await mkdir(this.#cache, { recursive: true })
    this.#environment ??= this.#environmentOf()
    return this.#run(args, { ...(await this.#environment), ...variables }, input, (error, stdout, stderr) => {
      if (mayFail?.test(stdout + stderr) === true) return undefined
      const reason = (/^!.*/m.exec(stdout)?.[0] ?? stderr.trim().split('\n')[0]) || error.message
      return new SkeinError(
        permanentError.test(stdout + stderr) ? 'bucket_rejected' : 'peer_unreachable',
        `git ${command}: ${reason}`,
      )
    })
  }

  async #environmentOf(): Promise<NodeJS.ProcessEnv> {
    const own = { ...process.env, LC_ALL: 'C', GIT_TERMINAL_PROMPT: '0' }
    const objects = await this.#run(['rev-parse', '--git-path', 'objects'], own, undefined, () => undefined)
    return {
      ...own,
      // If stdin is not a terminal, disable ssh's prompts. They would otherwise appear in the terminal of whichever
      // program started this process, such as a coding agent.
      ...(isatty(0) ? {} : { SSH_ASKPASS: 'false', SSH_ASKPASS_REQUIRE: 'force' }),
      GIT_OBJECT_DIRECTORY: this.#cache,
      GIT_ALTERNATE_OBJECT_DIRECTORIES: resolve(this.#clone, objects.toString().trim()),
    }
  }

  #run(
    args: readonly string[],
    env: NodeJS.ProcessEnv,
    input: Buffer | undefined,
    faultOf: (error: Error, stdout: string, stderr: string) => Error | undefined,
  ): Promise<Buffer> {
    return new Promise((succeed, fail) => {
      // `windowsHide` is set because on Windows this process has no console, so git would open a console window.
      const options = {
        env,
        timeout: gitTimeoutMs,
        encoding: 'buffer',
        maxBuffer: maxOutputBytes,
        windowsHide: true,
      } as const
      const child = execFile('git', ['-C', this.#clone, ...args], options, (error, stdout, stderr) => {
        const fault = error === null ? undefined : faultOf(error, stdout.toString(), stderr.toString())
        if (fault === undefined) succeed(stdout)
        else fail(fault)
      })
      child.stdin?.on('error', () => undefined).end(input)
    })
  }
}
