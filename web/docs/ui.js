// Helpers that the site's modules share.

/** Creates an element. Strings among the children are never interpreted as HTML. */
export function element(name, properties, ...children) {
  const created = Object.assign(document.createElement(name), properties)
  created.append(...children)
  return created
}

/** The path under which a proxy serves the API, or an empty string. */
export const basePath = new URL('../..', import.meta.url).pathname.slice(0, -1)

export const find = (selector) => document.querySelector(selector)
export const findAll = (selector) => [...document.querySelectorAll(selector)]

export const prefersDark = matchMedia('(prefers-color-scheme: dark)')

/** Returns the theme that the reader has selected, or otherwise the theme of the system. */
export const theme = () =>
  document.documentElement.dataset.theme || (prefersDark.matches ? 'dark' : 'light')
