// Totals and numbered pages.

import { request } from './api.js'
import { count, html, useEffect, useRef, useState, Icon } from './ui.js'
/** @import { ApiError } from './api.js' */
/** @import { Ref, State } from './ui.js' */

/**
 * A page number and the parameters that fetch that page.
 * @typedef {object} Position
 * @property {number} page
 * @property {number} [offset]
 * @property {number} [limit]
 * @property {string} [cursor]
 * @property {boolean} [fromEnd]
 * @property {Position} [origin] the position that supplied the cursor, if there is one
 */

export const pageSize = 50
/** @type {Position} */
export const firstPage = { page: 1 }
const maxOffset = 100_000

export const sleep = (milliseconds) => new Promise((done) => setTimeout(done, milliseconds))

/**
 * Counts the matches of a query, and returns {total, error, refresh}. At most one count is in
 * flight, and a slow count is repeated less often. Nothing is counted if url is empty.
 */
export function useTotal(url, ql) {
  /** @type {State<{url?: string, ql?: string, total?: number, error?: ApiError}>} */
  const [result, setResult] = useState({})
  /** @type {Ref<(value?: unknown) => void>} */
  const invalidate = useRef()
  useEffect(() => {
    if (!url) return
    const abort = new AbortController()
    const options = { query: { ql, limit: 1, total: true }, quiet: true, signal: abort.signal }
    const follow = async () => {
      while (!abort.signal.aborted) {
        const invalidated = new Promise((done) => (invalidate.current = done))
        const start = performance.now()
        const outcome = await request('GET', url, options).catch((error) => ({ error }))
        if (!abort.signal.aborted) setResult({ ...outcome, url, ql })
        await sleep(3 * (performance.now() - start))
        await invalidated
      }
    }
    follow()
    return () => abort.abort()
  }, [url, ql])
  const isCurrent = result.url === url && result.ql === ql
  return { ...(isCurrent && result), refresh: () => invalidate.current?.() }
}

/**
 * Returns the position of a page, or undefined if it exceeds the server's offset limit. A
 * reversible query is read from the nearer end, so its last page is as cheap as the first.
 */
function locate(page, total, reversible) {
  const before = (page - 1) * pageSize
  const after = Math.max(0, total - page * pageSize)
  if (reversible && before < total && after < before && after <= maxOffset)
    return { page, fromEnd: true, offset: after, limit: Math.min(pageSize, total - before) }
  return before <= maxOffset ? { page, offset: before } : undefined
}

/** Pagination controls. cursor is the current page's cursor, and go is called with a position. */
export function Pager({ position, total, cursor, reversible, busy, go }) {
  const { page, fromEnd, origin } = position
  const pages = Math.ceil(total / pageSize)
  // Adjacent pages use cursors, which have no offset limit.
  const find = (n) => {
    if (n <= 1) return n === 1 ? firstPage : undefined
    if (n === page) return position
    if (n === origin?.page) return origin
    if (cursor && n === page + (fromEnd ? -1 : 1))
      return { page: n, cursor, fromEnd, origin: position }
    return n < page || n <= pages ? locate(n, total, reversible) : undefined
  }
  if (page === 1 && !cursor && !(pages > 1)) return null
  const numbers = [...new Set([1, page - 1, page, page + 1, pages || page])]
    .filter((n) => n === page || (n >= 1 && n <= (pages || page)))
    .sort((a, b) => a - b)
  const button = (n, label, content) => html`<button key=${label} aria-label=${label}
    aria-current=${n === page ? 'page' : undefined} disabled=${!find(n)}
    onClick=${() => go(find(n))}>${content}</button>`
  const jump = ({ target }) => {
    if (!target.value) return
    const next = find(target.valueAsNumber)
    target.setCustomValidity(next || target.value > pages || target.value < 1 ? '' : tooFar)
    if (!target.reportValidity()) return
    target.value = ''
    go(next)
  }
  return html`<nav class="data-pager" aria-label="Pages" aria-busy=${busy}>
    ${button(page - 1, 'Previous page', html`<${Icon} name="chevron-left" />`)}
    ${numbers.flatMap((n, i) => [
      n > numbers[i - 1] + 1 && html`<span class="quiet">…</span>`,
      button(n, `Page ${n}`, count(n)),
    ])}
    ${button(page + 1, 'Next page', html`<${Icon} name="chevron-right" />`)}
    ${
      pages > 2 &&
      html`<input type="number" aria-label="Go to page" placeholder="Go to" min="1" max=${pages}
        onChange=${jump} />`
    }
  </nav>`
}

const tooFar = `A jump can skip at most ${count(maxOffset)} entities. Narrow the query, or reverse its sort order.`
