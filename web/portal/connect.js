// The first steps in an empty application, with an example program that follows its settings.

import { managementPath, serverURL } from './api.js'
import { useResource } from './manage.js'
import { html, useRequest, useState, Card, Icon, Loaded, Snippet, Tabs } from './ui.js'
/** @import { State } from './ui.js' */

/** Reports whether one of the permissions allows the method on one of the path patterns. */
const allows = (permissions, method, patterns) =>
  permissions.some((permission) => {
    const [, methods, pattern] = /^(?:([a-z,]+):)?(.*)$/s.exec(permission)
    return (!methods || methods.split(',').includes(method)) && patterns.includes(pattern)
  })

/** Reports whether a collection accepts any entity from any user, who can then read it. */
function isUnconstrained(settings, access) {
  const { stamp = {}, rules = {}, unique = [], uniqueName, ...others } = settings
  const isOwned = Object.keys(stamp).length === 1 && stamp.owner === '${user}'
  const passes = (rule = String(access === 'open')) =>
    rule === 'true' || (isOwned && rule === 'owner = ${user}')
  // The example's entity has no name, so a key that includes the name does not apply to it.
  if (unique.some((key) => !(key.properties ?? key).includes('name'))) return false
  return !Object.keys(others).length && passes(rules.read) && passes(rules.create ?? rules.update)
}

const hasHook = (functions, collection) =>
  functions.some((fn) => fn.collection === collection && fn.kind !== 'migration')

/** Returns a collection whose settings and hooks cannot reject the example's entity. */
function chooseCollection({ collections = {}, access }, functions) {
  for (let n = 0; ; n++) {
    const name = n === 0 ? 'examples' : `trial${n}_examples`
    const settings = collections[name]
    if (!hasHook(functions, name) && (!settings || isUnconstrained(settings, access))) return name
  }
}

/** Reports whether a schema of users certainly accepts a user who has only a username. */
function acceptsAnyUsername(schema) {
  const { required = [], properties = {} } = schema
  const harmless = /^(\$schema|title|description|type|required|properties|additionalProperties)$/
  return (
    Object.keys(schema).every((keyword) => harmless.test(keyword)) &&
    required.every((name) => name === 'username') &&
    Object.keys(properties.username ?? {}).every((keyword) => harmless.test(keyword))
  )
}

/** Returns why a new user may be unable to sign up and write to the collection, if at all. */
function findObstacle(config, functions, collection) {
  const { auth = {}, roles = {}, collections = {}, autoCreateCollections = true } = config
  const { schema, rules } = collections.users ?? {}
  const data = ['/**', '/${data}/**', `/${collection}/**`]
  // The configuration omits a role that has its default permissions.
  if (roles.guest && !allows(roles.guest, 'post', ['/**', '/users', '/users/**']))
    return 'Guests cannot sign up'
  if (auth.requireEmailConfirmation) return 'New users must verify their email address'
  if (auth.requireApproval) return 'New users need approval'
  if (auth.signIn?.requireMfa) return 'Users need a second factor'
  if (schema && !acceptsAnyUsername(schema)) return 'New users must match your schema'
  if (rules && (rules.create ?? rules.update) !== 'true') return 'A rule applies to sign-ups'
  if (hasHook(functions, 'users')) return 'A function handles changes to users'
  if (roles.default && !['get', 'post'].every((method) => allows(roles.default, method, data)))
    return `Users have no permission for ${collection}`
  if (!autoCreateCollections && !collections[collection]) return 'Users cannot create collections'
}

const install = `npm install ${serverURL}/client.tgz`
const save = (collection) => `const ${collection} = app.collection('${collection}')
await ${collection}.create({ text: 'Hello, Trellis' })`
const post = (collection, token) =>
  `curl "$APP/${collection}" -H "Authorization: Bearer $${token}" -d '{"text":"Hello, Trellis"}'`

