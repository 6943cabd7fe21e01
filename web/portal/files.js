// Helpers for reading and streaming files that may not fit in memory.

/**
 * Resolves to a data: URL with the content of a blob. A blob: URL would have the portal's origin,
 * so an uploaded SVG opened in a new tab could run scripts with the administrator's session.
 */
export const dataURL = (blob) =>
  new Promise((resolve, reject) => {
    const reader = new FileReader()
    reader.onload = () => resolve(reader.result)
    reader.onerror = () => reject(reader.error)
    reader.readAsDataURL(blob)
  })

/** Yields a file's text in chunks, decompressing gzip files. */
async function* readChunks(file) {
  const [a, b] = new Uint8Array(await file.slice(0, 2).arrayBuffer())
  let stream = file.stream()
  if (a === 0x1f && b === 0x8b) stream = stream.pipeThrough(new DecompressionStream('gzip'))
  // Use a reader because some browsers do not support async iteration over streams.
  const reader = stream.pipeThrough(new TextDecoderStream()).getReader()
  try {
    for (let chunk; !(chunk = await reader.read()).done;) yield chunk.value
  } finally {
    reader.cancel()
  }
}

/** Yields the lines of a file. */
export async function* lines(file) {
  let rest = ''
  for await (const text of readChunks(file)) {
    const parts = (rest + text).split('\n')
    rest = parts.pop()
    yield* parts
  }
  if (rest) yield rest
}

/**
 * Calls send and retries transient errors with exponential backoff for up to five minutes. The
 * request must be idempotent.
 */
export async function withRetry(send) {
  for (let delay = 500, deadline = Date.now() + 300_000; ; delay = Math.min(2 * delay, 10_000)) {
    try {
      return await send()
    } catch (e) {
      if (![0, 429, 502, 503, 504].includes(e.status) || Date.now() > deadline) throw e
    }
    await new Promise((done) => setTimeout(done, delay))
  }
}
