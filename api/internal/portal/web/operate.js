// Components and formatting functions shared by the superuser's pages.

import { segment } from './api.js'
import { html } from './ui.js'

/** Formats a duration that is given in seconds. */
export const duration = (seconds) =>
  seconds < 1 ? `${Number((seconds * 1000).toPrecision(3))} ms` : `${seconds.toFixed(1)} s`

/** Links to the application "organization/application", if a name is given. */
export const ApplicationLink = ({ name }) =>
  name ? html`<a href="#/${name.split('/').map(segment).join('/')}">${name}</a>` : null

/** Warns that some nodes did not contribute to a list. Each node is {node, reason}. */
export function MissingNodes({ nodes }) {
  if (!nodes?.length) return null
  const reasons = nodes.map(({ node, reason }) => `${node} is ${reason}`).join(', ')
  return html`<p class="notice" role="status">This list is incomplete: ${reasons}.</p>`
}

/** A drop-down list. Each option is [value, title]. */
export function Choice({ label, options, value, select }) {
  return html`<select class="ops-choice" aria-label=${label} value=${value}
      onChange=${(e) => select(e.target.value)}>
    ${options.map(([key, title]) => html`<option value=${key}>${title}</option>`)}
  </select>`
}

/** Lists the properties of an object by their labels, omitting the empty ones. */
export function Facts({ of: facts }) {
  return html`<dl class="ops-facts">
    ${Object.entries(facts).map(([label, value]) => value && html`<dt>${label}</dt><dd>${value}</dd>`)}
  </dl>`
}
