// Uploads files with the SDK and with tus-js-client. It runs in Node.js and in browsers.
import { Upload } from 'tus-js-client'
import { App } from '../../client.js'

/** Returns the same bytes in each call. They do not repeat, so a misplaced chunk is detected. */
export function testBytes(size) {
  const words = new Uint32Array(Math.ceil(size / 4))
  for (let i = 0; i < words.length; i++) words[i] = Math.imul(i + 1, 0x9e3779b1)
  return new Uint8Array(words.buffer, 0, size)
}

/**
 * Each function creates an entity with the property `n` in the collection `clips` of the application
 * at `url`, and returns its UUID. If `cancelAt` is set, it cancels after that many bytes instead.
 */
export const uploaders = {
  async sdk({ url, token, size, cancelAt = Infinity }) {
    const controller = new AbortController()
    const file = new File([testBytes(size)], 'clip.bin')
    let reported = 0
    let isMonotonic = true
    const onProgress = ({ loaded, total }) => {
      isMonotonic &&= loaded > reported && total === size
      reported = loaded
      if (loaded > cancelAt) controller.abort()
    }
    const clips = new App(url, { token, retryTimeout: 120_000 }).collection('clips')
    try {
      const options = { onProgress, signal: controller.signal }
      const { uuid } = await clips.createWithFile({ n: 3 }, file, options)
      if (!isMonotonic || reported !== size) throw new Error('the progress is wrong')
      return uuid
    } catch (error) {
      if (error.name !== 'AbortError') throw error
    }
  },

  'tus-js-client': ({ url, token, size, cancelAt = Infinity }) =>
    new Promise((resolve, reject) => {
      const bytes = testBytes(size)
      const file = globalThis.document ? new Blob([bytes]) : Buffer.from(bytes.buffer, 0, size)
      const upload = new Upload(file, {
        endpoint: url + '/clips/_uploads',
        headers: { Authorization: 'Bearer ' + token },
        metadata: { filename: 'clip.bin', properties: '{"n":3}' },
        // With one request, the file could be complete before the cancellation.
        chunkSize: cancelAt,
        onChunkComplete: () => {
          if (cancelAt < size) upload.abort(true).then(() => resolve(), reject)
        },
        onSuccess: ({ lastResponse }) => resolve(lastResponse.getHeader('X-Trellis-Entity')),
        onError: reject,
      })
      upload.start()
    }),
}
