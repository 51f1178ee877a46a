/**
 * Clients that third-party generators produce from the OpenAPI document. Each must compile, and write and read an entry
 * on a real node.
 */
import { writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'
import { inFolder } from '../../../bench/harness/temp-dir.ts'
import {
  NotInstalled,
  cache,
  isNewest,
  newestOf,
  newestPackage,
  npmPackages,
  once,
  pythonWith,
  run,
  timeout,
} from './installed.ts'
import type { Part, Result } from './suite.ts'

interface Generator {
  readonly of: string
  readonly version: string
  /**
   * Generates a client in a folder that contains `openapi.json`, runs a test program with it, and returns the output.
   */
  generated(folder: string, url: string, version: string): Promise<string>
}

const root = join(import.meta.dirname, '../../..')

const python: Generator = {
  of: 'openapi-python-client',
  version: '0.29.1',
  async generated(folder, url, version) {
    const python = await pythonWith([`openapi-python-client==${version}`], false)
    const words = ['--path', 'openapi.json', '--meta', 'none', '--output-path', 'skein', '--fail-on-warning']
    const env = { PATH: `${join(python, '..')}:${process.env['PATH']}` }
    await run(join(python, '..', 'openapi-python-client'), ['generate', ...words], { cwd: folder, env })
    await run(python, ['-m', 'compileall', '-q', 'skein'], { cwd: folder })
    const program = `
from skein import Client
from skein.api.default import get, op
from skein.models import OpBody
client = Client("${url}")
body = OpBody.from_dict({"type": "counter", "op": "incr", "by": 7})
op.sync("clients", "python", client=client, body=body)
print(get.sync("clients", "python", client=client).value)`
    return run(python, ['-c', program], { cwd: folder })
  },
}

const typeScript: Generator = {
  of: '@hey-api/openapi-ts',
  version: '0.99.0',
  async generated(folder, url, version) {
    const installed = await npmPackages([`${typeScript.of}@${version}`, 'typescript@6.0.3'])
    const generator = join(installed, '.bin', 'openapi-ts')
    await run(generator, ['--input', 'openapi.json', '--output', 'skein', '--no-log-file'], { cwd: folder })
    const program = `
import { client } from './skein/client.gen'
import { get, op } from './skein'
client.setConfig({ baseUrl: '${url}' })
const path = { space: 'clients', key: 'typescript' }
await op({ path, body: { type: 'counter', op: 'incr', by: 7 } })
const { data } = await get({ path })
console.log(data?.value)`
    await writeFile(join(folder, 'program.ts'), program)
    const modules = [
      '--module',
      'esnext',
      '--moduleResolution',
      'bundler',
      '--target',
      'es2023',
      '--lib',
      'es2023,dom,dom.iterable',
    ]
    const tsc = join(root, 'node_modules', '.bin', 'tsc')
    await run(tsc, ['--strict', '--noEmit', '--types', '', ...modules, 'program.ts'], { cwd: folder })
    await run(join(root, 'node_modules', '.bin', 'rolldown'), ['program.ts', '--file', 'program.mjs'], { cwd: folder })
    return run(process.execPath, ['program.mjs'], { cwd: folder })
  },
}

const goModule = 'github.com/oapi-codegen/oapi-codegen/v2'

const go: Generator = {
  of: 'oapi-codegen',
  version: 'v2.9.0',
  async generated(folder, url, version) {
    const bin = await once(join(cache, `oapi-codegen-${version}`), async (made) => {
      const source = `${goModule}/cmd/oapi-codegen@${version}`
      await run('go', ['install', source], { env: { GOBIN: made }, timeout })
    })
    const words = ['-generate', 'types,client', '-package', 'main', '-o', 'client.go', 'openapi.json']
    await run(join(bin, 'oapi-codegen'), words, { cwd: folder })
    const program = `package main

import (
	"context"
	"fmt"
)

func main() {
	client, err := NewClientWithResponses("${url}")
	if err != nil {
		panic(err)
	}
	body := OpBody{Type: "counter", Op: "incr", AdditionalProperties: map[string]any{"by": 7}}
	if _, err := client.OpWithResponse(context.Background(), "clients", "go", nil, body); err != nil {
		panic(err)
	}
	entry, err := client.GetWithResponse(context.Background(), "clients", "go", nil)
	if err != nil {
		panic(err)
	}
	fmt.Println(entry.JSON200.Value)
}
`
    await writeFile(join(folder, 'main.go'), program)
    await writeFile(
      join(folder, 'go.mod'),
      'module clients\n\ngo 1.27\n\nrequire github.com/oapi-codegen/runtime v1.11.1\n',
    )
    await run('go', ['mod', 'tidy'], { cwd: folder, timeout }).catch((error: Error) => {
      throw new NotInstalled(error.message)
    })
    return run('go', ['run', '.'], { cwd: folder })
  },
}

async function newest({ of }: Generator): Promise<string> {
  if (of === python.of) return newestOf(of)
  if (of === typeScript.of) return newestPackage(of)
  return (await run('go', ['list', '-m', '-f', '{{.Version}}', `${goModule}@latest`], { cwd: tmpdir() })).trim()
}

function partOf(generator: Generator, part: string): Part {
  return {
    of: generator.of,
    part,
    async run(): Promise<Result> {
      const version = isNewest ? await newest(generator) : generator.version
      const node = await openNodeWithPlugins({ memory: true })
      const http = await createHttp({ node, auth: 'none', port: 0 })
      try {
        const printed = await inFolder(async (folder) => {
          const document = await (await fetch(`${http.url}/openapi.json`)).text()
          await writeFile(join(folder, 'openapi.json'), document)
          return generator.generated(folder, http.url, version)
        })
        const isRight = printed.trim() === '7'
        if (!isRight) process.stderr.write(printed)
        return { version, figures: { passed: isRight ? 1 : 0 }, min: { passed: 1 } }
      } finally {
        await http.close()
        await node.close()
      }
    },
  }
}

export const parts: readonly Part[] = [
  partOf(python, 'client in Python'),
  partOf(typeScript, 'client in TypeScript'),
  partOf(go, 'client in Go'),
]
