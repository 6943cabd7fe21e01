// Loads, reviews and saves the design of a collection through the application's configuration.
//
// A design is {settings, teams, guestRead}: the collection's settings, the application's teams, and
// whether guests can read it, by its setting or by a permission of their role.

import { managementPath, ApiError, isBuiltIn, request, stringify } from './api.js'
import { html, count, useAction, useState, Badge, Dialog, ErrorMessage } from './ui.js'
import {
  awaitDeployment,
  cancelDeployment,
  isBuilding,
  useDeployment,
  BuildProgress,
  Violations,
} from './deployments.js'
import { AccessTable } from './designaccess.js'
import { equal, hasName, isObject, keysOf, merge, patch, toggle } from './designmodel.js'
/** @import { Settings } from './designmodel.js' */
/** @import { State } from './ui.js' */

/**
 * An application's configuration, its version and the guest permissions.
 * @typedef {object} Snapshot
 * @property {string} path
 * @property {{collections: Record<string, Settings>, teams?: object, roles?: object}} config
 * @property {string} etag
 * @property {string[]} guest
 */

/**
 * Everything that the designer edits for one collection.
 * @typedef {{settings?: Settings, teams?: object, guestRead: boolean}} Design
 */

/**
 * The result of planSave. It also has the other properties of the dry run's deployment.
 * @typedef {object} Plan
 * @property {number} id
 * @property {Snapshot} snapshot
 * @property {Design} design
 * @property {string[]} conflicts
 * @property {boolean} merged
 */

/**
 * Returns a snapshot of an application.
 * @returns {Promise<Snapshot>}
 */
export async function loadSnapshot(path) {
  const { data: config, etag } = await request('GET', managementPath(path) + '/config')
  // The configuration omits a role that has its default permissions.
  const guest =
    config.roles?.guest ?? (await request('GET', path + '/roles/guest/permissions')).data
  return { path, config: { collections: {}, ...config }, etag, guest }
}

const readPermission = (name) => `get:/${name}/**`

/** Returns a collection's design. Its settings are undefined if the collection does not exist. */
export const designOf = ({ config, guest }, name) => ({
  settings: config.collections[name] ?? (isBuiltIn(name) ? {} : undefined),
  teams: config.teams,
  guestRead: Boolean(config.collections[name]?.guestRead) || hasName(guest, readPermission(name)),
})

/** Submits a design and returns its deployment. The status 412 means that snapshot is outdated. */
async function putDesign(snapshot, name, { settings, teams, guestRead }, query) {
  const { path, config, etag, guest } = snapshot
  // The server keeps omitted collections, but warns about references to them.
  const targets = Object.values(settings.references ?? {}).map((r) => [
    r.collection,
    config.collections[r.collection],
  ])
  const body = {
    autoCreateCollections: true, // Listing the first collection must not change this setting.
    ...config,
    teams,
    collections: { ...Object.fromEntries(targets), [name]: settings },
  }
  if (guestRead !== designOf(snapshot, name).guestRead)
    body.collections[name] = patch(settings, { guestRead: guestRead || undefined })
  if (!guestRead && hasName(guest, readPermission(name)))
    body.roles = { ...config.roles, guest: toggle(guest, readPermission(name), false) ?? [] }
  const headers = { 'If-Match': etag }
  return (await request('PUT', managementPath(path) + '/config', { body, query, headers })).data
}

/** Like putDesign, but waits until the design is active. */
export async function deployDesign(snapshot, name, design) {
  await awaitDeployment(managementPath(snapshot.path), await putDesign(snapshot, name, design))
}

