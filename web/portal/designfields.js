// Controlled form fields of the collection designer. Each calls change with its new value.

import { parse, stringify } from './api.js'
import { html, scrollIntoView, useLayoutEffect, useRef, useState, Field, Icon } from './ui.js'
import { equal, unlessEmpty } from './designmodel.js'
/** @import { Ref, State } from './ui.js' */

/** Displays a result of locateProblem if it belongs to the given part of the current tab. */
export const Problem = ({ of: problem, at }) =>
  problem?.at === at &&
  html`<p class="problem" role="alert" ref=${scrollIntoView}>${problem.message}</p>`

/** A checkbox with a label and an optional hint. */
export function Check({ label, hint, checked, change, ...input }) {
  return html`<label class="design-check">
    <input type="checkbox" ...${input} checked=${!!checked} onChange=${(e) => change(e.target.checked)} />
    <span>${label}${hint && html`<small>${hint}</small>`}</span>
  </label>`
}

/** A drop-down list. options maps values to titles; an unlisted current value is added. */
export function Select({ label, hint, options, value = '', change, ...select }) {
  const entries = Object.entries({ ...options, [value]: options[value] || value }).filter(
    ([, title]) => title,
  )
  return html`<${Field} label=${label} hint=${hint}>
    <select ...${select} value=${value} onChange=${(e) => change(e.target.value || undefined)}>
      ${entries.map(([key, title]) => html`<option key=${key} value=${key}>${title}</option>`)}
    </select>
  <//>`
}

/** Returns the options of a Select for a list of names. */
export const optionsOf = (names, title = (name) => name) =>
  Object.fromEntries(names.map((name) => [name, title(name)]))

const splitList = (text) =>
  unlessEmpty(
    text
      .split(',')
      .map((item) => item.trim())
      .filter(Boolean),
  )

const codecs = {
  text: { format: String, parse: String },
  json: { format: (value) => stringify(value), parse },
  number: {
    format: (value) => stringify(value),
    parse: (text) => (/^-?\d{16,}$/.test(text) ? parse(text) : Number(text)),
  },
  list: { format: (list) => list.join(', '), parse: splitList },
}

/**
 * An input for a value of the kind 'text', 'number', 'json' or 'list' (comma-separated). An empty
 * input means undefined. Malformed JSON prevents the submission of the form.
 */
export function Input({ kind = 'text', label, hint, value, change, ...input }) {
  /** @type {State<{kind: string, text: string, value: unknown, error?: string}>} */
  const [typed, setTyped] = useState()
  /** @type {Ref<HTMLInputElement>} */
  const element = useRef()
  const codec = codecs[kind]
  // Keep the user's spelling for as long as it represents the value.
  /** @type {{text: string, error?: string}} */
  const shown =
    typed?.kind === kind && equal(typed.value, value)
      ? typed
      : { text: value === undefined ? '' : codec.format(value) }
  useLayoutEffect(() => element.current.setCustomValidity(shown.error ?? ''))
  const onInput = ({ target: { value: text } }) => {
    try {
      const next = text === '' ? undefined : codec.parse(text)
      setTyped({ kind, text, value: next })
      change(next)
    } catch {
      setTyped({ kind, text, value, error: 'Enter valid JSON, such as "text", 3 or ["a"].' })
    }
  }
  return html`<${Field} label=${label} hint=${hint}>
    <input ref=${element} autocomplete="off" autocapitalize="off" spellcheck=${false}
      ...${kind === 'number' && { type: 'number', step: 'any' }} class=${kind === 'json' ? 'json' : ''}
      ...${input} value=${shown.text} onInput=${onInput} />
  <//>`
}

/** Buttons that select one of options, which maps keys to {title, icon, description}. */
export function Tiles({ label, options, value, change }) {
  return html`<div class="design-tiles" role="group" aria-label=${label}>
    ${Object.entries(options).map(
      ([key, { title, icon, description }]) =>
        html`<button type="button" value=${key} aria-pressed=${key === value} onClick=${() => change(key)}>
        <span><${Icon} name=${icon} /> ${title}</span>
        ${description && html`<small>${description}</small>`}
      </button>`,
    )}
  </div>`
}

/** A button that displays only an icon. */
export const IconButton = ({ icon, label, onClick }) =>
  html`<button type="button" class="plain" title=${label} aria-label=${label} onClick=${onClick}>
    <${Icon} name=${icon} />
  </button>`

/** An ordered list of up to max properties. If sorted is set, each also has a sort direction. */
export function PropertyList({ label, names, value = [], max = Infinity, sorted, change }) {
  const bare = (key) => key.replace(/ (asc|desc)$/, '')
  const add = ({ target }) => {
    const name = target.value === '*' ? prompt('Property name')?.trim() : target.value
    target.value = ''
    if (name) change([...value, name])
  }
  const chip = (key, i) => {
    const descending = key.endsWith(' desc')
    const reverse = () => change(value.with(i, bare(key) + (descending ? '' : ' desc')))
    return html`<span class="design-chip">
      <code>${bare(key)}</code>
      ${
        sorted &&
        html`<button type="button" class="plain" title="Reverse the order of ${bare(key)}" onClick=${reverse}>
        <${Icon} name=${descending ? 'arrow-down' : 'arrow-up'} />${descending ? 'desc' : 'asc'}
      </button>`
      }
      <${IconButton} icon="x" label="Remove ${bare(key)}" onClick=${() => change(value.toSpliced(i, 1))} />
    </span>`
  }
  return html`<div class="design-chips" role="group" aria-label=${label}>
    ${value.map(chip)}
    ${
      value.length < max &&
      html`<select aria-label="Add to ${label}" onChange=${add}>
      <option value="">Add a property …</option>
      ${names.filter((name) => !value.map(bare).includes(name)).map((name) => html`<option key=${name}>${name}</option>`)}
      <option value="*">Another property …</option>
    </select>`
    }
  </div>`
}
