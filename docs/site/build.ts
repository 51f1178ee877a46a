/**
 * npm run docs:site: the documentation as static files. Each version has a folder of its own, and earlier versions stay. The
 * first page leads to the newest one.
 */
import { readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { installPackages } from '../../bench/convergence/competitors/packages.ts'

const { version } = JSON.parse(readFileSync(new URL('../../package.json', import.meta.url), 'utf8')) as {
  version: string
}
const name = version.split('.').slice(0, 2).join('.')
const out = resolve(process.argv[2] ?? join(import.meta.dirname, 'dist'))

const packages = new URL('.vitepress/', import.meta.url)
const missing = await installPackages((text) => process.stderr.write(text), packages)
if (missing !== undefined) throw new Error(missing)
const generator = new URL('node_modules/vitepress/dist/node/index.js', packages).href
const { build } = (await import(generator)) as {
  readonly build: (root: string, options: object) => Promise<void>
}
// The path of the site on its server, such as `/skein/`.
const base = `${process.env['SITE_BASE'] ?? '/'}${name}/`
await build(import.meta.dirname, { base, outDir: join(out, name) })

const versions = readdirSync(out).filter((other) => /^\d+\.\d+$/.test(other))
versions.sort((a, b) => b.localeCompare(a, 'en', { numeric: true }))
const page = '<!doctype html><html lang="en"><title>Versions of Skein</title>'
writeFileSync(join(out, 'index.html'), `${page}<meta http-equiv="refresh" content="0; url=${versions[0]}/">\n`)
const links = versions.map((other) => `<li><a href="${other}/">${other}</a></li>`)
writeFileSync(join(out, 'versions.html'), `${page}<ul>${links.join('')}</ul>\n`)
process.stdout.write(`The site is built in ${out}. Any server of static files shows it.\n`)
