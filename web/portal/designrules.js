// The designer's row-level security rules, and the form that tests them.

import { managementPath, isBuiltIn, parse, request, segment, stringify } from './api.js'
import { html, useRequest, useState, Badge, Button, Card, Field, Form, Icon } from './ui.js'
import { restrictAccess } from './access/mode.js'
import { CodeEditor } from './editor.js'
import { AccessReport } from './designaccess.js'
import { Check, Input, Problem, Select, Tiles } from './designfields.js'
import { currentUser, equal, hasName, keysOf, patch, presets, ruleNames } from './designmodel.js'
import { ruleMenu } from './designmenu.js'
import { relationCompletions } from './designrelations.js'
/** @import { State } from './ui.js' */

/** Returns the rule that applies to an operation, even if the settings omit it. */
export function effectiveRule(config, collection, rules, name) {
  if (config.access !== 'owner' || isBuiltIn(collection)) return rules?.[name] ?? 'true'
  return rules?.[name] ?? (name === 'create' ? rules?.update : undefined) ?? 'false'
}

/** Displays whether a rule denies or allows everything. Otherwise displays the children. */
export function RuleState({ rule, children }) {
  const text = rule.trim().toLowerCase()
  if (text === 'false') return html`<${Badge}><${Icon} name="lock" />Denied<//>`
  if (text === 'true')
    return html`<${Badge} tone="warn"><${Icon} name="lock-open" />If permitted<//>`
  return text ? children : html`<${Badge} tone="bad">Enter a condition<//>`
}

/** Offers to switch an open application to the access mode that teams require. */
export function OwnerModeNotice({ path, switched }) {
  const restrict = async () => {
    await restrictAccess(managementPath(path))
    await switched()
  }
  return html`<div class="notice design-progress">
    Teams require restricted access, because any user of an open application can join any team.
    <${Button} action=${restrict}
      confirm="Replace the permissions of guests and users now? Clients that rely on open access will stop working.">
      Restrict access for teams<//>
  </div>`
}

/** Edits the rules of a design. names lists the properties to complete. */
export function Rules({
  path,
  collection,
  config,
  design,
  names,
  dirty,
  edit,
  reload,
  problem,
  base,
  validate,
}) {
  const { settings, teams } = design
  const builtIn = isBuiltIn(collection)
  const ruleOf = (name) => effectiveRule(config, collection, settings.rules, name)
  const collections = { ...config.collections, [collection]: settings }
  const menuOf = (name) => ruleMenu(name, ruleOf(name), collection, design, config)
  const completions = (before) => [
    ...relationCompletions(collection, collections, names, before),
    ...completionsOf(teams, collections.users),
  ]
  const setRule = (name, rule) => {
    // An omitted create rule would otherwise follow the update rule.
    const pinned = name === 'update' &&
      config.access === 'owner' &&
      !builtIn && { create: ruleOf('create') }
    edit({ settings: { ...settings, rules: { ...settings.rules, ...pinned, [name]: rule } } })
  }
  return html`<${Card} title="Rules"
      description="Rules decide which entities users and guests can access. They never restrict administrators.">
    ${
      !builtIn &&
      html`<${Tiles} label="Presets" options=${presets}
      value=${keysOf(presets).find((key) => equal(presets[key].apply(design), design))}
      change=${(key) => edit(presets[key].apply(design))} />`
    }
    ${teams && config.access !== 'owner' && html`<${OwnerModeNotice} path=${path} switched=${reload} />`}
    ${ruleNames.map(
      (
        name,
      ) => html`<${Rule} name=${name} rule=${ruleOf(name)} menu=${menuOf(name)} problem=${problem}
      completions=${completions} change=${(rule) => setRule(name, rule)} />`,
    )}
    <p class="quiet">
      Test properties with <code>=</code>, <code>!=</code>, <code>in (…)</code>, <code>is null</code> or a subquery,
      and combine tests with <code>and</code>, <code>or</code> and <code>not</code>. Use <code>\${now}</code> for the time,
      and <code>\${user.PROPERTY}</code> for a read-only or hidden property of the caller. Press Ctrl+Space for suggestions.
      ${' '}A caller also needs a <a href="#${path}/access">permission</a> for the collection.
    </p>
    ${
      !builtIn &&
      html`<${Check} label="Give guests permission to read" name="guestRead"
      hint="Callers who are not signed in can then read the entities that the read rule allows."
      checked=${design.guestRead} change=${(guestRead) => edit({ guestRead })} />`
    }
    ${
      teams &&
      html`<${Input} kind="list" label="Team roles" name="roles"
      hint="Comma-separated, and shared by all collections. The roles admin and member always exist."
      value=${teams.roles} change=${(roles) => edit({ teams: patch(teams, { roles }) })} />`
    }
    <${Input} kind="number" label="Size limit for users, in bytes" name="entityBytes" min="1" step="1"
      placeholder=${config.access === 'owner' ? '262144' : '5000000'}
      hint="The maximum size of an entity that a user or guest writes, excluding its file."
      value=${settings.entityBytes} change=${(entityBytes) => edit({ settings: patch(settings, { entityBytes }) })} />
    ${
      /^(users|devices)$/.test(collection) &&
      html`<${Input} kind="number" label="Size limit for guests, in bytes" name="guestBytes" min="1" step="1"
      placeholder=${config.access === 'owner' ? '16384' : 'No limit'}
      hint="The maximum size of an entity and its file that a guest or an anonymous user writes."
      value=${settings.guestBytes} change=${(guestBytes) => edit({ settings: patch(settings, { guestBytes }) })} />`
    }
  <//>
  <${Card} title="Test as user" description="Simulates a request with the rules above, including unsaved changes. Nothing is written.">
    ${base.guestRead !== design.guestRead && html`<p class="notice">The test uses the saved permissions. Your change to the permission of guests applies only after you save it.</p>`}
    <${AccessTester} path=${path} collection=${collection} draft=${dirty && design} validate=${validate} />
  <//>
  <${AccessReport} key=${stringify(base)} path=${path} />`
}

