/**
 * The document protocols, by the path segment that selects them: `/v1/{endpoint}/{space}`. Each is loaded when its
 * first client connects.
 */
import { yjs } from '../../../rich-text/libraries.ts'
import type { CreateEndpoint } from './endpoint-interface.ts'

export const allEndpoints: Readonly<Record<string, () => Promise<CreateEndpoint>>> = {
  yjs: async () => (await afterYjs(() => import('./yjs/y-websocket.ts'))).createYWebsocketEndpoint,
  hocuspocus: async () => (await afterYjs(() => import('./yjs/hocuspocus.ts'))).createHocuspocusEndpoint,
  automerge: async () => (await import('./automerge/automerge-repo.ts')).createRepoEndpoint,
}

/** Loads Yjs before a module that imports it. While `import()` is loading Yjs, the node could not load it for a text. */
function afterYjs<Module>(load: () => Promise<Module>): Promise<Module> {
  yjs()
  return load()
}
