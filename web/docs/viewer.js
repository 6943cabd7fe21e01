// Runs in the sandboxed frame, and displays the OpenAPI document that reference.js sends.

/** @type {any} */
const viewer = document.querySelector('rapi-doc')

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

/** Gives each operation a curl command and a topic. An application's collections come first. */
function annotate(spec) {
  const base = new URL(spec.servers[0].url, location.href).href.replace(/\/$/, '')
  const schemas = Object.values(spec.components.schemas)
  const collections = schemas.flatMap((schema) => schema['x-collection'] ?? []).map((c) => '/' + c)
  for (const [path, item] of Object.entries(spec.paths)) {
    const collection = collections.find((c) => path === c || path === c + '/{entity}')
    for (const [method, operation] of Object.entries(item)) {
      if (!operation.tags) continue
      operation['x-codeSamples'] = [
        { lang: 'bash', label: 'curl', source: curl(method, base + path, operation) },
      ]
      const [tag] = operation.tags
      const topic = Object.entries(topics[tag] ?? {}).findLast(([, paths]) => paths.test(path))
      operation.tags = [collection ?? topic?.[0] ?? tag]
    }
  }
  const names = [...collections, ...Object.values(topics).flatMap(Object.keys)]
  spec.tags = names.map((name) => ({ name, 'x-tag-expanded': false }))
}

const notify = (section) => parent.postMessage({ section }, new URL(location.href).origin)
viewer.addEventListener('nav-active-change', (event) => notify(event.detail.id))

addEventListener('message', async ({ source, data: { spec, theme, section } }) => {
  if (source !== parent) return
  if (theme) {
    viewer.setAttribute('color-scheme', theme)
    viewer.setAttribute('theme', theme === 'dark' ? '#4fcb93' : '#14774e')
  }
  if (spec) {
    annotate(spec)
    delete spec.info.description // The frame has its own introduction.
    if (section) viewer.setAttribute('goto-path', section)
    await viewer.loadSpec(spec)
    notify()
  } else if (section) {
    viewer.scrollToPath(section)
  }
})
