/**
 * One Hocuspocus server as its documentation scales it: Redis between the servers, and a database extension with the
 * default save delay. Usage: hocuspocus-server.ts PORT REDIS_PORT DIRECTORY
 */
import { existsSync } from 'node:fs'
import { readFile, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Database } from '@hocuspocus/extension-database'
import { Redis } from '@hocuspocus/extension-redis'
import { Server } from '@hocuspocus/server'

const [port, redisPort, directory = ''] = process.argv.slice(2)
const fileOf = (name: string): string => join(directory, encodeURIComponent(name))

// Files without fsync stand in for the database, so that its cost is not counted against Hocuspocus.
const database = new Database({
  fetch: async ({ documentName }) => (existsSync(fileOf(documentName)) ? readFile(fileOf(documentName)) : null),
  async store({ documentName, state }) {
    const temporary = `${fileOf(documentName)}.${process.pid}`
    await writeFile(temporary, state)
    await rename(temporary, fileOf(documentName))
  },
})

await new Server({
  address: '127.0.0.1',
  port: Number(port),
  quiet: true,
  stopOnSignals: false,
  extensions: [new Redis({ host: '127.0.0.1', port: Number(redisPort) }), database],
}).listen()
