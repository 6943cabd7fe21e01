import { openDB, type IDBPDatabase } from 'idb'
import type { Store } from '../index.js'
import { StorageError } from './types.js'

/** The last task that waits for each lock, where Web Locks are unavailable. */
const lockTails = new Map<string, Promise<unknown>>()

/** Runs tasks with the same name one at a time, in order. Web Locks extend that to all tabs. */
export async function withLock<T>(name: string, task: () => Promise<T>): Promise<T> {
  if (globalThis.navigator?.locks) {
    let isGranted = false
    try {
      return await navigator.locks.request(name, () => ((isGranted = true), task()))
    } catch (error) {
      throw isGranted ? error : new StorageError(error)
    }
  }
  const result = (lockTails.get(name) ?? Promise.resolve()).then(task, task)
  lockTails.set(name, result)
  return result
}

/** The limits on one user's stored results: their number, and their total length as JSON. */
const maxResults = 200
const maxResultsLength = 4_000_000

/** The keys and lengths of the stored results, least recently used first. */
type ResultIndex = [key: string, length: number][]

/**
 * Stores JSON values in an IndexedDB database, or under a prefix in the application's store. It
 * assumes only that a single operation is atomic. Callers must use it inside `locked`.
 */
export class Database {
  private connection: IDBPDatabase | undefined

  constructor(
    readonly name: string,
    private readonly store: Store | undefined,
  ) {}

  locked<T>(task: () => Promise<T>): Promise<T> {
    return withLock(this.name, task)
  }

  private async open(): Promise<IDBPDatabase> {
    // Without locks, tabs would overwrite each other's writes.
    if (!globalThis.indexedDB || !globalThis.navigator?.locks)
      throw new Error('IndexedDB or Web Locks are missing; a web page must use HTTPS')
    return (this.connection ??= await openDB(this.name, 1, {
      upgrade: (db) => void db.createObjectStore('items'),
      blocking: () => this.disconnect(),
      terminated: () => this.disconnect(),
    }))
  }

  /** Closes the connection. The next operation opens another one. */
  disconnect(): void {
    this.connection?.close()
    this.connection = undefined
  }

  async get<T>(key: string): Promise<T | undefined> {
    try {
      const text = this.store
        ? await this.store.getItem(`${this.name}:${key}`)
        : await (await this.open()).get('items', key)
      return text ? JSON.parse(text) : undefined
    } catch (error) {
      this.disconnect()
      throw new StorageError(error)
    }
  }

  /** Stores a string, or removes the key if there is none. */
  private async write(key: string, text?: string, durability?: 'strict'): Promise<void> {
    try {
      if (this.store) {
        const name = `${this.name}:${key}`
        await (text ? this.store.setItem(name, text) : this.store.removeItem(name))
      } else {
        const { store, done } = (await this.open()).transaction('items', 'readwrite', {
          durability,
        })
        await Promise.all([text ? store.put(text, key) : store.delete(key), done])
      }
    } catch (error) {
      this.disconnect()
      throw new StorageError(error)
    }
  }

  remove(key: string): Promise<void> {
    return this.write(key)
  }

  /** Stores a value that is never evicted. */
  set(key: string, value: unknown): Promise<void> {
    return this.withEviction(() => this.write(key, JSON.stringify(value), 'strict'))
  }

  /** Evicts results until a task succeeds. Stores have no common error for being full. */
  private async withEviction(task: () => Promise<void>, keep = 0): Promise<void> {
    for (;;) {
      try {
        return await task()
      } catch (error) {
        const index = await this.resultIndex()
        if (index.length <= keep) throw error
        await this.evict(index, 1)
      }
    }
  }

  private async resultIndex(): Promise<ResultIndex> {
    return (await this.get<ResultIndex>('results')) ?? []
  }

  /** Removes the first `count` results, and then stores the rest of the index. */
  private async evict(index: ResultIndex, count: number): Promise<void> {
    for (const [key] of index.splice(0, count)) await this.remove(key)
    await this.write('results', index.length ? JSON.stringify(index) : undefined)
  }

  /** Marks a result as the most recently used one, and enforces the limits. */
  async touchResult(key: string, length: number): Promise<void> {
    const index = (await this.resultIndex()).filter(([other]) => other !== key)
    index.push([key, length])
    let total = index.reduce((sum, [, length]) => sum + length, 0)
    let count = 0
    while (total > maxResultsLength || index.length - count > maxResults)
      total -= index[count++]![1]
    await this.evict(index, count)
  }

  async setResult(key: string, value: unknown): Promise<void> {
    const text = JSON.stringify(value)
    if (text.length > maxResultsLength) {
      await this.remove(key)
      throw new StorageError(new Error(`a result exceeds ${maxResultsLength} characters`))
    }
    // Update the index first, so that a crash cannot leave a result that is never deleted.
    await this.withEviction(() => this.touchResult(key, text.length))
    await this.withEviction(() => this.write(key, text), 1)
  }

  async clearResults(): Promise<void> {
    await this.evict(await this.resultIndex(), Infinity)
  }
}
