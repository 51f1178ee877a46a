/** Generates the release notes and the SBOM. */

/** Returns one version's section of the changelog. Paragraphs are unwrapped, because GitHub renders line breaks. */
export function notesOf(changelog: string, version: string): string {
  const sections = changelog.split(/^## /m)
  const section = sections.find((text) => text.startsWith(`${version}\n`))
  if (section === undefined) throw new Error(`CHANGELOG.md has no section "## ${version}"`)
  return `${section
    .slice(version.length)
    .trim()
    .replaceAll(/(?<!\n)\n(?![-#|\n]) */g, ' ')}\n`
}

/** The output of `npm sbom`. Each reference is `name@version`. */
export interface Sbom {
  readonly metadata: { readonly component: Readonly<Record<string, unknown>> }
  readonly components: readonly { readonly 'bom-ref': string }[]
  readonly dependencies: readonly { readonly ref: string; readonly dependsOn: readonly string[] }[]
}

/** Retains only the packages that are shipped. */
export function shippedOf(all: Sbom, shipped: ReadonlySet<string>): Sbom {
  const refs = new Set([...shipped, String(all.metadata.component['bom-ref'])])
  return {
    ...all,
    // npm derives this name from the directory.
    metadata: { ...all.metadata, component: { ...all.metadata.component, name: 'skein' } },
    // npm marks bundled packages as development dependencies, which scanners may skip.
    components: all.components
      .filter((component) => refs.has(component['bom-ref']))
      .map((component) => ({ ...component, properties: [] })),
    dependencies: all.dependencies
      .filter(({ ref }) => refs.has(ref))
      .map(({ ref, dependsOn }) => ({ ref, dependsOn: dependsOn.filter((other) => refs.has(other)) })),
  }
}
