/** The files in `frozen`, which released versions have written. They are never changed or removed. */
import { mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { brotliDecompressSync } from 'node:zlib'

/** The files of a data directory by path, as base64. */
export type PackedDirectory = Readonly<Record<string, string>>

/** What a release has written, and what it read from that. */
export interface Fixture {
  readonly files: PackedDirectory
  /** As base64. */
  readonly backup: string
  /** Its docs/internals/protocol-vectors.json. */
  readonly vectors: unknown
  /** The secrets of the fleet that was created for the fixture. */
  readonly secrets: { readonly joinToken: string; readonly agentToken: string }
  /** The wall clock at which `answers` were read. */
  readonly readAtMs: number
  readonly answers: Readonly<Record<'data' | 'node', Readonly<Record<string, unknown>>>>
}

const frozenDir = join(import.meta.dirname, 'frozen')
const suffix = '.json.br'

/** The releases whose fixtures this version must read. */
export function frozenReleases(): readonly string[] {
  const files = readdirSync(frozenDir).filter((name) => name.endsWith(suffix))
  return files.map((name) => name.slice(0, -suffix.length))
}

export function fixturePath(release: string): string {
  return join(frozenDir, release + suffix)
}

export function readFixture(release: string): Fixture {
  return JSON.parse(brotliDecompressSync(readFileSync(fixturePath(release))).toString()) as Fixture
}

export function unpackDirectory(files: PackedDirectory, dir: string): void {
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(join(dir, dirname(path)), { recursive: true, mode: 0o700 })
    writeFileSync(join(dir, path), Buffer.from(content, 'base64'), { mode: 0o600 })
  }
}
