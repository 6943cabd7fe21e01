// A map of entity locations. The map data is bundled, so no location is sent to a third party.

import { html } from './ui.js'
import { titleOf } from './datamodel.js'
import land from './lib/land.js'

/**
 * Returns an entity's location as [latitude, longitude], or undefined if it has none.
 * @param {{uuid?: string, location?: Record<string, number>}} entity
 */
export function coordinatesOf({ location }) {
  const { lat, lng, lon = lng, latitude = lat, longitude = lon } = location ?? {}
  return Math.abs(latitude) <= 90 && Math.abs(longitude) <= 180
    ? [Number(latitude), Number(longitude)]
    : undefined
}

/** Displays the rows on a map that is zoomed to fit them. */
export function Map({ rows, open }) {
  const points = rows.filter(coordinatesOf).map((e) => {
    const [latitude, longitude] = coordinatesOf(e)
    return { e, x: longitude * 5, y: -latitude * 5 }
  })
  const center = (axis) =>
    (Math.min(...points.map((p) => p[axis])) + Math.max(...points.map((p) => p[axis]))) / 2
  const span = (axis) =>
    Math.max(...points.map((p) => p[axis])) - Math.min(...points.map((p) => p[axis]))
  const width = Math.min(1800, Math.max(100, span('x') * 1.2, span('y') * 2.4)),
    height = width / 2
  const left = Math.max(-900, Math.min(900 - width, center('x') - width / 2)),
    top = Math.max(-450, Math.min(450 - height, center('y') - height / 2))
  return html`<svg class="map" viewBox=${[left, top, width, height].join(' ')} role="group" aria-label="Map">
    <path d=${land} />
    ${points.map(
      ({
        e,
        x,
        y,
      }) => html`<circle key=${e.uuid} cx=${x} cy=${y} r=${width / 110} tabindex="0" role="button" aria-label=${titleOf(e)}
      onClick=${() => open(e)} onKeyDown=${(event) => event.key === 'Enter' && open(e)}><title>${titleOf(e)}</title></circle>`,
    )}
  </svg>`
}
