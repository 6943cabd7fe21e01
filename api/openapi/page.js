'use strict'
const byId = (id) => document.getElementById(id)
const inputValue = (id) => /** @type {HTMLInputElement} */ (byId(id)).value

// Creates an element with the given children. Strings are never interpreted as HTML.
function createElement(name, ...children) {
  const element = document.createElement(name)
  element.append(...children)
  return element
}

const json = (value) => JSON.stringify(value, null, 2)

// Resolves a $ref within the OpenAPI document. Other values are returned unchanged.
function resolve(doc, value) {
  if (!value || !value.$ref) return value
  return value.$ref
    .slice(2)
    .split('/')
    .reduce((part, name) => part && part[name.replaceAll('~1', '/').replaceAll('~0', '~')], doc)
}

function curl(doc, method, path, operation) {
  const base = new URL(doc.servers[0].url, location.href).href.replace(/\/$/, '')
  const body = operation.requestBody?.content['application/json']?.example
  const words = [
    'curl',
    method === 'get' ? '' : '-X ' + method.toUpperCase(),
    `'${base}${path}'`,
    "-H 'Authorization: Bearer TOKEN'",
  ]
  if (body)
    words.push(
      "-H 'Content-Type: application/json'",
      `-d '${JSON.stringify(body).replaceAll("'", "'\\''")}'`,
    )
  return words.filter(Boolean).join(' ')
}

// Formats a schema like a TypeScript type. Each component is expanded at most once.
function outline(doc, schema, indent = '', seen = new Set()) {
  const nested = (part, extra = '') => outline(doc, part, indent + extra, seen)
  if (schema.$ref) {
    if (seen.has(schema.$ref)) return schema.$ref.split('/').pop()
    seen.add(schema.$ref)
    return nested(resolve(doc, schema))
  }
  if (schema.allOf) return schema.allOf.map((part) => nested(part)).join(' & ')
  if (schema.anyOf) return schema.anyOf.map((part) => nested(part)).join(' | ')
  if (schema.enum) return schema.enum.map(json).join(' | ')
  if (schema.items) return nested(schema.items) + '[]'
  if (!schema.properties) {
    const values = schema.additionalProperties
    if (values) return `Record<string, ${nested(values)}>`
    return schema.format || [schema.type || 'any'].flat().join(' | ')
  }
  const lines = Object.entries(schema.properties).map(([name, property]) => {
    const optional = schema.required?.includes(name) ? '' : '?'
    const comment = property.description ? ' // ' + property.description : ''
    return `${indent}  ${name}${optional}: ${nested(property, '  ')}${comment}\n`
  })
  if (schema.additionalProperties) lines.push(indent + '  …\n')
  return `{\n${lines.join('')}${indent}}`
}

// Returns an element for each media type of a request body or a response.
function bodies(doc, message) {
  return Object.entries(message.content || {}).map(([type, { schema }]) =>
    createElement('pre', `${type}: ${outline(doc, schema)}`),
  )
}

function details(doc, method, path, item, operation) {
  const parts = []
  if (operation.description) parts.push(createElement('p', operation.description))
  const declared = [...(item.parameters || []), ...(operation.parameters || [])]
  const parameters = declared.map((p) => resolve(doc, p))
  const rows = parameters.map((p) =>
    createElement(
      'tr',
      createElement('td', createElement('code', p.name)),
      createElement('td', p.in + (p.required ? ', required' : '')),
      createElement('td', outline(doc, p.schema)),
      createElement('td', p.description || ''),
    ),
  )
  if (rows.length) parts.push(createElement('table', ...rows))
  parts.push(createElement('pre', curl(doc, method, path, operation)))
  if (operation.requestBody)
    parts.push(createElement('p', 'Request body'), ...bodies(doc, operation.requestBody))
  for (const [status, response] of Object.entries(operation.responses)) {
    const resolved = resolve(doc, response)
    const label = status === 'default' ? '' : status + ' '
    parts.push(createElement('p', label + resolved.description))
    if (status < '300') parts.push(...bodies(doc, resolved))
  }
  return parts
}

function show(doc) {
  const groups = new Map()
  for (const [path, item] of Object.entries(doc.paths)) {
    for (const method of ['get', 'post', 'put', 'delete']) {
      const operation = item[method]
      if (!operation) continue
      const route = createElement(
        'details',
        createElement(
          'summary',
          createElement('b', method.toUpperCase()),
          createElement('code', path),
          createElement('span', operation.summary),
        ),
      )
      route.dataset.text = (method + ' ' + path + ' ' + operation.summary).toLowerCase()
      route.addEventListener('toggle', () => {
        if (route.open && route.children.length === 1)
          route.append(...details(doc, method, path, item, operation))
      })
      const group = operation.tags[0]
      groups.set(group, [...(groups.get(group) || []), route])
    }
  }
  const sections = [...groups]
    .sort()
    .map(([name, routes]) => createElement('section', createElement('h2', name), ...routes))
  const types = Object.entries(doc.components.schemas).filter(([, type]) => type['x-collection'])
  if (types.length) {
    sections.unshift(
      createElement(
        'section',
        createElement('h2', 'collections'),
        ...types.map(([name, type]) =>
          createElement(
            'details',
            createElement('summary', createElement('code', type['x-collection'])),
            createElement('pre', json(type.allOf[1] || {})),
            ...Object.entries(doc.components.schemas)
              .filter(([def]) => def.startsWith(`def${name.slice('type'.length)}.`))
              .map(([def, schema]) => createElement('pre', `${def}: ${json(schema)}`)),
          ),
        ),
      ),
    )
  }
  byId('routes').replaceChildren(...sections)
  byId('message').textContent = doc.info.title + ', ' + doc.info.version
  search()
}

function search() {
  const words = inputValue('search').toLowerCase().split(/\s+/)
  for (const route of document.querySelectorAll('details'))
    if (route.dataset.text) route.hidden = !words.every((word) => route.dataset.text.includes(word))
  for (const section of document.querySelectorAll('section'))
    section.hidden = ![...section.querySelectorAll('details')].some((route) => !route.hidden)
}

async function load() {
  const app = inputValue('app')
    .trim()
    .replace(/^\/|\/$/g, '')
  const path = app
    ? '/' + app.split('/').map(encodeURIComponent).join('/') + '/openapi.json'
    : '/openapi.json'
  const token = inputValue('token').trim()
  try {
    const response = await fetch(path, {
      headers: token ? { Authorization: 'Bearer ' + token } : {},
    })
    const doc = await response.json()
    if (!response.ok) throw new Error(doc.error_description || doc.error)
    show(doc)
  } catch (error) {
    byId('message').textContent = 'Failed to load the OpenAPI document: ' + error.message
  }
}

byId('search').addEventListener('input', search)
byId('open').addEventListener('submit', (event) => {
  event.preventDefault()
  load()
})
load()
