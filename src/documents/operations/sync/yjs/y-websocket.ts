/** The endpoint for y-websocket: `/v1/yjs/{space}/{key}`, one document per socket. */
import { checkMessageSize } from '../document-access.ts'
import type { CreateEndpoint } from '../endpoint-interface.ts'
import { Editor } from './editor.ts'
import { decode, readMessage, updateMessage } from './messages.ts'

export const createYWebsocketEndpoint: CreateEndpoint = (host) => async (socket) => {
  const editor = await Editor.open(host, socket, await socket.authenticate(), socket.rest, {
    send: (message) => socket.send(message),
    // Version 4 of the client takes the echo of its update as the acknowledgement. To version 3 the echo is a no-op.
    acknowledgement: updateMessage,
    countsUpdates: false,
    end: (error) => socket.close(error),
  })
  return {
    receive(message) {
      checkMessageSize(message)
      editor.receive(decode(message, (reader) => readMessage(reader.uint(), reader)))
    },
    heartbeat: () => editor.heartbeat(),
    end: () => editor.end(),
  }
}
