/**
 * Bundles the web console, which a node serves to browsers. A package contains the files in `dist/console`. In
 * a checkout, the node bundles the sources on the first request.
 */
import { createHash } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { rolldown } from 'rolldown'
import { limits } from '../../src/base/limits.ts'

const source = join(import.meta.dirname, '../../packages/console')
const core = join(import.meta.dirname, '../../src')

/** The parts of the single style sheet: shared rules first, then those of each component and screen. */
export function consoleStyle() {
  const others = readdirSync(source, { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.css'))
  const names = new Set(['style.css', ...others.sort()])
  return Array.from(names, (name) => readFileSync(join(source, name), 'utf8')).join('\n')
}

/** Patterns of the error codes that the console never receives. */
const unreceivedCodes = [
  // While a node starts or is restored
  'store_(?:locked|permission|newer|older|foreign)|listen_failed|name_taken',
  // From calls that only applications make
  'update_\\w+|writes_lost|idempotency_conflict|checkpoint_incomplete|budget_exceeded|reservation_pending',
  // Between nodes
  'peer_protocol',
  // For malformed HTTP requests
  'method_not_allowed|unsupported_media',
]
const unreceivedErrors = new RegExp(String.raw`^ {2}(?:${unreceivedCodes.join('|')}): \{$.*?^ {2}\},$`, 'gms')

/**
 * Inlines the few limits that the console uses, and strips what it does not show: those errors, the meanings of
 * errors, and the suggestions for misspelt options.
 */
const withoutTables = {
  name: 'without-tables',
  transform(/** @type {string} */ code, /** @type {string} */ id) {
    if (/base.errors\.ts$/.test(id))
      return code.replaceAll(unreceivedErrors, '').replaceAll(/^ +meaning:\s+(['"]).*\1,$/gm, '')
    if (/base.check-options\.ts$/.test(id)) return code.replace('didYouMean(name, allowed)', "''")
    if (!/^import \{[^}]*\blimits\b/m.test(code)) return undefined
    return code.replaceAll(/\blimits\.(\w+)/g, (all, name) => String(Reflect.get(limits, name) ?? all))
  },
}

/**
 * Adds the sources in the bundle to `included`.
 * @returns {Promise<Map<string, string>>} The text of each file by its name. Names of assets contain their hash.
 */
export async function bundle(/** @type {Set<string>} */ included = new Set()) {
  const bundler = await rolldown({
    input: { main: join(source, 'main.ts') },
    platform: 'browser',
    plugins: [withoutTables],
    // Importing a module of the core has no side effects, so an entry point brings along only what is used.
    treeshake: { moduleSideEffects: (id) => (id.startsWith(core) ? false : undefined) },
  })
  try {
    const { output } = await bundler.generate({
      minify: true,
      comments: { annotation: false },
      // The first page is a single file, which loads sooner and is smaller than its parts together.
      codeSplitting: { groups: [{ name: 'main', test: /console.main\.ts$/ }] },
      entryFileNames: '[name]-[hash].js',
      chunkFileNames: '[name]-[hash].js',
    })
    /** @type {Map<string, string>} */
    const files = new Map()
    for (const file of output) {
      if (file.type !== 'chunk') continue
      files.set(file.fileName, file.code)
      for (const id of file.moduleIds) included.add(id)
    }
    const main = output.find((file) => file.type === 'chunk' && file.isEntry)?.fileName ?? ''
    const asset = (/** @type {string} */ name, text = readFileSync(join(source, name), 'utf8')) => {
      const [stem, ending] = name.split('.')
      const fileName = `${stem}-${createHash('sha256').update(text).digest('base64url').slice(0, 8)}.${ending}`
      files.set(fileName, text)
      return fileName
    }
    const page = readFileSync(join(source, 'index.html'), 'utf8')
    const names = { 'main.ts': main, 'style.css': asset('style.css', consoleStyle()), 'icon.svg': asset('icon.svg') }
    files.set(
      'index.html',
      Object.entries(names).reduce((text, [from, to]) => text.replaceAll(`"${from}"`, `"console/${to}"`), page),
    )
    return files
  } finally {
    await bundler.close()
  }
}
