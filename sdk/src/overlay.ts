import type { Entity } from './collection.js'

/**
 * The effect of a write on one entity.
 * @internal
 */
export interface Effect {
  kind: 'create' | 'update' | 'remove'
  uuid: string
  properties: object
  preview?: { metadata?: object }
}

/**
 * Returns a copy of the results with the writes applied in order.
 * @internal
 */
export function applyWrites<T>(results: Entity<T>[], writes: Effect[]): Entity<T>[] {
  let list: Entity<any>[] = [...results]
  for (const { kind, uuid, properties, preview } of writes) {
    if (kind === 'remove') {
      list = list.filter((entity) => entity.uuid !== uuid)
      continue
    }
    if (kind === 'create' && !list.some((entity) => entity.uuid === uuid)) {
      const queued = parseInt(uuid.replace('-', '').slice(0, 12), 16) // the time in a UUIDv7
      // The server will create the entity after those that are already listed.
      const created = list.reduce(
        (time, { created }) => (created >= time ? created + 1 : time),
        queued,
      )
      const metadata = { etag: '', path: '', expand: {}, ...preview?.metadata }
      list.unshift({ ...preview, uuid, type: '', created, modified: created, metadata })
    }
    list = list.map((entity) => (entity.uuid === uuid ? withChanges(entity, properties) : entity))
  }
  return list
}

/** Returns an entity with changes applied as the server applies them. */
function withChanges(entity: Entity, changes: object): Entity {
  const { uuid, type, created, modified, metadata } = entity
  const merged = Object.entries({ ...entity, ...changes })
  const stored = merged.filter(([, value]) => value !== null && value !== '')
  return { ...Object.fromEntries(stored), uuid, type, created, modified, metadata }
}
