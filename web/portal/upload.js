// Uploads an entity's file with the JavaScript client, which retries and resumes uploads.

import { ApiError, stringify, withClient } from './api.js'
import { hasCredentials } from './datamodel.js'
import { html, size, useEffect, useRef, useState } from './ui.js'
/** @import { Ref, State } from './ui.js' */

/**
 * Writes a file and properties atomically, and returns the entity. Without a UUID, it creates one.
 * The options are the client's signal and onProgress.
 */
function send(app, { collection, uuid, properties = {} }, file, options) {
  const entities = app.collection(collection)
  const json = stringify(properties)
  if (uuid && json === '{}') return entities.upload(uuid, file, options)
  const hasExactNumbers = json !== stringify(JSON.parse(json))
  if (!uuid && !hasExactNumbers) return entities.createWithFile(properties, file, options)

  // Those methods cannot update properties, and they round large numbers.
  const boundary = crypto.getRandomValues(new Uint32Array(4)).join('-')
  const part = `--${boundary}\r\nContent-Disposition: form-data; name=`
  const filename = file.name.replace(/["\r\n\\]/g, '_')
  const body = new Blob([
    `${part}"properties"\r\n\r\n${json}\r\n`,
    `${part}"file"; filename="${filename}"\r\n`,
    `Content-Type: ${file.type || 'application/octet-stream'}\r\n\r\n`,
    file,
    `\r\n--${boundary}--\r\n`,
  ])
  const headers = { 'Content-Type': 'multipart/form-data; boundary=' + boundary }
  const message = { ...options, body, headers, query: { strict: 'true' } }
  return app
    .send(uuid ? 'PUT' : 'POST', entityPath(collection, uuid), message)
    .then((response) => response.entities[0])
}

const entityPath = (collection, uuid) =>
  '/' + encodeURIComponent(collection) + (uuid ? '/' + uuid : '')

/**
 * Returns [upload, status] for a collection of the application at path. upload(file, {uuid,
 * properties}) resolves to the entity or throws an ApiError. status displays the progress and a
 * button that cancels the upload. Unmounting the component also cancels it.
 * @returns {[upload: Function, status: unknown]}
 */
export function useUpload(path, collection) {
  /** @type {State<{loaded: number, total: number}>} */
  const [progress, setProgress] = useState()
  /** @type {Ref<AbortController>} */
  const controller = useRef()
  const cancel = () => controller.current?.abort()
  useEffect(() => cancel, [])

  const upload = async (file, { uuid, properties = {} }) => {
    controller.current = new AbortController()
    const { signal } = controller.current
    const form = new FormData()
    form.set('properties', hasCredentials(properties) ? '{…}' : stringify(properties))
    const logged = {
      method: uuid ? 'PUT' : 'POST',
      path: entityPath(collection, uuid),
      query: { strict: true },
      body: form,
    }
    const onProgress = ({ loaded, total }) => setProgress({ loaded, total: total ?? file.size })
    setProgress({ loaded: 0, total: file.size })
    try {
      return await withClient(path, logged, (app) =>
        send(app, { collection, uuid, properties }, file, { signal, onProgress }),
      )
    } catch (e) {
      throw signal.aborted ? new ApiError(0, '', 'The upload was canceled.') : e
    } finally {
      setProgress()
    }
  }
  // After the last byte, the server stores the file even if the request is aborted.
  const isSent = progress?.loaded >= progress?.total
  const status =
    progress &&
    html`<div class="upload">
      <progress aria-label="Upload" value=${progress.loaded} max=${progress.total} />
      <small>${isSent ? 'Storing …' : `${size(progress.loaded)} of ${size(progress.total)}`}</small>
      <button type="button" disabled=${isSent} onClick=${cancel}>Cancel upload</button>
    </div>`
  return [upload, status]
}
