// Blob and File, from the File API.
const { decode, encode } = require('encoding')

function concat(chunks) {
  const bytes = new Uint8Array(chunks.reduce((size, chunk) => size + chunk.length, 0))
  let offset = 0
  for (const chunk of chunks) {
    bytes.set(chunk, offset)
    offset += chunk.length
  }
  return bytes
}

// Returns a stream of the chunks that source.next resolves with, until it resolves with nothing.
function byteStream(source) {
  return new (require('streams').ReadableStream)({
    type: 'bytes',
    async pull(controller) {
      const chunk = await source.next()
      if (chunk?.length) return controller.enqueue(chunk)
      controller.close()
      controller.byobRequest?.respond(0)
    },
    cancel: () => source.cancel?.(),
  })
}

// Returns a source for byteStream that yields a copy of bytes.
function sourceOf(bytes) {
  const chunks = [bytes]
  return { bytes, next: () => chunks.pop()?.slice() }
}

let partBytes // returns the bytes of a part of a Blob without copying them

class Blob {
  #bytes
  #type
  static {
    partBytes = (part, endings) => {
      if (part instanceof Blob) return part.#bytes
      if (part instanceof ArrayBuffer || ArrayBuffer.isView(part)) return bytesOf(part)
      const text = `${part}`
      if (typeof part === 'object' && /^\[object \w+\]$/.test(text))
        throw new TypeError(
          `Invalid content ${text}: convert it to a string or bytes, for example with JSON.stringify`,
        )
      return encode(endings === 'native' ? text.replace(/\r\n?/g, '\n') : text)
    }
  }
  constructor(parts = [], options = undefined) {
    if (typeof parts !== 'object') throw new TypeError('The parts of a Blob must be an array')
    const { endings, type = '' } = options ?? {}
    this.#bytes = concat([...parts].map((part) => partBytes(part, endings)))
    this.#type = /[^ -~]/.test(type) ? '' : `${type}`.toLowerCase()
  }
  get size() {
    return this.#bytes.length
  }
  get type() {
    return this.#type
  }
  slice(start, end, type) {
    return new Blob([this.#bytes.subarray(start, end)], { type })
  }
  stream() {
    return byteStream(sourceOf(this.#bytes))
  }
  async bytes() {
    return this.#bytes.slice()
  }
  async arrayBuffer() {
    return this.#bytes.slice().buffer
  }
  async text() {
    return decode(this.#bytes)
  }
}

class File extends Blob {
  #name
  #lastModified
  constructor(parts, name, options = undefined) {
    if (arguments.length < 2) throw new TypeError('A File must have parts and a name')
    super(parts, options)
    this.#name = wellFormed(name)
    this.#lastModified = Math.trunc(options?.lastModified ?? Date.now()) || 0
  }
  get name() {
    return this.#name
  }
  get lastModified() {
    return this.#lastModified
  }
}

tag(Blob, File)
cloners.set(Blob.prototype, (blob) => new Blob([blob], blob))
cloners.set(File.prototype, (file) => new File([file], file.name, file))
return { Blob, File, byteStream, concat, partBytes, sourceOf }
