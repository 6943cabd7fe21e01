import type { Entity } from './collection.js'
import { isUuid } from './json.js'

/**
 * The effect of a write on one entity.
 * @internal
 */
export interface Effect {
  kind: 'create' | 'update' | 'remove'
  uuid: string
  properties: object
  preview?: { metadata?: object }
  /** The time at which the write was queued, which approximates `modified`. */
  time?: number
}

/**
 * Returns a copy of the results with the writes applied in order.
 * @internal
 */
export function applyWrites<T>(results: Entity<T>[], writes: Effect[]): Entity<T>[] {
  let list: Entity<any>[] = [...results]
  for (const { kind, uuid, properties, preview, time = 0 } of writes) {
    if (kind === 'remove') {
      list = list.filter((entity) => entity.uuid !== uuid)
      continue
    }
    if (kind === 'create' && !list.some((entity) => entity.uuid === uuid)) {
      // A UUIDv7 starts with its time.
      const queued = isUuid(uuid) ? parseInt(uuid.replace('-', '').slice(0, 12), 16) : time
      // The server will create the entity after those that are already listed.
      const created = list.reduce(
        (next, { created }) => (created >= next ? created + 1 : next),
        queued,
      )
      const metadata = { etag: '', path: '', expand: {}, ...preview?.metadata }
      list.unshift({ ...preview, uuid, type: '', created, modified: created, metadata })
    }
    list = list.map((entity) =>
      entity.uuid === uuid ? withChanges(entity, properties, time) : entity,
    )
  }
  return list
}

/** Returns an entity with changes applied as the server applies them. */
function withChanges(entity: Entity, changes: object, time: number): Entity {
  const { uuid, type, created, metadata } = entity
  const modified = Math.max(entity.modified, time)
  const merged = Object.entries({ ...entity, ...changes })
  const stored = merged.filter(([, value]) => value !== null && value !== '')
  return { ...Object.fromEntries(stored), uuid, type, created, modified, metadata }
}
