/** Lists the packages whose code is in a bundle, as their licences and the SBOM require. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

/** Returns the version and licence of each package to which one of these files belongs. */
export function licencesOf(/** @type {Iterable<string>} */ files) {
  const folders = Array.from(files, (file) => /^.*[/\\]node_modules[/\\](@[^/\\]+[/\\])?[^/\\]+/.exec(file)?.[0])
  return [...new Set(folders)]
    .filter((folder) => folder !== undefined)
    .map((folder) => {
      const { name, version } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))
      return `${name} ${version}\n\n${readFileSync(join(folder, 'LICENSE'), 'utf8')}`
    })
    .join('\n')
}
