// Components and formatting functions for the pages that show the state of nodes.

import { segment } from './api.js'
import { html } from './ui.js'

/** Formats a duration that is given in seconds. */
export const duration = (seconds) =>
  seconds < 1 ? `${Number((seconds * 1000).toPrecision(3))} ms` : `${seconds.toFixed(1)} s`

/** Links to the application "organization/application", if a name is given. */
export const ApplicationLink = ({ name }) =>
  name ? html`<a href="#/${name.split('/').map(segment).join('/')}">${name}</a>` : null

/** Warns that some nodes did not contribute to a list. Each node is {node, reason}. */
export function MissingNodes({ nodes, subject = 'This list' }) {
  if (!nodes?.length) return null
  const reasons = nodes.map(({ node = 'a node', reason }) => `${node} is ${reason}`).join(', ')
  return html`<p class="notice" role="status">${subject} is incomplete: ${reasons}.</p>`
}
