// Runs queries on the stored entities and the queued writes.
import type { Entity, Query } from '../index.js'
import { isUuid } from '../json.js'
import { comparator } from '../order.js'
import type { Effect } from '../overlay.js'
import { clausesOf } from '../ql.js'
import { fold } from '../values.js'
import { queryOf, resultKey, type CollectionCache } from './cache.js'
import { compile, type Test } from './condition.js'
import type { WriteLog } from './log.js'
import type { Snapshot, StoredEntity } from './storage.js'

export interface LocalResult {
  rows: Entity<any>[]
  partial: boolean
}

/** The entities to evaluate, by UUID. */
type Candidates = Map<string, StoredEntity>

const nameProperties: Record<string, string> = { '/users': 'username', '/groups': 'path' }

/** Evaluates one query, whose select list must be widened. It does not apply that list. */
export class LocalQuery {
  private readonly clauses: ReturnType<typeof clausesOf>
  private readonly test: Test
  /** The entities with unconfirmed writes, which can be evicted while they move between results. */
  private retained: Candidates = new Map()

  constructor(
    private readonly query: Query,
    private readonly log: WriteLog,
    readonly cache: CollectionCache,
  ) {
    this.clauses = clausesOf(query.text)
    this.test = compile(this.clauses.condition).test
  }

  get stored(): Snapshot | undefined {
    return this.cache.data.results[resultKey(this.query)]
  }

  /**
   * Applies the writes that a result from the server does not include. Only their entities are
   * evaluated. If the result is one of several pages, the other pages keep their entities.
   */
  overlay(result: Snapshot, isPage = false): LocalResult {
    const { rows, through } = result
    if (!this.effectsAfter(through).length) {
      this.retained.clear()
      return { rows, partial: false }
    }
    const candidates: Candidates = new Map(rows.map((entity) => [entity.uuid, { entity, through }]))
    for (const [uuid, stored] of [...Object.entries(this.cache.data.entities), ...this.retained])
      if (!candidates.has(uuid) && !(isPage && this.test(stored.entity)))
        candidates.set(uuid, stored)
    return this.evaluate(candidates, result, true)
  }

  /** Evaluates all stored entities. `finished` is the ID of the last write before the read started. */
  run(finished = this.log.header.finished): LocalResult {
    const { entities, results } = this.cache.data
    // Without a result, nothing shows whether the entities of earlier writes still exist.
    const positions = Object.values(results).map(({ through }) => through)
    const through = positions.length ? Math.min(finished, Math.max(...positions)) : finished
    const result = this.stored ?? { rows: [], through }
    const candidates: Candidates = new Map()
    for (const row of result.rows) {
      const stored = entities[row.uuid]
      if (this.clauses.columns && row.modified > (stored?.entity.modified ?? 0)) {
        candidates.set(row.uuid, { entity: row, through: result.through })
      } else if (stored) {
        const metadata = { ...row.metadata, ...stored.entity.metadata }
        candidates.set(row.uuid, { ...stored, entity: { ...stored.entity, metadata } })
      }
    }
    for (const [uuid, stored] of Object.entries(entities))
      if (!candidates.has(uuid)) candidates.set(uuid, stored)
    const { rows, partial } = this.evaluate(candidates, result, false)
    return { rows, partial: partial || !this.stored }
  }

  /** Returns an entity in a list, which is empty if it was deleted, or `undefined` if it is unknown. */
  get(id: string): Entity[] | undefined {
    const { rows } = this.run()
    const stored = Object.values(this.cache.data.entities).map(({ entity }) => entity)
    const uuid = isUuid(id) ? fold(id) : this.namesOf(rows).get(fold(id))
    const entity = rows.find((row) => row.uuid === uuid)
    if (!entity) return stored.some((other) => other.uuid === uuid) ? [] : undefined
    const lacksExpansions = this.query.expansions && !Object.keys(entity.metadata.expand).length
    return lacksExpansions ? undefined : [entity]
  }

