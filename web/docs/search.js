// The search dialog. It downloads and indexes the documentation when it is first opened.

import { basePath, element, find } from './ui.js'

const dialog = find('dialog')
const input = find('dialog input')
const list = find('#searchResults')
const status = find('dialog [role=status]')

const stopWords = new Set('a an and are can do does how i in is it my of the to what'.split(' '))

/** Removes common English endings, so that "deleting files" matches "delete a file". */
const stem = (word) => word.replace(/(?<=...)(ies|ing|ed|es|e|y|(?<!s)s)$/, '')
const termOf = (word) => (stopWords.has(word.toLowerCase()) ? null : stem(word.toLowerCase()))

async function buildIndex() {
  const [{ default: MiniSearch }, response] = await Promise.all([
    import('minisearch'),
    fetch(basePath + '/docs/search.json'),
  ])
  if (!response.ok) throw new Error(`status ${response.status}`)
  const index = new MiniSearch({
    fields: ['page', 'title', 'text'],
    storeFields: ['group', 'page', 'title', 'text'],
    tokenize: (text) => text.split(/[^\p{L}\p{N}]+/u),
    processTerm: termOf,
    searchOptions: {
      boost: { title: 3, page: 2 },
      boostDocument: (_id, _term, { group }) => (group === 'Contributing' ? 0.4 : 1),
      combineWith: 'AND',
      prefix: (_, i, terms) => i === terms.length - 1,
    },
  })
  await index.addAllAsync(await response.json(), { chunkSize: 100 })
  return index
}

/** Returns the best sections for a query. It tolerates typos only if nothing matches exactly. */
function bestMatches(index, query) {
  const phrase = query.toLowerCase()
  const score = (hit) =>
    hit.score * (`${hit.title} ${hit.text}`.toLowerCase().includes(phrase) ? 2 : 1)
  for (const options of [{}, { fuzzy: 0.3 }, { combineWith: 'OR' }]) {
    const perPage = new Map()
    const hits = index
      .search(query, options)
      .slice(0, 100)
      .sort((a, b) => score(b) - score(a))
      .filter(({ page }) => perPage.set(page, (perPage.get(page) ?? 0) + 1).get(page) <= 3)
    if (hits.length) return hits.slice(0, 20)
  }
  return []
}

function result({ id, group, page, title, text, terms }, position) {
  const words = new RegExp(`(?<![a-z])((?:${terms.join('|')})[a-z]*)`, 'i') // Terms are alphanumeric.
  const mark = (s) => s.split(words).map((part, i) => (i % 2 ? element('mark', {}, part) : part))
  const phrase = text.toLowerCase().indexOf(input.value.trim().toLowerCase())
  const start = text.lastIndexOf(' ', (phrase < 0 ? text.search(words) : phrase) - 40) + 1
  return element(
    'a',
    { href: basePath + id, id: 'searchResult' + position, role: 'option', tabIndex: -1 },
    element('small', {}, title === page ? group : `${group} › ${page}`),
    element('b', {}, ...mark(title)),
    element('span', {}, start ? '… ' : '', ...mark(text.slice(start, start + 240))),
  )
}

let selected = 0
function select(position) {
  const options = [...list.children]
  selected = (position + options.length) % options.length
  options.forEach((option, i) => (option.ariaSelected = i === selected))
  options[selected]?.scrollIntoView({ block: 'nearest' })
  input.setAttribute('aria-activedescendant', options[selected]?.id ?? '')
  input.ariaExpanded = options.length > 0
}

let loading
async function update() {
  try {
    if (!loading) status.textContent = 'Loading…'
    const index = await (loading ??= buildIndex())
    const query = input.value.trim()
    const hits = bestMatches(index, query)
    list.replaceChildren(...hits.map(result))
    select(0)
    status.textContent =
      query && (hits.length === 1 ? '1 result' : `${hits.length || 'No'} results`)
  } catch (error) {
    loading = undefined
    status.textContent = `Failed to load the search index: ${error.message}`
  }
}

function open() {
  dialog.showModal()
  input.select()
  update()
}

find('.open-search').onclick = open
addEventListener('keydown', (event) => {
  const isSlash = event.key === '/' && !document.activeElement.matches('input, textarea')
  if (!isSlash && !(event.key === 'k' && (event.ctrlKey || event.metaKey))) return
  event.preventDefault()
  open()
})
dialog.onclick = ({ target }) => {
  if (target === dialog || target.closest('a')) dialog.close()
}
input.oninput = update
input.onkeydown = (event) => {
  if (event.key === 'ArrowDown') select(selected + 1)
  else if (event.key === 'ArrowUp') select(selected - 1)
  else if (event.key === 'Enter' && !event.isComposing) list.children[selected]?.click()
  else return
  event.preventDefault()
}