/** Creates a collection from a preset and returns its name, which the server makes plural. */
export async function createCollection(path, typedName, preset) {
  const lowercase = typedName.toLowerCase()
  const takesName = /^(activity|activities|(asset|event|folder|notification|receipt)s?)$/.test(
    lowercase,
  )
  if (!takesName && (isBuiltIn(lowercase) || isBuiltIn(lowercase + 's')))
    throw new ApiError(0, '', `The name “${typedName}” is reserved. Choose another name.`)
  const snapshot = await loadSnapshot(path)
  const empty = { ...designOf(snapshot, typedName), settings: takesName ? { builtIn: false } : {} }
  const { changes } = await putDesign(snapshot, typedName, empty, { dryRun: true })
  const name = changes
    .map((change) => /^collections\.([^.]+)$/.exec(change.path)?.[1])
    .find(Boolean)
  if (!name)
    throw new ApiError(0, '', `The collection “${typedName}” already exists. Choose another name.`)
  if (takesName && !confirm(`Permanently move the built-in collection ${name} to _${name}?`))
    throw new ApiError(0, '', `The name “${typedName}” is built in. Choose another name.`)
  await deployDesign(snapshot, name, preset.apply(empty))
  return name
}

/** Revokes the guest permission of a dropped collection, which a successor must not inherit. */
export async function revokeGuestRead(path, name) {
  if (!designOf(await loadSnapshot(path), name).guestRead) return
  await request('DELETE', path + '/roles/guest/permissions', {
    query: { permission: readPermission(name) },
  })
}

/**
 * Merges the edits from base to draft into the current configuration, and starts a dry run of the
 * result. The plan has the properties of that deployment, which may have failed or be building.
 */
export async function planSave(path, name, base, draft) {
  const snapshot = await loadSnapshot(path)
  const current = designOf(snapshot, name)
  if (!current.settings) throw new ApiError(0, '', `The collection ${name} has been dropped.`)
  const conflicts = []
  const design = merge(base, draft, current, conflicts)
  const result = await putDesign(snapshot, name, design, { dryRun: true }).catch((error) => {
    if (error.data) return error.data
    throw error
  })
  return { ...result, snapshot, design, conflicts, merged: !equal(base, current) }
}

/** Cancels a dry run that is still building. An error is harmless, because it also ends by itself. */
export function cancelDryRun(path, dryRun) {
  if (isBuilding(dryRun)) cancelDeployment(managementPath(path), dryRun.id).catch(() => {})
}

/**
 * Displays the result of planSave and the outcome of its dry run. After confirmation, it submits the
 * design and calls submitted with the deployment.
 */
