// The completions of rules that follow from the references of the collections.

import { keyProperties } from './datamodel.js'
import { quoteName } from './dataquery.js'
import { currentUser, innerCollection, keysOf, propertyNames } from './designmodel.js'
/** @import { Settings } from './designmodel.js' */

/** Returns a pair [property, collection] for each property that refers to an entity. */
export function linksOf({ references, stamp } = /** @type {Settings} */ ({})) {
  return keysOf(references, stamp)
    .map((name) => [
      name,
      references?.[name]?.collection ?? (stamp?.[name] === currentUser && 'users'),
    ])
    .filter(([, target]) => target)
}

/** Returns the subqueries for the entities of target that another entity relates to the caller. */
function subqueriesFor(target, collections) {
  return Object.entries(collections).flatMap(([inner, settings]) => {
    const linksTo = (wanted) =>
      linksOf(settings).flatMap(([name, to]) => (to === wanted ? [name] : []))
    return linksTo(target)
      .flatMap((column) => linksTo('users').map((user) => [column, user]))
      .filter(([column, user]) => column !== user)
      .map(([column, user]) => ({
        inner,
        text: `(select ${quoteName(column)} from ${quoteName(inner)} where ${quoteName(user)} = ${currentUser})`,
      }))
  })
}

/** Returns typical conditions that use other collections. */
function relationConditions(collection, collections) {
  const conditions = []
  for (const [name, target] of [...linksOf(collections[collection]), ['uuid', collection]]) {
    for (const { inner, text } of subqueriesFor(target, collections)) {
      // An entity's own users, such as its author and its assignee, are compared directly.
      if (inner === collection && target === 'users') continue
      conditions.push(`${quoteName(name)} in ${text}`)
      if (target === 'users') conditions.push(`${quoteName(name)} not in ${text}`)
    }
    for (const [user, type] of name === 'uuid' ? [] : linksOf(collections[target]))
      if (type === 'users') conditions.push(`${quoteName(`${name}.${user}`)} = ${currentUser}`)
  }
  return conditions
}

/**
 * Returns the properties, paths, collections and subqueries that can follow the text before the
 * cursor. names lists the properties of the rule's own collection.
 */
export function relationCompletions(collection, collections, names, before) {
  const options = (labels, detail) =>
    [...new Set(labels)].map((label) => ({ label: quoteName(label), detail }))
  const keyed = (name) => collections[name]?.unique?.flatMap(keyProperties) ?? []
  const namesOf = (name) => [...propertyNames(collections[name]), ...keyed(name), 'name']
  if (/\(\s*select\s+$/i.test(before))
    return options(['uuid', ...keysOf(collections).flatMap(namesOf)], 'property with UUIDs')
  if (/\(\s*select\s+\S+\s+from\s+$/i.test(before))
    return options([...keysOf(collections), 'users', 'groups'], 'collection')
  const inner = innerCollection(before)
  const scope = inner ?? collection
  const paths = linksOf(collections[scope]).flatMap(([name, target]) =>
    namesOf(target).map((other) => `${name}.${other}`),
  )
  return [
    ...options([...(inner ? namesOf(inner) : names), 'uuid'], 'property'),
    ...options(paths, 'through a reference'),
    ...relationConditions(scope, collections).map((label) => ({ label })),
  ]
}