function Rule({ name, rule, menu, completions, change, problem }) {
  const select = ({ target }) =>
    target.value ? change(target.value) : target.parentNode.querySelector('[role=textbox]').focus()
  return html`<div class="design-rule">
    <div><b>${name}</b> <${RuleState} rule=${rule}><${Badge} tone="good">Conditional<//><//></div>
    <select aria-label="Who can ${name}" value=${Object.hasOwn(menu, rule) ? rule : ''} onChange=${select}>
      ${Object.entries(menu).map(([text, title]) => html`<option key=${text} value=${text}>${title}</option>`)}
      <option value="">Custom condition</option>
    </select>
    <${CodeEditor} language="rule" label="${name} rule" value=${rule} onChange=${change} completions=${completions} />
    <${Problem} of=${problem} at=${name} />
  </div>`
}

/** Returns the custom properties of users that a rule can read, because users cannot change them. */
const trustedProperties = (users) =>
  [...new Set([...(users?.readOnly ?? []), ...(users?.hidden ?? [])])].filter(
    (name) => !hasName(['name', 'picture', 'username', 'email'], name),
  )

const userProperty = (name) => `\${user.${name}}`

const completionsOf = (teams, users) => [
  { label: currentUser, detail: 'the caller' },
  ...trustedProperties(users).map((name) => ({
    label: userProperty(name),
    detail: `the caller’s ${name}`,
  })),
  { label: '${now}', detail: 'the time of the request' },
  { label: '${now - 900000}', detail: '15 minutes ago' },
  { label: '==', detail: 'equal, including case' },
  { label: '!=', detail: 'different or missing' },
  ...['in', 'not in'].map((label) => ({ label, detail: '(values) or (subquery)' })),
  { label: 'readable(', detail: 'the caller can read the target of a reference' },
  { label: 'updatable(', detail: 'the caller can update the target of a reference' },
  { label: '${groups}', detail: 'the caller’s teams and groups' },
  { label: "${groups} = '$registered'", detail: 'the caller is signed in and not anonymous' },
  ...(teams ? [...new Set(['admin', 'member', ...(teams.roles ?? [])])] : []).map((role) => ({
    label: `\${groups:${role}}`,
    detail: 'teams in which the caller has this role',
  })),
  ...['and', 'or', 'not', 'is null', 'is not null', 'select', 'from', 'where', 'true', 'false'].map(
    (label) => ({
      label,
    }),
  ),
]

const operations = { list: 'List', GET: 'Read', POST: 'Create', PUT: 'Update', DELETE: 'Delete' }

/**
 * Checks whether a user would be allowed to make a request, without executing it. If there is an
 * unsaved draft, validate returns the plan for saving it, and the test uses that plan's settings.
 */
export function AccessTester({ path, collection, draft, validate }) {
  const url = `${path}/${segment(collection)}`
  const [operation, setOperation] = useState('list')
  /** @type {State<Parameters<typeof TestResult>[0] & {draft: unknown}>} */
  const [result, setResult] = useState()
  const needsEntity = operation !== 'list' && operation !== 'POST'
  const users = useRequest(path + '/users', { limit: 50 }, { quiet: true })
  const entities = useRequest(needsEntity && url, { limit: 20 }, { quiet: true })
  const test = async ({ as, entity, body }) => {
    setResult()
    const settings = draft ? (await validate())?.design.settings : undefined
    if (draft && !settings) return
    const method = operation === 'list' ? 'GET' : operation
    const { data } = await request('POST', url + '/_rules/try', {
      body: { as: as || undefined, method, entity, body: body ? parse(body) : undefined, settings },
    })
    setResult({ ...data, draft })
  }
  return html`<${Form} action=${test} button="Test" success="">
      <div class="row" onChange=${() => setResult()}>
        <${Field} label="User (empty for a guest)" name="as" list="test-users" placeholder="Username or email address" />
        <${Select} label="Operation" name="operation" options=${operations} value=${operation} change=${setOperation} />
        ${needsEntity && html`<${Field} label="Entity" name="entity" list="test-entities" placeholder="UUID" required />`}
        ${/^P/.test(operation) && html`<${Field} label="Body (JSON)" class="json" name="body" placeholder="{}" />`}
      </div>
      <datalist id="test-users">${users.data?.entities.map((u) => html`<option value=${u.username}>${u.name}</option>`)}</datalist>
      <datalist id="test-entities">${entities.data?.entities.map(
        (e) =>
          html`<option value=${e.uuid}>${[e.title, e.name].find((text) => typeof text === 'string')}</option>`,
      )}</datalist>
    <//>
    ${result && result.draft === draft && html`<${TestResult} ...${result} />`}`
}

function TestResult({ allowed, permission, rule, query }) {
  return html`<div class=${allowed ? 'notice design-allowed' : 'problem'} role="status">
    <strong>${allowed ? 'Allowed.' : 'Denied.'}</strong>
    ${rule && html` The <b>${rule.name}</b> rule is not satisfied by the ${rule.on} entity: <code>${rule.failed}</code>.`}
    ${
      allowed &&
      query &&
      (query === 'false'
        ? ' The read rule hides every entity, so the list is empty.'
        : html` The list contains only entities that match <code>${query}</code>.`)
    }
    <div>The request requires <code>${permission.needed}</code>, ${
      permission.granted
        ? html`granted by <code>${permission.granted}</code>`
        : 'which is not granted'
    }.</div>
  </div>`
}
