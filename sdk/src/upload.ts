import type { Collection, Entity, Properties } from './collection.js'
import { SignedOutError, TrellisError, UnavailableError } from './errors.js'
import { backoff, randomHex, sleep, type Message } from './transport.js'

/** The size above which a file is sent with tus, in bytes. */
const maxFormBytes = 6 * 1024 * 1024

/** The maximum length of `Upload-Metadata`. Proxies such as nginx limit a header to 8 KiB. */
const maxMetadataLength = 8000

/** The range of the size of a `PATCH`, in bytes. */
const minChunkBytes = 64 * 1024
const maxChunkBytes = 32 * 1024 * 1024

/** The paths of the uploads that an outage has interrupted, by file and then by destination. */
const interruptedUploads = new WeakMap<Blob, Map<string, string>>()

/**
 * Stores a file and returns its entity. It updates or creates `entity`, which is a name or a UUID,
 * or creates a new entity if `entity` is undefined.
 * @internal
 */
export async function uploadFile(
  collection: Collection<any>,
  entity: string | undefined,
  properties: Properties,
  file: Blob | Uint8Array,
  options: Message,
): Promise<Entity<any>> {
  const { app } = collection
  const path = entity === undefined ? collection.path : collection.entityPath(entity)
  if (!(file instanceof Blob || ArrayBuffer.isView(file)))
    throw new TypeError('Invalid file: must be a Blob, a File or a Uint8Array')
  const blob = file instanceof Blob ? file : new Blob([file as BlobPart])
  const filename = ((file as File).name || '').replace(/["\r\n\\]/g, '_')
  const filetype = blob.type || 'application/octet-stream'
  const json = JSON.stringify(properties)

  const metadata = { filename, filetype, properties: json, entity }
  const uuid = await uploadWithTus(collection, blob, blob === file, metadata, options)
  if (uuid) {
    // The write has succeeded, so it must not fail if the caller cannot read the entity.
    return app.send('GET', collection.entityPath(uuid), { signal: options.signal }).then(
      ({ entities }) => entities[0],
      () => ({ ...properties, ...collection.ref(uuid), metadata: { truncated: true } }),
    )
  }

  // In a form, the server treats any content, including JSON, as a file. Unlike with `FormData`,
  // every retry sends identical bytes.
  const boundary = randomHex()
  const part = `--${boundary}\r\nContent-Disposition: form-data; name=`
  const body = new Blob([
    `${part}"properties"\r\n\r\n${json}\r\n`,
    `${part}"file"; filename="${filename}"\r\nContent-Type: ${filetype}\r\n\r\n`,
    blob,
    `\r\n--${boundary}--\r\n`,
  ])
  const headers = { 'Content-Type': 'multipart/form-data; boundary=' + boundary }
  const message = { ...options, body, headers }
  return (await app.send(entity ? 'PUT' : 'POST', path + '?strict=true', message)).entities[0]
}

/**
 * Sends a file with tus, and returns the UUID of its entity, or `undefined` if the file needs a
 * form. After an outage, it keeps the upload for an identical call if `isReusable` is true, which
 * means that the application has the `Blob`. After any other error, it deletes the upload.
 */
async function uploadWithTus(
  collection: Collection<any>,
  file: Blob,
  isReusable: boolean,
  metadata: Record<string, string | undefined>,
  options: Message,
): Promise<string | undefined> {
  const { app, path } = collection
  const key = JSON.stringify([app.session.transport.nodes, path, metadata, options.idempotencyKey])
  const interrupted = interruptedUploads.get(file) ?? new Map<string, string>()
  interruptedUploads.set(file, interrupted)
  let upload = interrupted.get(key)
  interrupted.delete(key) // Concurrent calls must not share an upload.
  try {
    const state = upload ? await findUpload(collection, upload, options) : undefined
    const uuid = state?.get('X-Trellis-Entity')
    if (uuid && !metadata.entity) {
      options.onProgress?.({ loaded: file.size, total: file.size })
      return uuid
    }
    // A finished upload to a given entity is repeated, because its file may have been replaced.
    if (upload && state && !uuid) {
      const offset = Number(state.get('Upload-Offset'))
      return await sendChunks(collection, upload, file, offset, options)
    }
    upload = undefined
    upload = await createUpload(collection, file.size, metadata, options)
    return upload && (await sendChunks(collection, upload, file, 0, options))
  } catch (error) {
    if (!upload) throw error
    if (isReusable && isResumable(error) && error.status !== 409) {
      interrupted.set(key, upload)
    } else {
      // Free the quota. If this request fails too, the upload expires.
      app.send('DELETE', upload, tusMessage({ noRetry: true })).catch(() => {})
    }
    throw error
  }
}

/** Returns the headers of an upload, or `undefined` if it has expired or has another owner. */
async function findUpload(
  { app }: Collection<any>,
  upload: string,
  { signal }: Message,
): Promise<Headers | undefined> {
  try {
    return await app.send('HEAD', upload, tusMessage({ signal }))
  } catch (error) {
    const isMissing = [401, 403, 404, 410].includes((error as TrellisError)?.status)
    if (!isMissing || error instanceof SignedOutError) throw error
    return undefined
  }
}

/** Creates a resumable upload and returns its path, or `undefined` if the file needs a form. */
async function createUpload(
  { app, path }: Collection<any>,
  size: number,
  metadata: Record<string, string | undefined>,
  { signal, idempotencyKey }: Message,
): Promise<string | undefined> {
  // With tus, the server could not detect that a key is reused for other content. A function has no
  // network connection to lose, and React Native lacks btoa before version 0.74.
  const isInFunction = app.session.transport.hasOwnTimeout
  if (size <= maxFormBytes || idempotencyKey || isInFunction || !globalThis.btoa) return undefined
  const encoded = Object.entries(metadata)
    .filter(([, value]) => value)
    .map(([key, value]) => `${key} ${btoa(unescape(encodeURIComponent(value!)))}`)
    .join()
  if (encoded.length > maxMetadataLength) return undefined
  const message = tusMessage({
    signal,
    headers: { 'Upload-Length': String(size), 'Upload-Metadata': encoded },
  })
  const headers: Headers = await app.send('POST', path + '/_uploads', message)
  // The client chooses the node, so it ignores the rest of the URL.
  return `${path}/_uploads/${headers.get('Location')?.split('/_uploads/')[1]}`
}

/**
 * Sends a file to a resumable upload from `offset`, and returns the UUID of its entity. It gives up
 * if the server stores nothing for `retryTimeout` after a failure.
 *
 * `fetch` does not reveal whether a connection has stalled. Each request therefore has a timeout,
 * and a size that the connection should transfer in a quarter of that time.
 */
async function sendChunks(
  { app }: Collection<any>,
  upload: string,
  file: Blob,
  offset: number,
  { signal, onProgress }: Message,
): Promise<string> {
  const timeout = app.session.transport.retryTimeout
  const type = 'application/offset+octet-stream'
  let chunkBytes = 1024 * 1024
  let reported = 0
  let failures = 0 // since the offset last increased
  let deadline = 0
  const report = (loaded: number) => {
    if (loaded <= reported) return
    reported = loaded
    onProgress?.({ loaded, total: file.size })
  }

  for (;;) {
    const started = Date.now()
    const first = offset // An aborted request can still report progress.
    const message = tusMessage({
      signal,
      timeout,
      noRetry: true,
      body: file.slice(offset, Math.min(offset + chunkBytes, file.size), type),
      headers: { 'Content-Type': type, 'Upload-Offset': String(offset) },
      onProgress: onProgress && (({ loaded }) => report(first + loaded)),
    })
    let headers: Headers | undefined
    let failure: TrellisError | undefined
    try {
      headers = await app.send('PATCH', upload, message)
      chunkBytes *= Math.min(4, timeout / 4 / Math.max(1, Date.now() - started))
    } catch (error) {
      if (!isResumable(error)) throw error
      failure = error
      chunkBytes /= 4
      if (failures === 0) deadline = Date.now() + timeout
      failures++
      if (error.retryAfter * 1000 > timeout) throw error
      await sleep(backoff(failures + 1, error), signal)
      headers = await app.send('HEAD', upload, tusMessage({ signal })).catch((error) => {
        // The response has no body, so let the next PATCH report why it was rejected.
        if (!(error instanceof TrellisError)) throw error
      })
    }
    chunkBytes = Math.round(Math.max(minChunkBytes, Math.min(chunkBytes, maxChunkBytes)))

    const uuid = headers?.get('X-Trellis-Entity')
    const stored = Number(headers?.get('Upload-Offset') ?? offset)
    report(uuid ? file.size : stored)
    if (uuid) return uuid
    if (stored > offset && stored < file.size) {
      failures = 0
    } else if (!failure) {
      throw new UnavailableError(
        'invalid_response',
        'The response lacks Upload-Offset or X-Trellis-Entity; check the proxy',
      )
    } else {
      // The last byte repeats the write of the entity. Its offset is right, so the write conflicts.
      const isRejected = failure.status === 409 && headers && offset === file.size - 1
      if (isRejected || Date.now() > deadline) throw failure
    }
    offset = stored
  }
}

/** Reports whether an upload can continue after a `PATCH` has failed with the error. */
function isResumable(error: unknown): error is TrellisError {
  return (
    error instanceof UnavailableError ||
    (error instanceof TrellisError && [408, 409, 423, 429].includes(error.status))
  )
}

function tusMessage(message: Message): Message {
  return { ...message, as: 'headers', headers: { ...message.headers, 'Tus-Resumable': '1.0.0' } }
}
