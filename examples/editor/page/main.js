// The demo around the editors: the buttons that inject faults, and the card that shows a conflict.
import { openEditor } from './editor.js'

const people = [
  { id: 'ada', name: 'Ada', color: '#c2410c', node: 0 },
  { id: 'bob', name: 'Bob', color: '#0f766e', node: 1 },
]
const saveLabels = { saved: 'Saved to disk', saving: 'Saving…', offline: 'Offline' }
const pollMs = 300

const find = (selector) => document.querySelector(selector)
const clone = (id) => find(id).content.firstElementChild.cloneNode(true)
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms))

async function call(path, query = {}) {
  const response = await fetch(`${path}?${new URLSearchParams(query)}`, { method: 'POST' })
  if (!response.ok) throw new Error(await response.text())
  return response.json()
}

/** Disables the button while its action runs, and shows the action's error. */
function onClick(button, action) {
  button.addEventListener('click', async () => {
    button.disabled = true
    find('#error').textContent = ''
    try {
      await action()
      await refresh()
    } catch (error) {
      find('#error').textContent = error.message
    }
    button.disabled = false
  })
}

function openPane({ id, name, color, node }) {
  const element = clone('#pane')
  element.id = id
  element.style.setProperty('--person', color)
  element.querySelector('.name').textContent = name
  element.querySelector('.node').textContent = `node ${'AB'[node]}`
  find('#link').insertAdjacentElement(node === 0 ? 'beforebegin' : 'afterend', element)

  const power = element.querySelector('.power')
  onClick(power, () => call(state.urls[node] === null ? '/restart' : '/kill', { node }))
  const status = element.querySelector('.status')
  const { editor, provider } = openEditor({
    element: element.querySelector('.paper'),
    url: state.urls[node] ?? state.urls[1 - node],
    token: () => call('/token', { user: id }),
    user: { name, color },
    onSaveState(saveState) {
      status.dataset.state = saveState
      status.textContent = saveLabels[saveState]
    },
  })

  function render() {
    const url = state.urls[node]
    power.textContent = url === null ? 'Restart' : 'kill -9'
    // The demo's nodes get a new port when they restart.
    if (url !== null) provider.configuration.websocketProvider.setConfiguration({ url })
  }
  return { editor, render }
}

function renderConflict(conflict) {
  const card = find('#conflict')
  const passage = conflict?.passages?.[0]
  card.hidden = passage === undefined
  if (card.hidden || card.dataset.revision === `${conflict.id} ${conflict.revision}`) return
  card.dataset.revision = `${conflict.id} ${conflict.revision}`
  const sides = passage.sides.map(({ agent, text }) => {
    const side = clone('#side')
    const person = people.find(({ id }) => id === agent)
    side.dataset.agent = agent
    side.style.setProperty('--person', person?.color ?? 'var(--agent)')
    side.querySelector('.name').textContent = person?.name ?? 'The agent'
    side.querySelector('p').textContent = text
    onClick(side.querySelector('button'), () =>
      call('/keep', { id: conflict.id, revision: conflict.revision, author: agent }),
    )
    return side
  })
  find('#sides').replaceChildren(...sides)
}

async function refresh() {
  state = await call('/state')
  find('#link').dataset.linked = state.isLinked
  find('#link span').textContent = state.isLinked ? 'linked' : 'partitioned'
  find('#link button').textContent = state.isLinked ? 'Cut' : 'Heal'
  for (const pane of panes) pane.render()
  renderConflict(state.conflict)
}

/** Plays the story: during a partition, a person and the agent change the same words. */
async function play() {
  const narrate = async (text) => {
    find('#story').textContent = text
    await refresh()
    await sleep(1200)
  }
  await call('/cut')
  await narrate('1. The link between the nodes is cut.')
  await retypeTerm(panes[0].editor)
  await narrate('2. Ada changes the payment term. Her node still saves every key.')
  await call('/agent/term')
  await narrate('3. On the other side, the agent changes the same words.')
  await call('/heal')
  await narrate('4. The link heals. Both edits merge, and Skein flags the result.')
}

async function retypeTerm(editor) {
  let term
  editor.state.doc.descendants((node, from) => {
    if (node.marks.some(({ type }) => type.name === 'bold'))
      term ??= { from, to: from + node.nodeSize, text: node.text }
  })
  if (term === undefined) throw new Error('The story needs the payment term in bold.')
  editor.chain().focus().setTextSelection(term).run()
  for (const character of term.text === 'two weeks' ? 'ten days' : 'two weeks') {
    editor.view.dispatch(editor.state.tr.insertText(character))
    await sleep(90)
  }
}

let state = await call('/state')
// `?user=ada` shows one editor, for use in separate browsers.
const only = new URLSearchParams(location.search).get('user')
const panes = people.filter(({ id }) => only === null || id === only).map(openPane)

find('#play').hidden = only !== null
onClick(find('#play'), play)
onClick(find('#link button'), () => call(state.isLinked ? '/cut' : '/heal'))
for (const button of document.querySelectorAll('[data-call]')) onClick(button, () => call(button.dataset.call))

for (;;) {
  // A poll fails if its node is killed meanwhile. The next one uses the other node.
  await refresh().catch(() => undefined)
  await sleep(pollMs)
}
