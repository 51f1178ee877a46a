/**
 * Runs the storage test suites of agent frameworks against Skein's adapters and a real node. Each framework is
 * installed at its lower bound in `clients/python/pyproject.toml`, or with `--newest` at the newest version in range.
 */
import { existsSync, globSync, readFileSync } from 'node:fs'
import { readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SkeinSessionStore } from '../../../packages/frameworks/claude.ts'
import { connect } from '../../../packages/client/index.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { problemAfterCrash } from '../../integration/frameworks/crash.ts'
import {
  cache,
  isNewest,
  newestOf,
  newestPackage,
  NotInstalled,
  npmPackages,
  once,
  outputOf,
  pythonWith,
  run,
  timeout,
} from './installed.ts'
import type { Part, Result } from './suite.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'
import { hasPython, pythonCommand } from '../../support/python.test-kit.ts'

interface Counts {
  readonly passed: number
  readonly failed: number
  readonly leftOut: Readonly<Record<string, number>>
}

const root = join(import.meta.dirname, '../../..')
const client = join(root, 'clients', 'python')
const programs = join(root, 'test/integration/frameworks')

let served: Promise<string> | undefined
/** The URL of the node that all suites share. */
function nodeUrl(): Promise<string> {
  return (served ??= openNodeWithPlugins({ memory: true }).then(
    async (node) => (await createHttp({ node, auth: 'none', port: 0 })).url,
  ))
}

const resultOf = (version: string, { leftOut, ...figures }: Counts, passed = 1): Result => {
  return { version, figures, min: { passed }, leftOut }
}

/** The source files of an extra's adapter. */
function modulesOf(extra: string): string[] {
  const name = extra.replace('-', '_')
  if (!existsSync(join(client, 'skein_client', `${name}.py`))) return []
  return globSync(`skein_client/**/${name}*.py`, { cwd: client })
}

