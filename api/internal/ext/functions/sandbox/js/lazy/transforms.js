// The transform streams of the Encoding and Compression standards.
const { concat } = require('blob')
const { TextDecoder, encode } = require('encoding')
const { TransformStream } = require('streams')

class Transform {
  #stream
  // Both functions return the next output, which may be empty.
  constructor(transform, flush) {
    const emit = (output, controller) => void (output?.length && controller.enqueue(output))
    this.#stream = new TransformStream({
      transform: (chunk, controller) => emit(transform(chunk), controller),
      flush: (controller) => emit(flush(), controller),
    })
  }
  get readable() {
    return this.#stream.readable
  }
  get writable() {
    return this.#stream.writable
  }
}

class TextEncoderStream extends Transform {
  encoding = 'utf-8'
  constructor() {
    let pending = '' // the first half of a surrogate pair
    const transform = (chunk) => {
      const text = `${pending}${chunk}`
      pending = /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : ''
      return encode(pending ? text.slice(0, -1) : text)
    }
    super(transform, () => encode(pending))
  }
}

class TextDecoderStream extends Transform {
  constructor(label, options) {
    const decoder = new TextDecoder(label, options)
    super(
      (chunk) => decoder.decode(bytesOf(chunk), { stream: true }),
      () => decoder.decode(),
    )
    for (const name of ['encoding', 'fatal', 'ignoreBOM']) this[name] = decoder[name]
  }
}

// Go converts the whole input at the end, so that it keeps no state between calls.
class Codec extends Transform {
  constructor(op, format) {
    if (!['gzip', 'deflate', 'deflate-raw'].includes(`${format}`))
      throw new TypeError(`format must be gzip, deflate or deflate-raw (got ${format})`)
    const chunks = []
    let size = 0
    const transform = (chunk) => {
      if ((size += bytesOf(chunk).length) > 8 << 20)
        throw new TypeError('The input must be at most 8 MiB')
      chunks.push(bytesOf(chunk).slice())
    }
    super(transform, () =>
      Uint8Array.fromBase64(
        host(`${op}:${format}`, concat(chunks.splice(0)).toBase64(), TypeError),
      ),
    )
  }
}

class CompressionStream extends Codec {
  constructor(format) {
    super('$compress', format)
  }
}

class DecompressionStream extends Codec {
  constructor(format) {
    super('$decompress', format)
  }
}

const classes = { TextEncoderStream, TextDecoderStream, CompressionStream, DecompressionStream }
tag(...Object.values(classes))
return classes
