/** Lets a program in this repository import packages that `npmPackages` has installed. */
import { existsSync } from 'node:fs'
import { registerHooks } from 'node:module'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'

/** Later imports prefer the packages in `modules`. As in a user's project, the adapters then share the program's copy. */
export function preferModules(modules: string): void {
  registerHooks({
    resolve(specifier, context, resolve) {
      const { parentURL = '' } = context
      const name = /^(@[\w-]+\/)?[\w-]+/.exec(specifier)?.[0]
      const isInstalled = name !== undefined && !parentURL.includes('/node_modules/') && existsSync(join(modules, name))
      return resolve(specifier, isInstalled ? { ...context, parentURL: pathToFileURL(modules).href } : context)
    },
  })
}
