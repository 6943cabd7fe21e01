// The search dialog. It downloads and indexes the documentation when it is first opened.

import { bestMatches, createIndex } from './ranking.js'
import { basePath, element, find } from './ui.js'

const dialog = find('dialog')
const input = find('dialog input')
const list = find('#searchResults')
const status = find('dialog [role=status]')

async function buildIndex() {
  const [{ default: MiniSearch }, response] = await Promise.all([
    import('minisearch'),
    fetch(basePath + '/docs/search.json'),
  ])
  if (!response.ok) throw new Error(`status ${response.status}`)
  return createIndex(MiniSearch, await response.json())
}

function result({ id, group, page, title, text, terms }, position) {
  const words = new RegExp(`(?<![a-z])((?:${terms.join('|')})[a-z]*)`, 'i') // Terms are alphanumeric.
  const mark = (s) => s.split(words).map((part, i) => (i % 2 ? element('mark', {}, part) : part))
  const phrase = text.toLowerCase().indexOf(input.value.trim().toLowerCase())
  const lead = list.clientWidth < 500 ? 10 : 40 // A narrow list shows only the start of the text.
  const start = text.lastIndexOf(' ', (phrase < 0 ? text.search(words) : phrase) - lead) + 1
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