  private evaluate(candidates: Candidates, result: Snapshot, isCurrent: boolean): LocalResult {
    const { text, expansions } = this.query
    const { limit = Infinity } = this.clauses
    const members = new Map(result.rows.map((row) => [row.uuid, row]))
    const { entities, written, createdHere } = this.applyWrites(candidates, result)
    this.retained = new Map([...candidates].filter(([uuid]) => written.has(uuid)))
    const isUnchanged = ({ uuid, modified }: Entity) =>
      !written.has(uuid) && members.get(uuid)?.modified === modified

    let partial = false
    const matches = entities.filter((entity) => {
      const { uuid } = entity
      if (isCurrent && !written.has(uuid)) return members.has(uuid)
      if (!candidates.has(uuid) && !isCurrent && this.isDeleted(entity, written.get(uuid)!))
        return false
      const verdict = this.test(entity)
      // The server may have an entity with the upserted name, and with further properties.
      partial ||= verdict === undefined || !isUuid(uuid)
      return isUnchanged(entity) || (verdict ?? (members.has(uuid) || createdHere.has(uuid)))
    })

    const order = comparator(text, matches)
    const isSorted = matches.every(isUnchanged)
    const rows = (order && !isSorted ? matches.sort(order) : matches).slice(0, limit)
    partial ||= !order && !isSorted
    if (result.rows.length >= limit) {
      // The device may lack entities that follow the last one of the server's result.
      const end = result.rows[limit - 1]!
      const boundary = candidates.get(end.uuid)?.entity
      const last = rows[limit - 1]
      const isBoundaryKnown = order && boundary && boundary.modified === end.modified
      partial ||= !last || !(isUnchanged(last) || (isBoundaryKnown && order(last, boundary) <= 0))
    }

    const related = expansions ? this.storedExpansions() : undefined
    const expanded = rows.map((row) => {
      if (!related || row.metadata.expand) return row
      partial ||= !related.has(row.uuid)
      return { ...row, metadata: { ...row.metadata, expand: related.get(row.uuid) ?? {} } }
    })
    return { rows: expanded, partial }
  }

  private effectsAfter(through: number) {
    const { log, query } = this
    return [...log.savedAfter(through), ...log.pending]
      .flatMap(({ id, effects }) => effects.map((effect) => ({ id, effect })))
      .filter(
        ({ effect: { path, uuid } }) => path === query.path && !log.header.uncreated.includes(uuid),
      )
  }

  /** Applies to each candidate the writes that its version does not include. */
  private applyWrites(candidates: Candidates, result: Snapshot) {
    const before = [...candidates.values()].map(({ entity }) => entity)
    const names = this.namesOf(before, result.rows)
    const effects: Effect[] = []
    const written = new Map<string, number>() // the last write that the result lacks, by UUID
    const createdHere = new Set<string>()
    for (const { id, effect } of this.effectsAfter(0)) {
      const known = isUuid(effect.uuid) ? effect.uuid : names.get(effect.uuid)
      if (!known && !effect.name) continue
      // Only the server assigns the UUID of a new name. Until then, the name addresses the entity.
      const uuid = known ?? effect.uuid
      const isAfter = (through: number) => id > Math.min(through, this.log.header.finished)
      const kind = effect.kind === 'upsert' ? 'create' : effect.kind
      if (isAfter(result.through)) {
        written.set(uuid, id)
        if (kind === 'create' && effect.condition === this.clauses.condition) createdHere.add(uuid)
      }
      if (!isAfter((candidates.get(uuid) ?? result).through)) continue
      const properties = known
        ? effect.properties
        : { [this.nameProperty]: effect.name, ...effect.properties }
      effects.push({ ...effect, kind, uuid, properties })
      const name = this.nameOf(properties)
      if (name) names.set(name, uuid)
    }
    return { entities: this.query.app.applyWrites(before, effects), written, createdHere }
  }

  private get nameProperty(): string {
    return nameProperties[this.query.path] ?? 'name'
  }

  private nameOf(properties: Record<string, any>): string | undefined {
    const name = properties[this.nameProperty]
    return typeof name === 'string' ? fold(name) : undefined
  }

  /**
   * Maps names to UUIDs. Names can be unique per owner, so another user's entity counts only if it
   * is among `members` and the user has none with that name.
   */
  private namesOf(entities: Entity[], members: Entity[] = []): Map<string | undefined, string> {
    const user = this.query.app.user?.uuid
    const listed = new Set(members.map(({ uuid }) => uuid))
    const named = [
      ...entities.filter(({ uuid, owner }) => !owner || listed.has(uuid)),
      ...entities.filter(({ owner }) => owner === user),
    ]
    const names = new Map(named.map((entity) => [this.nameOf(entity), entity.uuid]))
    return user && this.query.path === '/users' ? names.set('me', user) : names
  }

  /** Reports whether a result that includes a placeholder's last write should list it, but does not. */
  private isDeleted(placeholder: Entity, write: number): boolean {
    return Object.entries(this.cache.data.results).some(([key, { rows, through }]) => {
      if (Math.min(through, this.log.header.finished) < write) return false
      const { condition, limit = Infinity } = clausesOf(queryOf(key).text)
      const isListed = rows.some(({ uuid, modified }) => modified && uuid === placeholder.uuid)
      return !isListed && rows.length < limit && compile(condition).test(placeholder)
    })
  }

  /** Returns the related entities from all results with the query's expansions, by UUID. */
  private storedExpansions(): Map<string, object> {
    const rows = Object.entries(this.cache.data.results)
      .flatMap(([key, { rows }]) => (queryOf(key).expansions === this.query.expansions ? rows : []))
      .filter(({ metadata }) => metadata?.expand)
    return new Map(rows.map(({ uuid, metadata }) => [uuid, metadata.expand]))
  }
}
