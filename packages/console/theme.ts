/** The colour theme: light or dark, following the system unless the user has chosen one. */
const storageKey = 'skein-theme'

export type Theme = 'light' | 'dark' | 'system'

export function themeOf(): Theme {
  const stored = localStorage.getItem(storageKey)
  return stored === 'light' || stored === 'dark' ? stored : 'system'
}

export function setTheme(theme: Theme): void {
  if (theme === 'system') localStorage.removeItem(storageKey)
  else localStorage.setItem(storageKey, theme)
  document.documentElement.dataset['theme'] = theme
}
