/**
 * The body of a streaming response. The function passes the text to `onText` as it arrives, and
 * resolves when the response ends.
 * @internal
 */
export type TextStream = (onText: (text: string) => void) => Promise<void>

/**
 * Reports whether streams need `XMLHttpRequest`. The `fetch` polyfill of React Native resolves only
 * after it has received the whole response.
 * @internal
 */
export function needsXhr(): boolean {
  return (
    !!globalThis.XMLHttpRequest &&
    ('polyfill' in fetch || !('body' in Response.prototype) || !globalThis.TextDecoder)
  )
}

/**
 * Returns the body of a response from `fetch` or `xhrFetch`.
 * @internal
 */
export function textStream(response: Response & { stream?: TextStream }): TextStream {
  return (
    response.stream ??
    (async (onText) => {
      if (!response.body?.getReader)
        throw new TypeError('Live queries require XMLHttpRequest or a fetch that supports streams')
      const reader = response.body.getReader()
      const decoder = new TextDecoder()
      for (;;) {
        // A lost connection ends the stream like any other disconnect.
        const { value } = await reader.read().catch(() => ({ value: undefined }))
        if (!value) return
        onText(decoder.decode(value, { stream: true }))
      }
    })
  )
}

/**
 * Sends a request with `XMLHttpRequest`, for the features that `fetch` lacks. With `onUpload`, it
 * reports the progress of the request body. Otherwise it resolves when the headers of a successful
 * response arrive, and `textStream` returns the body.
 * @internal
 */
export function xhrFetch(
  url: string,
  init: RequestInit,
  onUpload?: (progress: { loaded: number; total: number }) => void,
): Promise<Response> {
  return new Promise((resolve, reject) => {
    const xhr = new XMLHttpRequest()
    let flush = () => {}
    const stream: TextStream = (onText) =>
      new Promise((end, fail) => {
        let offset = 0
        flush = () => {
          const text = xhr.responseText.slice(offset)
          offset += text.length
          try {
            if (text) onText(text)
          } catch (error) {
            fail(error)
          }
          if (xhr.readyState % 4 === 0) end() // The response is complete or was aborted.
        }
        flush()
      })
    const respond = () =>
      resolve({
        ok: xhr.status < 300,
        status: xhr.status,
        headers: { get: (name: string) => xhr.getResponseHeader(name) },
        text: async () => xhr.responseText,
        stream,
      } as unknown as Response)
    xhr.open(init.method!, url)
    for (const [name, value] of Object.entries(init.headers!)) xhr.setRequestHeader(name, value)
    if (onUpload) xhr.upload.onprogress = ({ loaded, total }) => onUpload({ loaded, total })
    xhr.onreadystatechange = xhr.onprogress = () => {
      if (!onUpload && xhr.readyState >= 2 && xhr.status === 200) respond()
      flush()
    }
    xhr.onload = respond
    xhr.onerror = xhr.onabort = () => {
      reject(new TypeError('connection failed'))
      flush()
    }
    init.signal!.addEventListener('abort', () => xhr.abort())
    xhr.send(init.body as Blob | undefined)
  })
}
