import { UnavailableError, type App, type Entity, type LiveStatus, type Query } from '../index.js'
import { isUuid } from '../json.js'
import type { Unsubscribe } from '../live.js'
import type { Effect } from '../overlay.js'
import { clausesOf } from '../ql.js'
import type { WriteLog } from './log.js'
import { isTransient } from './sender.js'

/** The time to wait for a result with a write's ETag before requesting one, in milliseconds. */
const refreshDelay = 1000

/** The time before a canceled subscription is retried, in milliseconds. */
const resumeDelay = 5000

/** A complete result, and the ID of the last write that it is known to include. */
interface Snapshot {
  rows: Entity[]
  through: number
}

/** A call of `live`. It outlasts changes of the user. */
export interface Subscriber {
  key: string
  /** The query, if its results are entities. */
  query?: Query
  /** The result that replaces the previous user's result. */
  empty: object[]
  listen(callback: (rows: any[]) => void, onError: (error: Error) => void): Unsubscribe
  callback(rows: any[], status: LiveStatus): void
  onError(error: Error): void
}

/** The state of the user for whom a view shows results. */
export interface ViewContext {
  app: App
  log: WriteLog
  /** Resolves after the first attempt to load the log. */
  ready: Promise<void>
  isCurrent(): boolean
  onStorageError(error: Error): void
}

/** Applies the writes that a result does not include. Returns `rows` if there are none. */
export function overlay(query: Query, log: WriteLog, { rows, through }: Snapshot): Entity[] {
  const { condition } = clausesOf(query.text)
  const effects: Effect[] = []
  const names = new Map(rows.map(({ name, uuid }) => [name?.toLowerCase?.(), uuid]))
  for (const write of [...log.savedAfter(through), ...log.pending]) {
    for (const effect of write.effects) {
      if (effect.path !== query.path || log.header.uncreated.includes(effect.uuid)) continue
      const uuid = isUuid(effect.uuid) ? effect.uuid : names.get(effect.uuid)
      if (!uuid) continue
      let { kind } = effect
      if (kind === 'create' || kind === 'upsert')
        kind = !condition || condition === effect.condition ? 'create' : 'update'
      const { name } = effect.properties as { name?: unknown }
      if (typeof name === 'string') names.set(name.toLowerCase(), uuid)
      effects.push({ ...effect, kind, uuid })
    }
  }
  return effects.length ? query.arrange(query.app.applyWrites(rows, effects)) : rows
}

/** Combines one user's stored result, live results and writes for a subscriber. */
export class View {
  /** The last result that the subscriber received. */
  delivered: { rows: Entity[]; stale: boolean } | undefined
  private snapshot: Snapshot | undefined
  /** The ID of the last write that finished before the view was opened. */
  private openedAfter = 0
  private stale = true
  private isLoaded = false
  private isClosed = false
  private isSaveQueued = false
  /** The ID of the last finished write at the time of the outstanding request for a result. */
  private requested: number | undefined
  private unsubscribe: Unsubscribe | undefined
  private resumeTimer: ReturnType<typeof setTimeout> | undefined
  private timer: ReturnType<typeof setTimeout> | undefined

  constructor(
    private readonly subscriber: Subscriber,
    private readonly context: ViewContext,
  ) {
    this.resume()
    void this.load()
  }

  /** Subscribes, unless the view is already subscribed. */
  resume(): void {
    if (this.unsubscribe || this.isClosed) return
    this.unsubscribe = this.subscriber.listen(
      (rows) => this.receive(rows),
      (error) => this.fail(error),
    )
    this.refresh()
  }

  private refresh(): void {
    this.requested = this.context.log.header.finished
    this.unsubscribe?.refresh()
  }

