import type { Effect } from '../overlay.js'
import { randomHex, type Message } from '../transport.js'
import type { Database } from './storage.js'
import type { QueuedWrite, RejectedWrite } from './types.js'

/** An effect on a collection. Its `uuid` can also be a name. */
export interface QueuedEffect extends Omit<Effect, 'kind'> {
  kind: Effect['kind'] | 'upsert'
  path: string
  /** The name that an upsert gives a new entity. */
  name?: string
  /** The condition of the query through which the entity was written. */
  condition: string
}

/** The immutable record of a write. */
export interface Write extends QueuedWrite, Pick<Message, 'query' | 'headers' | 'idempotencyKey'> {
  effects: QueuedEffect[]
  /** The outcome of a write that must be reported instead of sent. */
  failure?: Failure
}

export type Failure = Pick<RejectedWrite, 'outcome' | 'error'>

/** The version of an entity that a write has produced. */
export interface Version {
  uuid: string
  etag?: string
}

/** The mutable state of a log. Storing it commits a change, so every change is atomic. */
interface Header {
  /** Distinguishes this log from one that the browser has deleted. */
  epoch?: string
  /** The writes after `finished`, up to and including `last`, are pending. */
  finished: number
  last: number
  /** The time at which the first pending write was first sent. */
  startedAt?: number
  /** Recently acknowledged writes, which a stored result may not include. */
  saved: { id: number; version?: Version }[]
  rejected: ({ id: number } & Failure)[]
  /** The UUIDs of the entities whose creation was rejected. */
  uncreated: string[]
  /** The records to delete. */
  garbage: number[]
  /** Space that an append reserves, so that the sender can record its progress in a full store. */
  reserve?: string
}

/** The number of acknowledged writes that are stored, and the number that a tab keeps in memory. */
const maxSaved = 100
const maxSavedInMemory = 5000

const reserveLength = 1000

function emptyHeader(): Header {
  return { finished: 0, last: 0, saved: [], rejected: [], uncreated: [], garbage: [] }
}

function pendingIds({ finished, last }: Header): number[] {
  return Array.from({ length: last - finished }, (_, i) => finished + 1 + i)
}

function referencedIds(header: Header): number[] {
  return [...header.saved, ...header.rejected].map(({ id }) => id).concat(pendingIds(header))
}

/** One user's stored writes, and this tab's copy of them. */
export class WriteLog {
  header = emptyHeader()
  loaded = false
  private records = new Map<number, Write>()
  private saved: Write[] = []

  /** `announce` asks the other tabs to call `load`. `onChange` reports a change of the copy. */
  constructor(
    readonly db: Database,
    private readonly announce = () => {},
    private readonly onChange = () => {},
  ) {}

  get pending(): Write[] {
    return pendingIds(this.header).map((id) => this.records.get(id)!)
  }

  get rejected(): RejectedWrite[] {
    return this.header.rejected.map((failure) => ({ ...this.records.get(failure.id)!, ...failure }))
  }

  /** Returns the acknowledged writes after the given ID. */
  savedAfter(id: number): Write[] {
    return this.saved.filter((write) => write.id > id)
  }

  load(onLocked?: () => void): Promise<void> {
    return this.db.locked(async () => {
      onLocked?.()
      await this.adopt(await this.readHeader())
    })
  }

  private async readHeader(): Promise<Header> {
    return (await this.db.get<Header>('queue')) ?? emptyHeader()
  }

  private async adopt(header: Header, added?: Write): Promise<void> {
    if (this.loaded && JSON.stringify(header) === JSON.stringify(this.header)) return
    const known = header.epoch === this.header.epoch ? this.records : undefined
    const records = new Map<number, Write>()
    for (const id of referencedIds(header)) {
      const write =
        id === added?.id ? added : (known?.get(id) ?? (await this.db.get<Write>('write:' + id)))
      // The sender reports a missing record when it reaches the front of the queue.
      records.set(id, write ?? { id, method: '', path: '', effects: [] })
    }
    const saved = known ? this.saved : []
    for (const { id } of header.saved)
      if (!known || id > this.header.finished) saved.push(records.get(id)!)
    this.saved = saved.slice(-maxSavedInMemory)
    Object.assign(this, { header, records, loaded: true })
    this.onChange()
  }

