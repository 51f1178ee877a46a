/** Generates Python's blocking handles from those for asyncio, as psycopg and httpcore do. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { notice, type GeneratedFile } from './generated-files.ts'

const folder = 'clients/python/skein_client'
/** Each form has its own. */
const handWritten: ReadonlySet<string> = new Set(['__init__.py', 'driver.py'])

const replacements: readonly (readonly [RegExp, string])[] = [
  [/\basync (?=def |for |with )/g, ''],
  [/\bawait /g, ''],
  [/\b__a(enter|exit|iter|next)__\b/g, '__$1__'],
  [/\banext\(/g, 'next('],
  [/\baclos(e|ing)\b/g, 'clos$1'],
  [/\basynccontextmanager\b/g, 'contextmanager'],
  [/\bStopAsyncIteration\b/g, 'StopIteration'],
  [/\bAbstractAsyncContextManager\b/g, 'AbstractContextManager'],
  [/\b(_?)Async(?=[A-Z])/g, '$1'],
]

/** Matches a docstring, a string or a comment. */
const prose = /("""[\s\S]*?"""|"(?:[^"\\\n]|\\.)*"|#.*)/

export function blockingHandles(): GeneratedFile[] {
  const source = join(import.meta.dirname, '../..', folder, '_async')
  return readdirSync(source)
    .filter((name) => name.endsWith('.py') && !handWritten.has(name))
    .map((name) => ({
      path: `${folder}/_sync/${name}`,
      text: `# ${notice(`_async/${name}`)}\n${withoutAsync(readFileSync(join(source, name), 'utf8'), name)}`,
    }))
}

function withoutAsync(module: string, name: string): string {
  if (/^(?:import|from) asyncio\b/m.test(module)) throw new Error(`_async/${name} must wait only through driver`)
  const convert = (code: string): string =>
    replacements.reduce((text, [pattern, replacement]) => text.replaceAll(pattern, replacement), code)
  return module
    .split(prose)
    .map((part, at) => (at % 2 === 0 ? convert(part) : part))
    .join('')
}
