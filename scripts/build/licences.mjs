/** Lists the packages whose code is in a bundle, as their licences and the SBOM require. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/** Returns the version and licence of each package to which one of these files belongs. */
export function licencesOf(/** @type {Iterable<string>} */ files) {
  const folders = Array.from(files, (file) => /^.*[/\\]node_modules[/\\](@[^/\\]+[/\\])?[^/\\]+/.exec(file)?.[0])
  return [...new Set(folders)]
    .filter((folder) => folder !== undefined)
    .map((folder) => {
      const { name, version, license } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))
      const file = readdirSync(folder).find((entry) => entry.startsWith('LICENSE'))
      const text = file === undefined ? `Licensed under ${license}.\n` : readFileSync(join(folder, file), 'utf8')
      return `${name} ${version}\n\n${text}`
    })
    .join('\n')
}