  /** Changes the header atomically. If `edit` returns a write, that record is stored first. */
  private change(edit: (header: Header) => Write | void): Promise<void> {
    return this.db.locked(async () => {
      await this.adopt(await this.readHeader())
      try {
        await this.commit(edit)
      } catch (error) {
        // The store may be full. Acknowledged writes are expendable, like results.
        const isUnchanged = JSON.stringify(await this.readHeader()) === JSON.stringify(this.header)
        if (!isUnchanged || !this.header.saved.length) throw error
        await this.commit((header) => void (header.saved = []))
        await this.commit(edit)
      }
    })
  }

  private async commit(edit: (header: Header) => Write | void): Promise<void> {
    const header: Header = JSON.parse(JSON.stringify(this.header))
    await this.collectGarbage()
    const added = edit(header) ?? undefined
    const kept = new Set(referencedIds(header))
    header.garbage = referencedIds(this.header).filter((id) => !kept.has(id))
    header.epoch ??= randomHex()
    if (header.finished === header.last && !header.rejected.length) header.uncreated = []
    header.reserve = added && ' '.repeat(reserveLength)
    if (added) await this.db.set('write:' + added.id, added)
    // This tab may be closed right after the commit. The other tabs wait for the lock.
    this.announce()
    try {
      await this.db.set('queue', header)
    } catch (error) {
      // Free the record's space, unless the store has committed despite its error.
      if (!added) throw error
      if ((await this.readHeader()).last < added.id) {
        await this.db.remove('write:' + added.id)
        throw error
      }
    }
    await this.adopt(header, added)
    await this.collectGarbage().catch(() => {}) // The next change retries and reports it.
  }

  private async collectGarbage(): Promise<void> {
    for (const id of this.header.garbage) await this.db.remove('write:' + id)
  }

  append(write: Omit<Write, 'id'>): Promise<void> {
    return this.change((header) => ({ ...write, id: ++header.last }))
  }

  isFirst({ id, idempotencyKey }: Write): boolean {
    return (
      id === this.header.finished + 1 &&
      id <= this.header.last &&
      idempotencyKey === this.records.get(id)?.idempotencyKey
    )
  }

  setStartedAt(write: Write, time: number | undefined): Promise<void> {
    return this.change((header) => {
      if (this.isFirst(write)) header.startedAt = time
    })
  }

  /** Removes the first write from the queue, unless it has been discarded. */
  finish(write: Write, result: Failure | { version?: Version }): Promise<void> {
    return this.change((header) => {
      if (!this.isFirst(write)) return
      const id = ++header.finished
      header.startedAt = undefined
      if ('error' in result) {
        header.rejected.push({ id, ...result })
        for (const { kind, uuid } of write.effects)
          if (kind === 'create' && result.outcome === 'rejected') header.uncreated.push(uuid)
      } else if (write.effects.length) {
        header.saved = [...header.saved, { id, ...result }].slice(-maxSaved)
      }
    })
  }

  dismiss(id: number): Promise<void> {
    return this.change((header) => {
      header.rejected = header.rejected.filter((write) => write.id !== id)
    })
  }

  discard(): Promise<void> {
    return this.change((header) => {
      Object.assign(header, { finished: header.last, startedAt: undefined, rejected: [] })
    })
  }

  /** Deletes everything that the server also has. */
  async purge(): Promise<void> {
    await this.db.locked(() => this.db.clearResults())
    await this.change((header) => void (header.saved = []))
    this.db.disconnect()
  }
}
