// The query input, with autocompletion of property names, keywords and operators.

import { html, useLayoutEffect, useRef, useState, Icon } from './ui.js'
/** @import { Ref, State } from './ui.js' */

const operators = ['=', '!=', '<', '<=', '>', '>=', 'contains', 'within', 'near', 'in', 'is null']
const keywords = [
  'and',
  'or',
  'not',
  'contains',
  'within',
  'order by',
  'asc',
  'desc',
  'select',
  'where',
  'true',
  'false',
  'group by',
  'limit',
]

export function QueryBox({ ql, names, run }) {
  /** @type {State<string>} */
  const [text, setText] = useState(ql)
  /** @type {State<string[]>} */
  const [suggestions, setSuggestions] = useState([])
  const [activeIndex, setActiveIndex] = useState(0)
  /** @type {Ref<HTMLInputElement>} */
  const input = useRef()
  useLayoutEffect(() => setText(ql), [ql])
  const currentWord = () => /[\w.\-]*$/.exec(text.slice(0, input.current.selectionStart))[0]
  const onInput = (e) => {
    setText(e.target.value)
    const before = e.target.value.slice(0, e.target.selectionStart)
    const prefix = /[\w.\-]*$/.exec(before)[0].toLowerCase()
    const inString = before.split("'").length % 2 === 0
    const matches =
      prefix && !inString
        ? [...names, ...keywords].filter(
            (w) => w.toLowerCase().startsWith(prefix) && w.toLowerCase() !== prefix,
          )
        : []
    const expectsOperator =
      !inString &&
      !/\border by\b/i.test(before) &&
      names.includes(/([\w.\-]+) +$/.exec(before)?.[1])
    setSuggestions(expectsOperator ? operators : matches.slice(0, 8))
    setActiveIndex(0)
  }
  const accept = (suggestion) => {
    const caret = input.current.selectionStart,
      prefix = currentWord()
    const next = text.slice(0, caret - prefix.length) + suggestion + ' ' + text.slice(caret)
    setText(next)
    setSuggestions([])
    requestAnimationFrame(() => {
      const end = caret - prefix.length + suggestion.length + 1
      input.current?.focus()
      input.current?.setSelectionRange(end, end)
    })
  }
  const onKeyDown = (e) => {
    if (!suggestions.length) return
    const step = { ArrowDown: 1, ArrowUp: suggestions.length - 1 }[e.key]
    if (step) setActiveIndex((activeIndex + step) % suggestions.length)
    else if (e.key === 'Tab') accept(suggestions[activeIndex])
    else if (e.key === 'Escape') setSuggestions([])
    else return
    e.preventDefault()
  }
  return html`<form class="query" role="search" onSubmit=${(e) => {
    e.preventDefault()
    setSuggestions([])
    run(text.trim())
  }}>
    <div><${Icon} name="search" /><input ref=${input} value=${text} onInput=${onInput} onKeyDown=${onKeyDown} onBlur=${() => setTimeout(() => setSuggestions([]), 150)}
        placeholder="Search for words, or enter a query such as price < 5 order by price" aria-label="Query" spellcheck=${false} autocomplete="off" autocapitalize="off"
        role="combobox" aria-expanded=${suggestions.length > 0} aria-controls="offers" aria-activedescendant=${suggestions.length ? 'offer' + activeIndex : undefined} />
      <ul id="offers" role="listbox" hidden=${!suggestions.length}>${suggestions.map(
        (
          suggestion,
          i,
        ) => html`<li id=${'offer' + i} role="option" aria-selected=${i === activeIndex}
        onMouseDown=${(e) => {
          e.preventDefault()
          accept(suggestion)
        }}>${suggestion}</li>`,
      )}</ul></div>
    <button>Search</button>
    ${ql && html`<button type="button" class="plain" onClick=${() => run('')}>Clear</button>`}
  </form>`
}
