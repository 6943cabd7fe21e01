// The application overview page: usage examples, deployments, client credentials and deletion.

import { collectionsOf, isBuiltIn, request, segment, serverURL } from './api.js'
import {
  html,
  useRequest,
  useState,
  useWrites,
  Button,
  Credentials,
  Dialog,
  Field,
  Form,
  count,
  Card,
  Icon,
  Loaded,
  PageHeader,
  Snippet,
  Stat,
  Tabs,
} from './ui.js'
import { RecentDeployments } from './deployments.js'

export function Application({ path, org, app }) {
  const management = `/management/orgs/${segment(org)}/apps/${segment(app)}`
  const [deleting, setDeleting] = useState(false)
  const loaded = useRequest(path)
  return html`<${PageHeader} title=${app} description=${html`<code>${serverURL + path}</code>`}>
      <a class="button" href="${serverURL}/docs/api?app=${path.slice(1)}"><${Icon} name="code" />API reference</a>
    <//>
    <${Loaded} of=${loaded}>${(data) => html`<${Totals} collections=${collectionsOf(data)} />`}<//>
    <${Connect} url=${serverURL + path} />
    <div class="cards steps">${nextSteps.map(
      ([page, icon, title, text]) => html`<a class="card" href="#${path}/${page}">
        <b><${Icon} name=${icon} /> ${title}</b><small>${text}</small>
      </a>`,
    )}</div>
    <${RecentDeployments} path=${path} />
    <${Card} title="Client credentials"><${Credentials} path=${management + '/credentials'} of="application" /><//>
    <${Card} title="Delete this application" actions=${html`<button class="danger" onClick=${() => setDeleting(true)}>Delete ${app} …</button>`} />
    ${
      deleting &&
      html`<${Dialog} title="Delete ${app}" close=${() => setDeleting(false)}>
      <${Form} danger button="Delete application and data" action=${async ({ name }) => {
        await request('DELETE', management, {
          query: {
            app_delete_confirm: 'confirm_delete_of_application_and_data',
            confirm_application_identifier: name,
          },
        })
        location.hash = '#/' + segment(org)
      }}>
        <${Field} label="Type the application name to confirm" name="name" required autofocus />
      <//>
    <//>`
    }`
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

function Totals({ collections }) {
  const own = collections.filter((c) => !isBuiltIn(c.name))
  return html`<div class="stats">
    <${Stat} label="Your collections">${count(own.length)}<//>
    <${Stat} label="Entities in them">${count(own.reduce((sum, c) => sum + (c.count ?? 0), 0))}<//>
    <${Stat} label="Users">${count(collections.find((c) => c.name === 'users')?.count ?? 0)}<//>
  </div>`
}

/** Returns programs that sign up a new user and store an entity. They can be run repeatedly. */
function snippetsFor(url) {
  const script = (module) => `import { App } from '${module}'

const app = new App('${url}')
await app.signUp({ username: 'demo' + Date.now(), password: crypto.randomUUID() })

const notes = app.collection('notes')
await notes.create({ text: 'Hello, Trellis' })`
  return {
    browser: `<!-- Save this as index.html, and open it. -->
<script type="module">
${script(serverURL + '/client.js')}
notes.live((list) => (document.body.innerText = list.map((note) => note.text).join('\\n')))
</script>`,
    node: `// Save this as hello.mjs, and run: npm install ${serverURL}/client.tgz && node hello.mjs
${script('@trellisdb/client')}
console.log(await notes.all())`,
    curl: `APP='${url}' NAME=demo$RANDOM$RANDOM PASSWORD=$(openssl rand -hex 16)
curl "$APP/users" -d '{"username":"'$NAME'","password":"'$PASSWORD'"}'
TOKEN=$(curl -s "$APP/token" -d "grant_type=password&username=$NAME&password=$PASSWORD" | jq -r .access_token)
curl "$APP/notes" -H "Authorization: Bearer $TOKEN" -d '{"text":"Hello, Trellis"}'`,
  }
}

function Connect({ url }) {
  const [tab, setTab] = useState('browser')
  return html`<${Card} title="Connect your app" description="With the default settings, this code signs up a user and saves a note.">
    <${Tabs} label="Platform" tabs=${{ browser: 'Browser', node: 'Node.js', curl: 'curl' }} selected=${tab} select=${setTab} />
    <${Snippet} code=${snippetsFor(url)[tab]} />
  <//>`
}

const openAccessWarnings = {
  guests: 'Anyone has full access to this application without signing in.',
  users: 'Anyone who signs up can read, modify and delete all data in this application.',
}

/** Displays a warning above every application page while guests or all users have full access. */
export function OpenAccessWarning({ org, app, children }) {
  const path = `/management/orgs/${segment(org)}/apps/${segment(app)}/access`
  const loaded = useRequest(path, undefined, { quiet: true })
  // A write may change permissions or rules.
  useWrites(loaded.reload)
  const { access, open } = loaded.data?.data ?? {}
  // Wait for the response, because inserting the warning later would shift the layout.
  if (!loaded.data && !loaded.error) return html`<p class="quiet">Loading …</p>`
  return html`${
    open?.length > 0 &&
    html`<div class="problem openness" role="alert"><span>${open.includes('guests') ? openAccessWarnings.guests : openAccessWarnings.users}</span>
    ${
      access === 'open' &&
      html`<${Button} confirm="Restrict users to their own entities? Clients that rely on broader access will stop working."
      action=${() => request('PUT', path, { body: { access: 'owner' } })}>Restrict access …<//>`
    }</div>`
  }
    ${children}`
}