/** The framework of each extra, from requirements such as `langgraph>=1.3.7,<2`. */
const extras = new Map<string, { readonly name: string; readonly version: string }>()
const requirements = /^([\w-]+) = \["([\w-]+)>=([\d.]+),<([\d.]+)"/gm
const project = readFileSync(join(client, 'pyproject.toml'), 'utf8')
for (const [, extra = '', name = '', version = '', end = ''] of project.matchAll(requirements)) {
  // The file has other requirements, such as those of the build.
  if (modulesOf(extra).length === 0) continue
  extras.set(extra, { name, version: isNewest ? await newestOf(name, end) : version })
}
const pytest = ['pytest==9.2.0', 'pytest-asyncio==1.5.0', 'pytest-mock==3.17.0', 'hatchling==1.33.0']
const savers = ['langgraph-checkpoint-conformance==0.0.2', 'langgraph-checkpoint-sqlite==3.2.0', 'orjson==3.13.0']
/** Additional packages that an extra's suites need. */
const needs: Readonly<Record<string, readonly string[]>> = { langgraph: [...savers, ...pytest], openai: pytest }

export async function pythonOf(extra: string): Promise<string> {
  const { name, version } = frameworkOf(extra)
  return pythonWith([`${name}==${version}`, 'websockets', ...(needs[extra] ?? [])], !isNewest)
}

export function frameworkOf(extra: string): { readonly name: string; readonly version: string } {
  const framework = extras.get(extra)
  if (framework === undefined) throw new Error(`clients/python/pyproject.toml has no extra ${extra}`)
  return framework
}

interface PythonSuite {
  readonly extra: string
  readonly part: string
  /** The package whose sources contain the tests. Without `tests`, the suite is a function in ours.py. */
  readonly source?: string
  readonly tests?: readonly string[]
  /** Framework classes that ours.py replaces. */
  readonly replaces?: readonly string[]
  /** By reason, a regular expression that matches the source of tests that do not apply to Skein. */
  readonly leavesOut?: Readonly<Record<string, string>>
  /** The minimum number of passing tests. */
  readonly min?: number
}

export function ofPython({
  extra,
  part,
  source,
  tests = [],
  replaces = [],
  leavesOut = {},
  min = 1,
}: PythonSuite): Part {
  const { name, version } = frameworkOf(extra)
  return {
    of: name,
    part,
    async run() {
      const python = await pythonOf(extra)
      const env = {
        PYTHONPATH: [client, join(client, 'tests'), programs].join(':'),
        PYTHONDONTWRITEBYTECODE: '1',
        SKEIN_NODE: await nodeUrl(),
        SKEIN_SUITE: JSON.stringify({ replaces, leavesOut }),
      }
      const sources = source === undefined ? programs : await sourcesOf(python, source)
      const pytest = ['-m', 'pytest', '-q', '--tb=short', '-p', 'ours', '-p', 'no:cacheprovider', '--asyncio-mode=auto']
      const words = part === 'guide' ? ['ours.py', 'guide', extra] : ['ours.py', extra]
      const own = ['approvals', 'deferred', 'merges', 'loop', 'stores'].includes(part) ? [`${part}.py`, extra] : words
      const program = tests.length === 0 ? own : [...pytest, ...tests]
      const output = await outputOf(python, program, { cwd: sources, env })
      const counts = /^\{"passed".*$/m.exec(output)?.[0]
      if (counts === undefined) throw new Error(output)
      const found = JSON.parse(counts) as Counts
      if (found.failed > 0) process.stderr.write(output)
      return resultOf(version, found, min)
    },
  }
}

export async function sourcesOf(python: string, source: string): Promise<string> {
  const folder = await once(join(cache, 'sources', source), async () => {
    const to = join(cache, 'sources', source)
    const how = ['--no-deps', '--no-binary', ':all:', '--no-build-isolation', '--disable-pip-version-check']
    await run(python, ['-m', 'pip', 'download', '-q', ...how, '-d', to, source], { timeout })
    const [archive = ''] = await readdir(to)
    await run('tar', ['xzf', archive, '--strip-components', '1'], { cwd: to })
  })
  return folder
}

interface VitestReport {
  readonly success: boolean
  readonly numPassedTests: number
  readonly numFailedTests: number
  readonly numPendingTests: number
}

/** The vitest files whose path begins with `file`, run here at full size. CI runs them at the quick size. */
export function ofJavaScript(framework: string, part: string, file: string, test: string = ''): Part {
  return {
    of: framework,
    part,
    async run() {
      const report = join(tmpdir(), `skein-suite-${process.pid}.json`)
      const vitest = join(root, 'node_modules', 'vitest', 'vitest.mjs')
      const words = [vitest, 'run', file, '-t', test, '--reporter=json', `--outputFile=${report}`]
      await outputOf(process.execPath, words, { env: { SKEIN_TEST_SIZE: 'full' } })
      const counts = JSON.parse(readFileSync(report, 'utf8')) as VitestReport
      await rm(report)
      const { version } = JSON.parse(readFileSync(join(root, 'node_modules', framework, 'package.json'), 'utf8')) as {
        version: string
      }
      // A file that does not load has no failed test, and vitest counts the tests that `-t` excludes as skipped.
      const failed = Math.max(counts.numFailedTests, counts.success ? 0 : 1)
      const skipped = test === '' ? counts.numPendingTests : 0
      return { version, figures: { passed: counts.numPassedTests, failed, skipped }, min: { passed: 1 } }
    },
  }
}

const claude = '@anthropic-ai/claude-agent-sdk'

/** The SDK's package includes conformance tests for session stores. Its platform binaries are not installed. */
const claudeSessions: Part = {
  of: claude,
  part: 'session store',
  async run() {
    const version = isNewest ? await newestPackage(claude) : '0.3.362'
    const modules = await npmPackages([`${claude}@${version}`], ['--omit=optional', '--omit=peer'])
    const { runSessionStoreConformance } = (await import(join(modules, claude, 'testing.mjs'))) as {
      readonly runSessionStoreConformance: (
        makeStore: () => SkeinSessionStore,
        options: { readonly test: (name: string, run: () => Promise<void>) => void },
      ) => void
    }
    const client = await connect({ node: await nodeUrl(), agent: 'suite' })
    const tests: (readonly [name: string, run: () => Promise<void>])[] = []
    const test = (name: string, run: () => Promise<void>): void => void tests.push([name, run])
    runSessionStoreConformance(() => new SkeinSessionStore(client.space(`suite-${crypto.randomUUID()}`)), { test })
    let failed = 0
    for (const [name, run] of tests) {
      try {
        await run()
      } catch (error) {
        process.stderr.write(`${name}: ${String(error)}\n`)
        failed++
      }
    }
    await client.close()
    return resultOf(version, { passed: tests.length - failed, failed, leftOut: {} }, 14)
  },
}

/** A turn resumes on another host when the first one dies, and its tool takes effect once. */
function afterCrash(extra: string): Part {
  const { name, version } = frameworkOf(extra)
  return {
    of: name,
    part: 'a host dies',
    async run() {
      const problem = await problemAfterCrash(await pythonOf(extra), extra)
      if (problem !== undefined) process.stderr.write(`${problem}\n`)
      return resultOf(version, {
        passed: problem === undefined ? 1 : 0,
        failed: problem === undefined ? 0 : 1,
        leftOut: {},
      })
    },
  }
}

/** An adapter passes pyright and mypy in strict mode. CI leaves out these modules, because it has no framework. */
function types(extra: string): Part {
  const { name, version } = frameworkOf(extra)
  return {
    of: name,
    part: 'types',
    async run() {
      if (!hasPython) throw new NotInstalled('the type checkers are missing: run install_tools of .ci/tools.sh')
      const python = await pythonOf(extra)
      const files = modulesOf(extra)
      // pyright skips the files that pyproject.toml excludes, even if they are named.
      const config = join(client, `pyright-${process.pid}.json`)
      await writeFile(config, JSON.stringify({ extends: 'pyproject.toml', include: files, exclude: [] }))
      const checks = [
        ['pyright', '--project', config, '--pythonpath', python],
        ['mypy', '--python-executable', python, '--cache-dir', join(cache, 'mypy', extra), ...files],
      ]
      try {
        const env = { PYRIGHT_PYTHON_IGNORE_WARNINGS: '1' }
        for (const check of checks) await run(pythonCommand, ['-m', ...check], { cwd: client, env })
      } finally {
        await rm(config)
      }
      return resultOf(version, { passed: checks.length, failed: 0, leftOut: {} })
    },
  }
}

export const parts: readonly Part[] = [
  ofPython({ extra: 'langgraph', part: 'checkpointer', min: 69 }),
  ofPython({ extra: 'langgraph', part: 'forks', min: 7, tests: ['forks.py'] }),
  ofPython({
    extra: 'langgraph',
    part: 'store',
    min: 100,
    source: 'langgraph-checkpoint-sqlite==3.2.0',
    tests: ['tests/test_store.py'],
    replaces: ['SqliteStore'],
    leavesOut: {
      'about SQL': 'MIGRATIONS|_escape_glob|_match_pattern|sql_injection_vuln|indexable|sqlite_master',
    },
  }),
  ofPython({ extra: 'langgraph', part: 'merges', min: 15 }),
  ofPython({ extra: 'langgraph', part: 'stores', min: 16 }),
  ofPython({
    extra: 'openai',
    part: 'session',
    min: 52,
    source: `openai-agents==${frameworkOf('openai').version}`,
    tests: ['tests/memory/test_session.py', 'tests/memory/test_session_limit.py'],
    replaces: ['SQLiteSession'],
    leavesOut: {
      'about SQLite': String.raw`session\w*\._|_drop_sqlite_table|sqlite3\.|SQLiteSession is closed|_await_mutation`,
    },
  }),
  ofPython({ extra: 'openai', part: 'turn' }),
  ofPython({ extra: 'claude', part: 'session store', min: 13 }),
  ofPython({ extra: 'adk', part: 'session service' }),
  ...[...extras.keys()].flatMap((extra) => [
    ofPython({ extra, part: 'guide' }),
    ofPython({ extra, part: 'loop' }),
    types(extra),
  ]),
  ...['langgraph', 'openai', 'adk', 'pydantic-ai'].flatMap((extra) => [
    afterCrash(extra),
    ofPython({ extra, part: 'approvals' }),
  ]),
  ofJavaScript('@langchain/langgraph', 'checkpointer', 'packages/frameworks/langgraph-checkpointer'),
  ofJavaScript('@langchain/langgraph', 'forks', 'packages/frameworks/thread-head'),
  ofJavaScript('@langchain/langgraph', 'store', 'packages/frameworks/langgraph-store'),
  ofJavaScript('@openai/agents-core', 'session', 'packages/frameworks/openai'),
  claudeSessions,
  ofJavaScript('@langchain/langgraph', 'a host dies', 'test/integration/frameworks/turns', 'langgraph:'),
  ofJavaScript('@openai/agents-core', 'a host dies', 'test/integration/frameworks/turns', 'openai:'),
  ofJavaScript('ai', 'a host dies', 'test/integration/frameworks/turns', 'ai:'),
]
