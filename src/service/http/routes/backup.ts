/** Online backup of the whole node. */
import { Readable } from 'node:stream'
import { backupBytes } from '../../../node/storage/backup-bytes.ts'
import { httpRoute, type Route } from '../route.ts'
import { object, string } from '../../../base/schema.ts'

const media = 'application/octet-stream'

export const backupRoutes: readonly Route[] = [
  httpRoute({
    http: 'GET /v1/backup',
    says: 'Returns everything on this node, including history and the tokens of watches, in the format of `skein backup`.',
    right: 'admin',
    parameters: object({}),
    answer: { ...string, description: 'The backup. It ends with a checksum, so a reader can tell if it is complete.' },
    media,
    codes: [],
    async respond({ service, reply }) {
      reply.header('content-type', media)
      reply.raw.once('finish', () => service.backedUp())
      return Readable.from(backupBytes(await service.node.rows()), { objectMode: false })
    },
  }),
]
