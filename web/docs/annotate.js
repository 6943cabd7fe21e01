// Prepares an OpenAPI document for readers, with topics, short titles and code samples.

import { sdkSample } from './samples.js'
import { titleOf } from './titles.js'

// The menu's topics for each tag. An operation belongs to the last topic that matches its path. The
// documents keep their few large tags, because generated clients name their classes after them.
const topics = {
  data: {
    Application: /^/,
    Entities: /\{collection\}|_batch/,
    Connections: /\{verb\}/,
    'Collection settings': /\/(_settings|_clear|_reindex|_rules|indexes)/,
    Files: /\/(_file|data$)/,
    Realtime: /_changes/,
    Functions: /_functions/,
    'Users and groups': /\/(users|groups)\//,
    'Sign-in and sessions': /token|\/(auth|_emailcode|_passkeys|_sessions|_mfa|_recoverycodes)/,
    Teams: /_teams|_invitations/,
    'Roles and permissions': /role|permissions/,
    'Push notifications': /\/(devices|notifi|receipts)/,
    'Activities and counters': /\/(activities|feed|events|counters)/,
  },
  orgs: {
    Organizations: /^/,
    'Organization members': /\/users/,
    'Application settings': /\/apps/,
    Deployments: /\/(functions|site)/,
    Webhooks: /\/webhooks/,
    'API keys and credentials': /\/(keys|credentials)/,
    'Import and export': /\/(import|export)/,
  },
  users: { Administrators: /^/ },
  'sign-in': { 'Administrator sign-in': /^/ },
  system: { System: /^/, Cluster: /\/(cluster|backup)/ },
  node: { 'Status and static files': /^/ },
}

// Tenants control parts of a command, which readers paste into a shell.
const quote = (text) => `'${text.replaceAll("'", "'\\''")}'`

function curl(method, url, operation) {
  const lines = [
    `curl -X ${method.toUpperCase()} ${quote(url)}`,
    '-H "Authorization: Bearer $TOKEN"',
  ]
  const body = operation.requestBody?.content['application/json']
  if (body)
    lines.push(
      "-H 'Content-Type: application/json'",
      '-d ' + quote(JSON.stringify(body.example ?? {})),
    )
  return lines.join(' \\\n  ')
}

/** Returns the Markdown with which the reference opens. */
function introduction(server, app) {
  const base = server + (app || '/{org}/{app}')
  const fence = '```'
  return `An application stores JSON entities in collections, and each collection has a URL. This request lists ten entities of the collection \`users\`:

${fence}bash
${curl('get', base + '/users?limit=10', {})}
${fence}

### Authentication

\`TOKEN\` is an API key or an access token. A user gets a token from \`POST ${app ? '' : '/{org}/{app}'}/token\`, and an administrator from \`trellis token\`. A request without a token has the permissions of a guest.

### Responses

Results are in the array \`entities\`, or in \`data\` if they are not entities. If a response has a \`cursor\`, send it as a parameter to get the next page.

A failed request has a status of 400 or higher, a code in \`error\` and an explanation in \`error_description\`.`
}

/**
 * Gives each operation a title, a topic and code samples. An application's collections come first.
 * server is the URL of the API, and app is the escaped path of the document's application, if any.
 */
export function annotate(spec, server, app = '') {
  const schemas = Object.values(spec.components.schemas)
  const collections = schemas.flatMap((schema) => schema['x-collection'] ?? [])
  for (const [path, item] of Object.entries(spec.paths)) {
    const [, first, rest = ''] = /^\/([^/]*)(\/\{entity\})?$/.exec(path) ?? []
    const collection = first && collections.find((name) => name === decodeURIComponent(first))
    const route = (app && '/{org}/{app}') + (collection ? '/{collection}' + rest : path)
    for (const [method, operation] of Object.entries(item)) {
      if (!operation.tags) continue
      const source = sdkSample(`${method.toUpperCase()} ${route}`, { server, app, collection })
      operation['x-codeSamples'] = [
        ...(source ? [{ lang: 'javascript', label: 'JavaScript SDK', source }] : []),
        { lang: 'bash', label: 'curl', source: curl(method, server + app + path, operation) },
      ]
      const { summary, description = '', tags } = operation
      operation.summary = titleOf(summary)
      operation.description = `${summary}. ${description}`
      const topic = Object.entries(topics[tags[0]] ?? {}).findLast(([, paths]) => paths.test(path))
      operation.tags = [collection ? '/' + collection : (topic?.[0] ?? tags[0])]
    }
  }
  const names = [...collections.map((c) => '/' + c), ...Object.values(topics).flatMap(Object.keys)]
  spec.tags = names.map((name) => ({ name, 'x-tag-expanded': false }))
  spec.info.description = introduction(server, app)
}
