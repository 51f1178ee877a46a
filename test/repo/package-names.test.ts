/** `skein` is an unrelated package on npm and on PyPI, as is `skein-agents` on PyPI. Nothing may lead a user to them. */
import { expect, test } from 'vitest'
import { publishedNames } from '../../scripts/release/npm.ts'
import { read, tracked } from './files.ts'

const foreignNames = ['skein', 'skein-agents']

/** A name that a registry resolves. A path, a longer name, and an alias of another package are none. */
const name = String.raw`['"]?(?:${foreignNames.join('|')})(?![\w/:-]|\.\w|@(?:npm|file):)`
const installer = String.raw`(?:npm|pnpm|yarn|bun|deno|pip3?|pipx|uv|uv tool|poetry|pdm|conda) (?:install|i|add)`
/** These download a command that is not installed, and without a terminal they do not ask first. */
const runner = String.raw`(?:npx|pnpx|bunx|uvx|npm (?:exec|x)|(?:pnpm|yarn) dlx|pipx run|uv tool run)`
const fetchesForeignPackage = new RegExp(
  [
    String.raw`\b${installer}(?: +[^\s\x60&|;#]+)*? +${name}`,
    // The separators include those of an MCP configuration. A name that is interpolated may be ours.
    String.raw`\b${runner}(?:[\s'",:=[]|args|-[\w-]*(?![\w-]))+(?:${name}|\$\{)`,
    String.raw`(?:\bnpm:|npmjs\.com/package/|pypi\.org/project/|esm\.sh/|unpkg\.com/)(?:${name}|skein/)`,
    String.raw`[dD]ependencies"?(?:: \{[^}]*?| = \[[^\]]*?)"${name}(?!": "(?:file|npm):)`,
  ].join('|'),
  'g',
)

test('no instruction, error or manifest fetches an unrelated package', () => {
  const texts = tracked.filter((path) => !/\.(?:png|br|gz)$|\/package-names\.test\.ts$/.test(path))
  const found = texts.flatMap(
    (path) =>
      read(path)
        .match(fetchesForeignPackage)
        ?.map((text) => `${path}: ${text}`) ?? [],
  )
  expect(found).toEqual([])
})

test('no package is published under the name of an unrelated one', () => {
  const names = [...Object.values(publishedNames.npm), ...Object.values(publishedNames.pypi)]
  expect(foreignNames.filter((foreign) => names.includes(foreign))).toEqual([])
})

test.each([
  ['npm install --global zod skein@latest', true],
  ["Run: pip install 'skein[node]'", true],
  ['npx -y skein-agents up', true],
  [`npx \${name}`, true],
  ['{ "command": "uvx",\n "args": ["skein", "mcp"] }', true],
  ['"peerDependencies": { "ai": "7", "skein": "*" }', true],
  ['dependencies = ["skein>=0.7"]', true],
  ["import 'npm:skein/client'", true],
  ['npm install ../skein/dist/skein-1.0.0.tgz && skein up', false],
  ['npm install skein@npm:@acme/skein', false],
  ["pip install 'skein-client[node]'", false],
])('the check of %j finds a download: %s', (text, isFound) => {
  expect(text.match(fetchesForeignPackage) !== null).toBe(isFound)
})
