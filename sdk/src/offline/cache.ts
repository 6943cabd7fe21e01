import type { Entity } from '../index.js'
import { comparator } from '../order.js'
import { clausesOf } from '../ql.js'
import { compile } from './condition.js'
import { replaceResult, type Database, type Snapshot, type StoredCollection } from './storage.js'

/** The parts of a `Query` that determine its result. */
export interface QueryText {
  path: string
  text: string
  expansions: string
}

export function resultKey({ path, text, expansions }: QueryText): string {
  return 'result:' + JSON.stringify([path, text, expansions])
}

export function queryOf(key: string): QueryText {
  const [path, text, expansions] = JSON.parse(key.slice('result:'.length))
  return { path, text, expansions }
}

/** The stored entities and results of one collection, and this tab's copy of them. */
export class CollectionCache {
  data: StoredCollection = { entities: {}, results: {} }
  /** The results that `data` includes, but the store does not, oldest first. */
  private readonly unsaved = new Map<string, Snapshot>()
  private readonly key: string

  constructor(
    private readonly db: Database,
    path: string,
  ) {
    this.key = 'collection:' + path
  }

  /** Adds a result from the server to the copy. All other methods require the database's lock. */
  add(key: string, snapshot: Snapshot): void {
    this.unsaved.delete(key)
    this.unsaved.set(key, snapshot)
    merge(this.data, key, snapshot)
  }

  private async read(): Promise<StoredCollection> {
    return (await this.db.get<StoredCollection>(this.key)) ?? { entities: {}, results: {} }
  }

  private adopt(data: StoredCollection): void {
    for (const [key, snapshot] of this.unsaved) merge(data, key, snapshot)
    this.data = data
  }

  /** Updates the copy. `used` is the key of a result to mark as recently used. */
  async load(used?: string): Promise<void> {
    try {
      for (const [record, length, key] of await this.db.resultIndex()) {
        if (key && key === used) await this.db.touchResult([record, length, key])
      }
    } finally {
      this.adopt(await this.read()) // A full store can still be read.
    }
  }

  /** Stores the added results. */
  async save(): Promise<void> {
    for (const [key, snapshot] of [...this.unsaved]) {
      if (this.unsaved.get(key) === snapshot) this.unsaved.delete(key)
      await this.store(key, snapshot)
    }
  }

  private async store(key: string, snapshot: Snapshot): Promise<void> {
    let { data } = this
    await this.db.setResult([this.key, JSON.stringify(snapshot).length, key], async () => {
      data = await this.read()
      merge(data, key, snapshot)
      return data
    })
    this.adopt(data)
  }

  async remove(key: string): Promise<void> {
    this.unsaved.delete(key)
    replaceResult(this.data, key, undefined)
    await this.db.removeResult(this.key, key)
  }
}

/** Replaces a result. */
function merge(data: StoredCollection, key: string, { rows, through }: Snapshot): void {
  const { text } = queryOf(key)
  removeOmitted(data, text, rows)
  const isSelection = !!clausesOf(text).columns
  const members = rows.map((row) => {
    if (isSelection) return row
    const { uuid, modified } = row
    const { expand, distance, ...metadata } = row.metadata
    const stored = data.entities[uuid]
    // A truncated entity must not replace a whole copy of the same version.
    if (!metadata.truncated || !stored || stored.entity.modified < modified)
      data.entities[uuid] = {
        entity: { ...row, metadata } as Entity,
        through: Math.max(through, stored?.entity.modified === modified ? stored.through : 0),
      }
    const own = { ...(expand && { expand }), ...(distance !== undefined && { distance }) }
    return { uuid, modified, metadata: own } as Entity
  })
  replaceResult(data, key, { rows: members, through })
}

/** Removes the entities that a result would list if they had not been deleted, hidden or changed. */
function removeOmitted(
  { entities, results }: StoredCollection,
  text: string,
  rows: Entity[],
): void {
  const { condition, limit = Infinity } = clausesOf(text)
  const { test } = compile(condition)
  const order = comparator(text, rows)
  const listed = new Set(rows.map(({ uuid }) => uuid))
  const omitted = new Set<string>()
  for (const [uuid, { entity }] of Object.entries(entities)) {
    if (listed.has(uuid) || !test(entity)) continue
    if (rows.length < limit || (order && order(entity, rows[limit - 1]!) < 0)) omitted.add(uuid)
  }
  for (const uuid of omitted) delete entities[uuid]
  // Keep only the UUID, which restores the membership if another result supplies a new version.
  for (const result of omitted.size ? Object.values(results) : [])
    result.rows = result.rows.map((row) =>
      omitted.has(row.uuid) ? ({ uuid: row.uuid } as Entity) : row,
    )
}