export function Review({ name, plan, replan, submitted, close }) {
  const { path } = plan.snapshot
  const [outdated, setOutdated] = useState(false)
  /** @type {State<Plan | false>} */
  const [confirmedPlan, setConfirmedPlan] = useState()
  /** @type {State<Plan | false>} */
  const [widenedPlan, setWidenedPlan] = useState()
  const polled = useDeployment(path, isBuilding(plan) && plan.id)
  const dryRun = polled.deployment ?? plan
  const { violations } = dryRun
  const invalidates = Boolean(violations) && violations.tolerable === violations.count
  const deployable = dryRun.state === 'passed' || invalidates
  const destructive = plan.changes.some((change) => change.destructive)
  const allowDestructive = destructive || invalidates
  const isUnverified = (row) =>
    plan.warnings.some((text) => text.includes(`collection ${row.collection} is incomplete`))
  const widened = (plan.access ?? []).filter((row) => row.widened > 0 || isUnverified(row))
  const allowWidening = widened.length > 0 || plan.changes.some((change) => change.widening)
  const needsConfirmation = allowDestructive || plan.conflicts.length > 0
  const risky = needsConfirmation || allowWidening
  const unconfirmed =
    (needsConfirmation && confirmedPlan !== plan) || (allowWidening && widenedPlan !== plan)
  const [apply, busy, error] = useAction(async () => {
    let deployment
    try {
      deployment = await putDesign(plan.snapshot, name, plan.design, {
        allowDestructive,
        allowWidening,
      })
    } catch (e) {
      if (e.status !== 412 && e.code !== 'confirmation_required' && !e.data?.violations) throw e
      await replan()
      return setOutdated(true)
    }
    await submitted(deployment)
  })
  const dismiss = () => {
    cancelDryRun(path, dryRun)
    close()
  }
  const prefix = `collections.${name}`
  const warnings = plan.warnings.filter((text) => text.startsWith(prefix + ':'))
  return html`<${Dialog} wide title="Review changes to ${name}" close=${dismiss}>
    ${
      outdated &&
      html`<p class="notice" role="alert">
      Nothing was saved, because the application changed during your review. Review it again.</p>`
    }
    ${
      plan.conflicts.length > 0
        ? html`<p class="problem" role="alert">
          These settings also changed while you were editing: ${plan.conflicts.map((path) => titleOf(path.replace(/^settings\./, ''))).join(', ')}.
          ${' '}Applying replaces the saved version, which is marked with − below.</p>`
        : plan.merged &&
          html`<p class="notice">The settings changed while you were editing. Those changes are kept.</p>`
    }
    ${!plan.changes.length && html`<p>Your edits are equivalent to the saved settings.</p>`}
    ${plan.changes
      .flatMap(splitSchemaChange)
      .map(
        (change) =>
          html`<${Change} ...${change} title=${titleOf(change.path.replace(prefix + '.', ''))} />`,
      )}
    ${allowWidening && html`<p class="problem" role="alert">Users or guests can gain access to stored entities.</p>`}
    <${AccessTable} rows=${widened} warnings=${plan.warnings} />
    <${DryRunStatus} path=${path} dryRun=${dryRun} invalidates=${invalidates} />
    <${ErrorMessage} error=${polled.error} retry=${polled.reload} />
    ${warnings.map((text) => html`<p class="notice">Warning${text.slice(prefix.length)}</p>`)}
    ${
      needsConfirmation &&
      deployable &&
      html`<p><label>
      <input type="checkbox" name="confirmed" checked=${confirmedPlan === plan}
        onChange=${(e) => setConfirmedPlan(e.target.checked && plan)} />
      ${
        destructive
          ? 'I understand that destructive changes can delete data, or remove checks on it.'
          : invalidates
            ? 'I understand that an update of an invalid entity fails unless it makes the entity valid.'
            : 'Replace the conflicting changes with mine.'
      }
    </label></p>`
    }
    ${
      allowWidening &&
      deployable &&
      html`<p><label>
      <input type="checkbox" name="allowWidening" checked=${widenedPlan === plan}
        onChange=${(e) => setWidenedPlan(e.target.checked && plan)} />
      I understand that users or guests can gain access to stored entities.
    </label></p>`
    }
    <${ErrorMessage} error=${error} />
    <p class="save">
      <button class=${risky ? 'danger' : 'primary'} onClick=${apply}
        disabled=${busy || !deployable || unconfirmed}>Apply changes</button>
      <button onClick=${dismiss}>Keep editing</button>
    </p>
  <//>`
}

/** Displays the progress or the failure of a dry run. invalidates means that it can be confirmed. */
function DryRunStatus({ path, dryRun, invalidates }) {
  if (isBuilding(dryRun))
    return html`<${BuildProgress} title="Checking stored data" deployment=${dryRun} />`
  if (dryRun.state !== 'failed') return null
  const summary = invalidates
    ? `${count(dryRun.violations.count)} of ${count(dryRun.progress.total)} entities would become invalid.`
    : `These changes cannot be applied: ${dryRun.error}.`
  return html`<div class=${invalidates ? 'notice' : 'problem'} role="alert">
    ${summary}<${Violations} path=${path} deployment=${dryRun} />
  </div>`
}

