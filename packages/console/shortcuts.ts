/** Keyboard shortcuts. A shortcut only selects or opens something; only `Ctrl Enter` submits a change. */
import { signal } from '@preact/signals'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'

interface Shortcut {
  readonly label: string
  readonly press: () => void
}

const storageKey = 'skein-keys-off'

export const areKeysOff = signal(localStorage.getItem(storageKey) !== null)
const layers = new Set<{ readonly keys: () => Readonly<Record<string, Shortcut>>; readonly isModal: boolean }>()

export function setKeysOff(isOff: boolean): void {
  areKeysOff.value = isOff
  if (isOff) localStorage.setItem(storageKey, '1')
  else localStorage.removeItem(storageKey)
}

/**
 * Registers a component's set of keyboard shortcuts as one layer. The layer is active from the component's first
 * render, and takes precedence over the layers of enclosing components.
 */
function useLayer(keys: () => Readonly<Record<string, Shortcut>>, isModal: boolean = false): void {
  const [layer] = useState({ keys, isModal })
  layers.add(layer)
  useLayoutEffect(() => () => void layers.delete(layer), [])
}

/** Registers shortcuts while a component is mounted. Names are values of `KeyboardEvent.key`, or `Ctrl+Enter`. */
export function useKeys(keys: Readonly<Record<string, Shortcut>>): void {
  const latest = useRef(keys)
  latest.current = keys
  useLayer(() => latest.current)
}

/**
 * Disables the page's shortcuts while the calling component is mounted. Shortcuts that its descendants register still
 * work.
 */
export function useModalKeys(): void {
  useLayer(() => ({}), true)
}

/** Returns the registered shortcuts, for the list that `?` shows. */
export function allKeys(): readonly (readonly [string, string])[] {
  // If a key is bound twice, the newer binding wins.
  return [
    ...new Map(
      [...layers].flatMap(({ keys }) => Object.entries(keys()).map(([key, { label }]) => [key, label] as const)),
    ),
  ]
}

/** The pending prefix of a two-key sequence, such as `g f`. */
let prefix = ''

addEventListener('keydown', (event) => {
  const { key, ctrlKey, metaKey, altKey, target } = event
  const isEnter = (ctrlKey || metaKey) && key === 'Enter'
  if (!isEnter && (ctrlKey || metaKey || altKey || areKeysOff.value)) return
  const isField = target instanceof HTMLElement && target.matches('input:not([type=radio]), textarea, select')
  if (isField && !isEnter) {
    // While a text field has the focus, Escape only removes the focus from it. A second Escape then leaves the screen.
    // This keeps a single key press from discarding typed text.
    if (key === 'Escape') target.blur()
    return
  }
  // Leave Enter to the focused link or button.
  if (key === 'Enter' && !isEnter && target instanceof HTMLElement && target.matches('a, button, summary')) return
  const name = isEnter ? 'Ctrl+Enter' : prefix + key
  prefix = key === 'g' && prefix === '' ? 'g ' : ''
  // Search the most recently registered shortcuts first. Stop at a modal dialog, which disables the shortcuts of the
  // screen behind it.
  const activeLayer = [...layers].reverse().find((layer) => layer.isModal || Object.hasOwn(layer.keys(), name))
  const shortcut = activeLayer?.keys()[name]
  if (shortcut === undefined) return
  event.preventDefault()
  shortcut.press()
})