/** Returns programs that sign up a new user and store an entity. They can be run repeatedly. */
function userSnippets(url, collection) {
  const script = (module) => `import { App } from '${module}'

const app = new App('${url}')
await app.signUp({ username: 'demo' + Date.now(), password: crypto.randomUUID() })

${save(collection)}`
  return {
    Browser: `<!-- Save this as index.html, and open it. -->
<script type="module">
${script(serverURL + '/client.js')}
${collection}.live((list) => (document.body.innerText = list.map((item) => item.text).join('\\n')))
</script>`,
    'Node.js': `// Save this as hello.mjs, and run: ${install} && node hello.mjs
${script('@trellisdb/client')}
console.log(await ${collection}.all())`,
    curl: `APP='${url}' NAME=demo$RANDOM$RANDOM PASSWORD=$(openssl rand -hex 16)
curl "$APP/users" -d '{"username":"'$NAME'","password":"'$PASSWORD'"}'
TOKEN=$(curl -s "$APP/token" -d "grant_type=password&username=$NAME&password=$PASSWORD" | jq -r .access_token)
${post(collection, 'TOKEN')}`,
  }
}

/** Returns programs that store an entity with an API key, which a browser must never receive. */
const serverSnippets = (url, collection) => ({
  'Node.js': `// Save this as hello.mjs, and run: ${install} && node hello.mjs
import { App } from '@trellisdb/client'

const app = new App('${url}', { apiKey: process.env.TRELLIS_TOKEN })

console.log(await app.collection('${collection}').create({ text: 'Hello, Trellis' }))`,
  curl: `APP='${url}'
${post(collection, 'TRELLIS_TOKEN')}`,
})

/** Displays an example. config is the application's configuration, and functions are deployed. */
function Connect({ path, config, functions }) {
  const collection = chooseCollection(config, functions)
  const obstacle = findObstacle(config, functions, collection)
  const snippets = (obstacle ? serverSnippets : userSnippets)(serverURL + path, collection)
  const platforms = Object.keys(snippets)
  /** @type {State<string>} */
  const [chosen, choose] = useState()
  const selected = platforms.includes(chosen) ? chosen : platforms[0]
  const description = obstacle
    ? html`${obstacle}, so this code runs on your server. First set <code>TRELLIS_TOKEN</code> to a full-access <a href="#${path}/keys">API key</a>.`
    : html`This code signs up a user and saves an entity in <code>${collection}</code>, which it creates if necessary. It needs no key or secret.`
  return html`<${Card} title="Connect your app" description=${description}>
    <${Tabs} label="Platform" tabs=${Object.fromEntries(platforms.map((name) => [name, name]))}
      selected=${selected} select=${choose} />
    <${Snippet} code=${snippets[selected]} />
  <//>`
}

const nextSteps = [
  ['design', 'table-2', 'Design a collection', 'Define properties, references and access rules.'],
  [
    'sign-in',
    'log-in',
    'Choose sign-in methods',
    'Verify email addresses, or add passkeys and providers.',
  ],
  [
    'functions',
    'square-function',
    'Run server code',
    'Deploy transactions, triggers and scheduled jobs.',
  ],
]

/** Displays the example, and links to the pages that a new application needs first. */
export function GettingStarted({ path }) {
  const config = useResource(managementPath(path) + '/config')
  // This request fails if no functions are deployed.
  const functions = useRequest(managementPath(path) + '/functions', undefined, { quiet: true })
  if (!functions.data && !functions.error) return html`<p class="quiet">Loading …</p>`
  return html`<${Loaded} of=${config}>
      ${({ data }) => html`<${Connect} path=${path} config=${data} functions=${functions.data?.data.functions ?? []} />`}
    <//>
    <div class="cards steps">${nextSteps.map(
      ([page, icon, title, text]) => html`<a class="card" href="#${path}/${page}">
        <b><${Icon} name=${icon} /> ${title}</b><small>${text}</small>
      </a>`,
    )}</div>`
}
