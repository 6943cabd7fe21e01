// Entry point of every page. The articles and the menu also work without it.

import { enhanceCode } from './code.js'
import './search.js'
import { element, find, findAll, prefersDark, theme } from './ui.js'

function announceTheme() {
  find('.theme').ariaPressed = theme() === 'dark'
  dispatchEvent(new Event('themechange'))
}
announceTheme()
prefersDark.onchange = announceTheme
find('.theme').onclick = () => {
  document.documentElement.dataset.theme = theme() === 'dark' ? 'light' : 'dark'
  announceTheme()
  localStorage['trellis-docs-theme'] = theme()
}

findAll('article pre > code').forEach(enhanceCode)
findAll('article table').forEach((table) => (table.tabIndex = 0)) // Arrow keys then scroll it.

const headings = findAll('article > :is(h2, h3)')
for (const heading of headings) {
  const href = '#' + heading.id
  heading.append(element('a', { className: 'anchor', href, ariaLabel: 'Link to this section' }))
}

/** Marks the section that is being read in the table of contents. */
function markSection() {
  const current = headings.findLastIndex((heading) => heading.getBoundingClientRect().top < 140)
  findAll('.contents a').forEach((a, i) => (a.ariaCurrent = i === current ? 'location' : null))
}

const menu = find('#siteMenu')
if (menu) {
  menu.scrollTop = (find('#siteMenu [aria-current]')?.offsetTop ?? 0) - menu.clientHeight * 0.7
  const wide = matchMedia('(width > 1200px)')
  const fitContents = () => (find('.contents').open = wide.matches)
  wide.onchange = fitContents
  fitContents()
  addEventListener('scroll', markSection)
}