/** Splits an added or removed schema by keyword and property. */
function splitSchemaChange(change) {
  const { path, from, to } = change
  if (!/\.schema(\.properties)?$/.test(path) || !isObject(from ?? {}) || !isObject(to ?? {}))
    return [change]
  return keysOf(from, to)
    .filter((key) => !equal(from?.[key], to?.[key]))
    .flatMap((key) =>
      splitSchemaChange({ ...change, path: `${path}.${key}`, from: from?.[key], to: to?.[key] }),
    )
}

// The titles of settings by path. An asterisk represents the rest of the path.
const titles = {
  'rules.read': 'Read rule',
  'rules.create': 'Create rule',
  'rules.update': 'Update rule',
  'rules.delete': 'Delete rule',
  'schema.properties.*': 'Property “*”',
  'schema.required': 'Required properties',
  'schema.additionalProperties': 'Allow unlisted properties',
  'schema.*': 'Schema keyword “*”',
  'references.*': 'Reference “*”',
  'sequences.*': 'Sequence “*”',
  'defaults.*': 'Default value of “*”',
  'stamp.*': 'Value that the server sets for “*”',
  hidden: 'Hidden properties',
  readOnly: 'Read-only properties',
  immutable: 'Immutable properties',
  writable: 'Writable properties',
  choices: 'Choices of users',
  public: 'Public profile',
  unique: 'Unique keys',
  uniqueName: 'Names are unique',
  indexes: 'Composite indexes',
  search: 'Search index',
  vectors: 'Vector index',
  words: 'Word index',
  fields: 'Automatic indexes',
  thumbnails: 'Thumbnail sizes',
  guestRead: 'Guests can read',
  entityBytes: 'Size limit for users',
  guestBytes: 'Size limit for guests',
  teams: 'Teams',
  'teams.roles': 'Team roles',
  'roles.guest': 'Permissions of guests',
}

function titleOf(path) {
  const [, property, keyword] = /^schema\.properties\.([^.]+)\.(.+)/.exec(path) ?? []
  if (keyword) return `Property “${property}”: ${keywordTitles.get(keyword) ?? keyword}`
  const key = keysOf(titles).find((key) =>
    key.endsWith('*') ? path.startsWith(key.slice(0, -1)) : key === path,
  )
  return key ? titles[key].replace('*', () => path.slice(key.length - 1)) : path
}

const keywordTitles = new Map(
  Object.entries({
    enum: 'choices',
    minLength: 'minimum length',
    maxLength: 'maximum length',
    minItems: 'minimum items',
    maxItems: 'maximum items',
    uniqueItems: 'no duplicates',
    collection: 'refers to',
    onDelete: 'on delete',
    match: 'same',
    memberOf: 'member of',
  }),
)

/** Formats a setting. Strings are quoted only if they could be mistaken for other values. */
function describe(value) {
  const nested = (part) => {
    if (Array.isArray(part) || isObject(part)) return `(${describe(part)})`
    return typeof part !== 'string' || /^$|,|^(true|false|null|[-\d.]+)$/.test(part)
      ? stringify(part)
      : part
  }
  const member = ([key, part]) => `${keywordTitles.get(key) ?? key}: ${nested(part)}`
  if (Array.isArray(value)) return value.map(nested).join(', ') || 'none'
  if (isObject(value)) return Object.entries(value).map(member).join(', ') || 'no options'
  return typeof value === 'string' ? value : stringify(value)
}

function Change({ path, title, from, to, destructive, reason }) {
  // Defaults and stamps are the application's data, so their keys must not be translated.
  const format = /^collections\.[^.]+\.(defaults|stamp)\./.test(path) ? stringify : describe
  return html`<div class="design-change">
    <div><b title=${path}>${title}</b> ${destructive && html`<${Badge} tone="bad">Destructive<//>`}</div>
    ${from != null && html`<del class="json bad">− ${format(from)}</del>`}
    ${to != null && html`<ins class="json good">+ ${format(to)}</ins>`}
    ${reason && html`<p class="notice">Warning: ${reason}.</p>`}
  </div>`
}
