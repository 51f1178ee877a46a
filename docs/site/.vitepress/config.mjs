/** The site: docs/ with a menu and a search, and texts for coding agents. `npm run docs:site` builds it. */
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, posix } from 'node:path'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../../..', import.meta.url))
const read = (path) => readFileSync(join(root, path), 'utf8')
const { version } = JSON.parse(read('package.json'))
const purpose = 'Shared state for fleets of AI agents'
const icon = `data:image/svg+xml,${encodeURIComponent(read('packages/console/icon.svg'))}`

/** The menu, in the order of docs/README.md. */
const sidebar = []
for (const line of read('docs/README.md').split('\n')) {
  const [, text] = /^## (.+)$/.exec(line) ?? []
  if (text !== undefined) sidebar.push({ text, collapsed: sidebar.length > 0, items: [] })
  for (const [, name, page] of line.matchAll(/\[(.+?)\]\((.+?)\.md\)/g)) {
    sidebar.at(-1).items.push({ text: name, link: `/${page}`, page })
  }
}

const first = {
  layout: 'home',
  hero: {
    name: 'Skein',
    text: purpose,
    tagline:
      'Agents on many hosts share tasks, budgets, memory and documents, and keep working when a host or the network fails.',
    actions: [
      { text: 'Get started', link: '/guide/start' },
      { text: 'Compare', link: '/guide/compare', theme: 'alt' },
    ],
  },
}

/** A TypeScript block and its Python form, which GitHub shows collapsed. */
const bothLanguages =
  /^```ts\n((?:(?!```).*\n)*)```\n\n<details><summary>Python<\/summary>\n\n```python\n([^]*?)^```\n\n<\/details>$/gm

/** A plugin of markdown-it that shows the two languages as tabs. */
function languageTabs(markdown) {
  markdown.core.ruler.after('normalize', 'language-tabs', (state) => {
    state.src = state.src.replaceAll(
      bothLanguages,
      '::: code-group\n```ts [TypeScript]\n$1```\n```python [Python]\n$2```\n:::',
    )
  })
}

/** `llms.txt` leads to the pages for users, and `llms-full.txt` has them all. */
function writeForAgents(folder) {
  // Without comments for authors, and with links that hold from the first page on.
  const textOf = (page) =>
    read(`docs/${page}.md`)
      .replaceAll(bothLanguages, '```ts\n$1```\n\n```python\n$2```')
      .replaceAll(/ *<!--.*?-->\n?/g, '')
      .replaceAll(/\]\((?!\w+:)([^)]+)\)/g, (_, to) => `](${posix.join(dirname(page), to)})`)
  const groups = sidebar.filter(({ text }) => text !== 'Internals')
  const lists = groups.map(({ text, items }) => {
    const lines = items.map(({ text: name, page }) => `- [${name}](${page}.md)\n`)
    return `## ${text}\n\n${lines.join('')}\n`
  })
  const start = textOf('guide/task-board').replace(/^# .*/, `# Skein ${version}\n\n> ${purpose}.`)
  writeFileSync(
    join(folder, 'llms.txt'),
    `${start}\n${lists.join('')}[All of these pages in one file](llms-full.txt)\n`,
  )
  const pages = groups.flatMap(({ items }) => items.map(({ page }) => page))
  writeFileSync(join(folder, 'llms-full.txt'), pages.map(textOf).join('\n'))
  for (const page of pages) copyFileSync(join(root, 'docs', `${page}.md`), join(folder, `${page}.md`))
}

export default {
  title: 'Skein',
  description: purpose,
  head: [['link', { rel: 'icon', href: icon }]],
  srcDir: '..',
  srcExclude: ['site/**'],
  cacheDir: '.vitepress/node_modules/.cache',
  rewrites: { 'README.md': 'index.md' },
  // A test of the documents follows every link.
  ignoreDeadLinks: true,
  markdown: {
    config: (markdown) => markdown.use(languageTabs),
    // As GitHub names them.
    anchor: {
      slugify: (text) =>
        text
          .toLowerCase()
          .replaceAll(/[^\p{L}\p{N}\s_-]/gu, '')
          .replaceAll(' ', '-'),
    },
  },
  themeConfig: {
    logo: icon,
    sidebar,
    nav: [{ text: version, link: '/../versions.html', target: '_self' }],
    search: {
      provider: 'local',
      // Readers of the guides do not look for internals.
      options: {
        miniSearch: { searchOptions: { boostDocument: (id) => (id.includes('/internals/') ? 0.2 : 1) } },
      },
    },
    outline: 'deep',
  },
  transformPageData: ({ relativePath }) =>
    relativePath === 'index.md' ? { title: purpose, frontmatter: first } : undefined,
  buildEnd: ({ outDir }) => writeForAgents(outDir),
}
