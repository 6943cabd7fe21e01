import type { Store } from '../index.js'

/** The device's storage is full or unavailable. `cause` is the error of the store. */
export class StorageError extends Error {
  override readonly name = 'StorageError'

  constructor(cause: unknown) {
    super(`Offline storage failed: ${(cause as Error)?.message || cause}`, { cause })
  }
}

/** The options of `offline`. */
export interface OfflineOptions {
  /** A replacement for IndexedDB, such as React Native's `AsyncStorage`. Tabs must not share it. */
  store?: Store
  /** Called in every open tab when a write is added to `state.rejected`. */
  onRejected?: (write: RejectedWrite) => void
  /** Receives the storage errors of background work. By default, they are logged. */
  onError?: (error: Error) => void
}

/** A stored request. */
export interface QueuedWrite {
  /** The position in the user's queue. */
  readonly id: number
  readonly method: string
  readonly path: string
  readonly body?: any
}

/** A write that has left the queue without being acknowledged. */
export interface RejectedWrite extends QueuedWrite {
  /** `unknown` means that the server may have applied the write. */
  readonly outcome: 'rejected' | 'unknown'
  /** The fields of the `TrellisError`. */
  readonly error: {
    code: string
    message: string
    status: number
    operation?: number
    property?: string
    reason?: string
  }
}

/** Whether the server responds. `expired` means that the user must sign in again. */
export type Connection = 'connecting' | 'online' | 'offline' | 'expired'

/** An immutable snapshot of the current user's queue. */
export interface OfflineState {
  /** True until the stored queue has been read. */
  readonly loading: boolean
  readonly connection: Connection
  /** The unacknowledged writes of all tabs, oldest first. */
  readonly pending: readonly QueuedWrite[]
  readonly rejected: readonly RejectedWrite[]
  /** The last storage error of background work. The next change of the queue clears it. */
  readonly error: Error | undefined
}
