/** Runs a node in a child process, which reports its address and closes on request. */
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'

const node = await openNodeWithPlugins({ dir: process.argv[2] ?? '' })
const server = await createHttp({ node, auth: 'none', port: 0 })
process.send?.(server.url)
process.once('message', () => {
  void server
    .close()
    .then(() => node.close())
    .then(() => process.disconnect())
})