  private async load(): Promise<void> {
    const { app, log, ready, onStorageError } = this.context
    const { key } = this.subscriber
    await ready
    this.openedAfter = log.header.finished
    // A result that was requested before the log was read may lack the log's finished writes.
    if (!this.isClosed && (this.requested ?? this.snapshot?.through) !== log.header.finished) {
      this.stale = true
      this.refresh()
    }
    await log.db
      .locked(async () => {
        if (app.session.expired) return
        const stored = await log.db.get<Snapshot>(key)
        this.snapshot ??= stored
        if (stored) await log.db.touchResult(key, JSON.stringify(stored).length)
      })
      .catch(onStorageError)
    this.isLoaded = true
    this.render()
  }

  private receive(rows: Entity[]): void {
    if (!this.context.isCurrent()) return
    this.snapshot = { rows, through: this.requested ?? this.snapshot?.through ?? 0 }
    this.requested = undefined
    this.stale = false
    this.render()
    this.save()
  }

  private fail(error: Error): void {
    if (!this.context.isCurrent()) return
    if (!(error instanceof UnavailableError)) {
      // The feed may have canceled the subscription, for example because of a captive portal.
      clearTimeout(this.resumeTimer)
      if (!this.context.app.session.expired)
        this.resumeTimer = setTimeout(() => this.resume(), resumeDelay)
      this.unsubscribe?.()
      this.unsubscribe = undefined
    }
    if (isTransient(error)) {
      this.stale = true
      this.render()
    } else {
      // The user may have lost access to the stored result.
      this.close()
      this.snapshot = undefined
      const { db } = this.context.log
      db.locked(() => db.remove(this.subscriber.key)).catch(this.context.onStorageError)
    }
    this.subscriber.onError(error)
  }

  /** Stores the latest result. Calls are coalesced while the store is busy. */
  private save(): void {
    if (this.isSaveQueued) return
    this.isSaveQueued = true
    const { log, ready, isCurrent, onStorageError } = this.context
    const store = async () => {
      this.isSaveQueued = false
      if (this.snapshot && isCurrent()) await log.db.setResult(this.subscriber.key, this.snapshot)
    }
    ready.then(() => log.db.locked(store)).catch(onStorageError)
  }

  /** Delivers the result with the overlay, if it has changed. */
  render(): void {
    const { app, log, isCurrent } = this.context
    if (!this.isLoaded || !isCurrent() || this.isClosed || app.session.expired) return
    const { query, callback } = this.subscriber
    const { stale, delivered, snapshot = { rows: [], through: this.openedAfter } } = this
    if (query && !stale) this.confirmWrites(query, snapshot)
    const rows = query ? overlay(query, log, snapshot) : snapshot.rows
    if (!this.snapshot && !delivered && !rows.length) return
    const isSame = (row: Entity, i: number) =>
      row === rows[i] || JSON.stringify(row) === JSON.stringify(rows[i])
    if (delivered?.stale === stale && delivered.rows.length === rows.length)
      if (delivered.rows.every(isSame)) return
    this.delivered = { rows, stale }
    callback([...rows], { stale })
  }

  /** Removes acknowledged writes from the overlay, or requests a result that includes them. */
  private confirmWrites({ path }: Query, snapshot: Snapshot): void {
    const { log } = this.context
    if (snapshot.through > log.header.finished) snapshot.through = 0 // The store was cleared.
    // Writes are applied in order, so a result that includes one also includes the earlier ones.
    for (const { id, version } of log.header.saved) {
      if (id <= snapshot.through || !version?.etag) continue
      const entity = snapshot.rows.find(({ uuid }) => uuid === version.uuid)
      if (entity?.metadata?.etag === version.etag) snapshot.through = id
    }
    const isBehind = log
      .savedAfter(snapshot.through)
      .some(({ effects }) => effects.some((effect) => effect.path === path))
    if (isBehind && this.requested === undefined) {
      this.timer ??= setTimeout(() => {
        this.timer = undefined
        this.refresh()
      }, refreshDelay)
    } else {
      clearTimeout(this.timer)
      this.timer = undefined
    }
  }

  close(): void {
    this.isClosed = true
    clearTimeout(this.resumeTimer)
    clearTimeout(this.timer)
    this.unsubscribe?.()
  }
}
