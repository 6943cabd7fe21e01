// A service worker that shows Trellis's push notifications, and opens their `url` on a click.

interface Shown {
  title?: string
  body?: string
  url?: string
  data?: object
}

// The types of service workers cannot be combined with those of pages, which the client uses.
interface Extendable {
  waitUntil(work: Promise<unknown>): void
}
interface PushScope {
  registration: ServiceWorkerRegistration
  clients: { openWindow(url: string): Promise<unknown> }
  addEventListener(
    type: 'push',
    listener: (event: Extendable & { data: { text(): string } | null }) => void,
  ): void
  addEventListener(
    type: 'notificationclick',
    listener: (event: Extendable & { notification: Notification }) => void,
  ): void
}

const scope = self as unknown as PushScope

/** Returns the message in a payload. A payload that is not a JSON object is the message's body. */
function parse(text: string): Shown {
  try {
    if (text.startsWith('{')) return JSON.parse(text)
  } catch {
    // The text only looks like JSON.
  }
  return { body: text }
}

scope.addEventListener('push', (event) => {
  const { title, body, url, data } = parse(event.data?.text() ?? '')
  const options = { body: title ? body : undefined, data: { ...data, ...(url && { url }) } }
  event.waitUntil(scope.registration.showNotification(title || body || '', options))
})

scope.addEventListener('notificationclick', (event) => {
  event.notification.close()
  event.waitUntil(
    scope.clients.openWindow(event.notification.data?.url ?? scope.registration.scope),
  )
})

export {}
