// Runs in the sandboxed frame, and displays the OpenAPI document that reference.js sends.

/** @type {any} */
const viewer = document.querySelector('rapi-doc')

// Long lines wrap, because the viewer's code blocks cannot be scrolled with the keyboard. Without
// transitions, text stays readable while the theme changes. Only HTTP methods change their case,
// because paths and names are case-sensitive.
const overrides = new CSSStyleSheet()
overrides.replaceSync(`
  pre, pre code { white-space: pre-wrap !important; overflow-wrap: anywhere !important; }
  .toolbar-btn ~ pre { padding-right: 72px !important; } /* space for the Copy button */
  * { transition: none !important; text-transform: none !important; }
  .method, .method-fg, .nav-method { text-transform: uppercase !important; }
  #api-description { max-width: 46rem; }
  #api-description pre { margin-top: 12px; }
  #api-title { padding-right: 48px; }`)

const observer = new MutationObserver(() => repair(viewer.shadowRoot))

/** Makes the content of a shadow root accessible, including nested roots and later changes. */
function repair(root) {
  if (!root.adoptedStyleSheets.includes(overrides)) {
    root.adoptedStyleSheets.push(overrides)
    observer.observe(root, { childList: true, subtree: true })
  }
  for (const child of root.querySelectorAll('*')) {
    if (child.shadowRoot) repair(child.shadowRoot)
    if (child.matches('main')) child.tabIndex = 0 // Arrow keys then scroll it.
    if (child.matches('textarea, [type=file]')) child.ariaLabel ??= 'Example of the request body'
  }
}
repair(viewer.shadowRoot)

/** Tells the page which section is displayed, and which operation if the section is one. */
function notify(section) {
  const operations = viewer.resolvedSpec?.tags?.flatMap((tag) => tag.paths)
  const { method, path } = operations?.find(({ elementId }) => elementId === section) ?? {}
  parent.postMessage({ section, method, path }, new URL(location.href).origin)
}
viewer.addEventListener('nav-active-change', (event) => notify(event.detail.elementId))

addEventListener('message', async ({ source, data: { spec, theme, section } }) => {
  if (source !== parent) return
  if (theme) {
    viewer.setAttribute('color-scheme', theme)
    viewer.setAttribute('theme', theme === 'dark' ? '#4fcb93' : '#14774e')
  }
  if (spec) {
    if (section) viewer.setAttribute('goto-path', section)
    await viewer.loadSpec(spec)
    notify(viewer.resolveOperationAlias(section))
  } else if (section) {
    viewer.scrollToPath(section)
  }
})
