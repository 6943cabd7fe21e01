// The server converts the whole input in one call, with its default level of compression.
const { Buffer } = require('node:buffer')
const { Transform } = require('node:stream')
const native = require('./native.js')

for (const [name, op] of Object.entries({
  Gzip: () => 'compress:gzip',
  Gunzip: () => 'decompress:gzip',
  Deflate: () => 'compress:deflate',
  Inflate: () => 'decompress:deflate',
  DeflateRaw: () => 'compress:deflate-raw',
  InflateRaw: () => 'decompress:deflate-raw',
  Unzip: (input) => (input[0] === 0x1f ? 'decompress:gzip' : 'decompress:deflate'),
})) {
  function convert(data, options) {
    if (options?.dictionary || options?.info)
      throw new Error('the zlib options dictionary and info are not available in functions')
    const input = ArrayBuffer.isView(data)
      ? Buffer.from(data.buffer, data.byteOffset, data.byteLength)
      : Buffer.from(data)
    const output = Buffer.from(native(op(input), input.toBase64()), 'base64')
    if (output.length > options?.maxOutputLength)
      throw new RangeError(`the output exceeds maxOutputLength (${options.maxOutputLength} bytes)`)
    return output
  }

  function convertAsync(data, options, callback = options) {
    Promise.try(convert, data, options).then((output) => callback(null, output), callback)
  }

  class Codec extends Transform {
    #chunks = []
    #options
    constructor(options) {
      super()
      this.#options = options
    }
    _transform(chunk, encoding, callback) {
      this.#chunks.push(chunk)
      callback()
    }
    _flush(callback) {
      convertAsync(Buffer.concat(this.#chunks), this.#options, callback)
    }
  }

  const method = name[0].toLowerCase() + name.slice(1)
  exports[method] = convertAsync
  exports[`${method}Sync`] = convert
  exports[name] = Codec
  exports[`create${name}`] = (options) => new Codec(options)
}
