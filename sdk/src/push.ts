import { encodeSegment, type Entity, type Properties } from './collection.js'

/**
 * Who gets a push notification: the devices of a user or of a group's members, one device, or all
 * devices. Each is identified by its name or UUID.
 */
export type Recipients = { user: string } | { group: string } | { device: string } | 'everyone'

/** A push notification. It needs a `title`, a `body` or `payloads`. */
export interface PushMessage {
  title?: string
  body?: string
  /** A web address, a link to an app, or a path that starts with `/`. */
  url?: string
  /** Values that the app receives with the notification. */
  data?: Properties
  /** Native payloads by the name of the notifier. They exclude the four properties above. */
  payloads?: Record<string, unknown>
  /** When to send the notification, in Unix milliseconds. */
  deliver?: number
  /** When to stop trying, in Unix milliseconds. */
  expire?: number
  priority?: 'high' | 'normal'
  /** Whether successful deliveries also get a receipt. */
  debug?: boolean
  saveReceipts?: boolean
}

/** A stored push notification. */
export type PushNotification = Entity<
  PushMessage & {
    state: 'CREATED' | 'SCHEDULED' | 'STARTED' | 'FINISHED' | 'CANCELED' | 'EXPIRED' | 'FAILED'
    statistics?: { sent: number; errors: number }
    errorMessage?: string
  }
>

/** @internal */
export function recipientPath(to: Recipients): string {
  if (to === 'everyone') return '/devices/*'
  const kind = Object.keys(to ?? {}).join()
  if (!/^(user|group|device)$/.test(kind))
    throw new TypeError("Invalid recipients: must be { user }, { group }, { device } or 'everyone'")
  return `/${kind}s/${encodeSegment((to as Properties)[kind])}`
}
