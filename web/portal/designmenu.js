// The menu next to each rule in the designer.

import { isBuiltIn } from './api.js'
import { quoteName } from './dataquery.js'
import { currentUser, keysOf, referencesTo } from './designmodel.js'
import { linksOf } from './designrelations.js'

/**
 * A rule, its description, and the operations for which the menu offers it.
 * @typedef {[rule: string, title: string, operations: string]} Entry
 */

const everyOperation = 'read create update delete'

/** The most references of one kind that get entries, so that the menu stays short. */
const maxReferences = 2

/**
 * Returns the menu for one operation, as a map from rule to description. It also describes the
 * current rule if that is an entry for another operation.
 */
export function ruleMenu(operation, current, collection, { settings, teams }, config) {
  const collections = { ...config.collections, [collection]: settings }
  const creator = keysOf(settings.stamp).find((name) => settings.stamp[name] === currentUser)
  // The server rejects rules about groups in an open application, where users can join any group.
  const allowsGroups = config.access === 'owner'
  const scoped = [
    ...(allowsGroups ? teamEntries(settings, teams, creator) : []),
    ...parentEntries(collection, collections),
  ]
  // If entities belong to a team or a parent, a create rule that ignores it would admit outsiders.
  const create = scoped.length ? '' : 'create'
  const creatorTitle =
    operation === 'create' ? 'Any user, as its creator' : 'The user who created it'
  /** @type {Entry[]} */
  const entries = [['false', 'Only administrators', everyOperation]]
  if (creator) entries.push([isCaller(creator), creatorTitle, `read ${create} update delete`])
  entries.push(...namedUserEntries(settings, creator), ...scoped)
  if (allowsGroups && !scoped.length)
    entries.push(["${groups} = '$registered'", 'All registered users', 'read create'])
  entries.push(['true', 'Everyone with permission', `read ${create}`])
  const offered = entries.filter(([rule, , on]) => on.includes(operation) || rule === current)
  return Object.fromEntries(offered.map(([rule, title]) => [rule, title]))
}

const isCaller = (name) => `${quoteName(name)} = ${currentUser}`

const singleReferences = (settings, collection) =>
  referencesTo(settings, collection).filter((name) => !settings.references[name].list)

/**
 * Returns the entries for references to users. As a create rule, such an entry would admit every
 * user, because callers can name themselves.
 * @returns {Entry[]}
 */
function namedUserEntries(settings, creator) {
  return singleReferences(settings, 'users')
    .filter((name) => name !== creator)
    .slice(0, maxReferences)
    .map((name) => [isCaller(name), `The user in “${name}”`, 'read update delete'])
}

/** @returns {Entry[]} */
function teamEntries(settings, teams, creator) {
  const [team] = singleReferences(settings, 'groups')
  if (!team) return []
  const hasRole = (roles) => `${quoteName(team)} = \${groups${roles}}`
  // The server accepts roles only for a reference that users cannot change.
  const isFixed = [settings.immutable, settings.readOnly].some((names) => names?.includes(team))
  if (!teams || !isFixed)
    return [[hasRole(''), `Everyone in its ${teams ? 'team' : 'group'}`, everyOperation]]
  /** @type {Entry[]} */
  const entries = [
    [hasRole(''), 'Everyone in its team', 'read'], // This includes roles such as viewer.
    [hasRole(':admin,member'), 'Members and admins of its team', 'create update delete'],
    [hasRole(':admin'), 'Admins of its team', everyOperation],
  ]
  const creatorOrAdmin = creator && `${isCaller(creator)} or ${hasRole(':admin')}`
  if (creator) entries.push([creatorOrAdmin, 'Its creator, or admins of its team', 'delete'])
  return entries
}

/** Reports whether a chain of references leads from one collection to another. */
function leadsTo(from, to, collections) {
  const reached = new Set([from])
  for (const name of reached)
    for (const [, target] of linksOf(collections[name])) reached.add(target)
  return reached.has(to)
}

/**
 * Returns the entries that inherit access. The server requires that the parent has the inherited
 * rules, and that they do not form a cycle.
 * @returns {Entry[]}
 */
function parentEntries(collection, collections) {
  const admitsUsers = (name, rule) => (collections[name]?.rules?.[rule] ?? 'false') !== 'false'
  const parents = Object.entries(collections[collection].references ?? {}).filter(
    ([, { collection: parent, list }]) =>
      !list &&
      !isBuiltIn(parent) &&
      admitsUsers(parent, 'read') &&
      !leadsTo(parent, collection, collections),
  )
  /** @type {Entry[]} */
  const entries = []
  for (const [name, { collection: parent }] of parents.slice(0, maxReferences)) {
    entries.push([
      `readable(${quoteName(name)})`,
      `Users who can read its “${name}”`,
      'read create',
    ])
    if (admitsUsers(parent, 'update'))
      entries.push([
        `updatable(${quoteName(name)})`,
        `Users who can update its “${name}”`,
        'create update delete',
      ])
  }
  return entries
}
