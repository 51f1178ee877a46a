// A collaborative editor, with the stock Tiptap extensions and the stock Hocuspocus provider. No code is Skein's.
import { HocuspocusProvider } from '@hocuspocus/provider'
import { Editor } from '@tiptap/core'
import Collaboration from '@tiptap/extension-collaboration'
import CollaborationCaret from '@tiptap/extension-collaboration-caret'
import StarterKit from '@tiptap/starter-kit'

/** `onSaveState` is called with `saved`, `saving` or `offline`. */
export function openEditor({ element, url, token, user, onSaveState }) {
  // `maxDelay` only makes the demo reconnect sooner.
  const provider = new HocuspocusProvider({ url, name: 'agreement', token, maxDelay: 1000 })

  // The node acknowledges an edit only when it is on disk, so "saved" survives kill -9.
  const report = () => onSaveState(!provider.synced ? 'offline' : provider.hasUnsyncedChanges ? 'saving' : 'saved')
  for (const event of ['synced', 'unsyncedChanges', 'disconnect']) provider.on(event, () => queueMicrotask(report))

  const editor = new Editor({
    element,
    editorProps: { attributes: { 'aria-label': `${user.name}'s editor`, spellcheck: 'false' } },
    extensions: [
      StarterKit.configure({ undoRedo: false }),
      Collaboration.configure({ document: provider.document }),
      CollaborationCaret.configure({ provider, user }),
    ],
  })
  return { editor, provider }
}
