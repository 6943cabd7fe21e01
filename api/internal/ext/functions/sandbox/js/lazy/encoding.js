// The Encoding Standard.

const encode = (text) => Uint8Array.fromBase64(host('$encode', `${text}`))
const withoutBOM = (text) => (text[0] === '\ufeff' ? text.slice(1) : text)
const decode = (bytes) => withoutBOM(host('$decode', bytes.toBase64()))

class TextEncoder {
  get encoding() {
    return 'utf-8'
  }
  encode(text = '') {
    return encode(text)
  }
  encodeInto(text, target) {
    const bytes = this.encode(text)
    let written = Math.min(bytes.length, target.length)
    while ((bytes[written] & 0xc0) === 0x80) written--
    target.set(bytes.subarray(0, written))
    return { read: host('$decode', bytes.subarray(0, written).toBase64()).length, written }
  }
}

class TextDecoder {
  #pending = []
  #started = false
  constructor(label = 'utf-8', options = undefined) {
    this.encoding = label === 'utf-8' ? label : host('$encoding', `${label}`, RangeError)
    this.fatal = !!options?.fatal
    this.ignoreBOM = !!options?.ignoreBOM
  }
  decode(data = new Uint8Array(), options = undefined) {
    const stream = !!options?.stream
    const bytes = new Uint8Array(this.#pending.length + bytesOf(data).length)
    bytes.set(this.#pending)
    bytes.set(bytesOf(data), this.#pending.length)
    this.#pending = []
    const text =
      this.encoding === 'utf-8' ? this.#decodeUTF8(bytes, stream) : this.#transcode(bytes, stream)
    const stripsBOM = !this.#started && !this.ignoreBOM && this.encoding.startsWith('utf')
    this.#started = stream && (this.#started || text !== '')
    return stripsBOM ? withoutBOM(text) : text
  }
  #transcode(bytes, stream) {
    if (stream && this.encoding === 'iso-2022-jp')
      throw new TypeError('iso-2022-jp cannot be streamed: decode the whole input in one call')
    const op = `$transcode:${this.encoding}${this.fatal ? ',fatal' : ''}${stream ? ',stream' : ''}`
    const result = host(op, bytes.toBase64(), TypeError)
    const comma = result.indexOf(',')
    this.#pending = bytes.slice(result.slice(0, comma))
    return result.slice(comma + 1)
  }
  #decodeUTF8(bytes, stream) {
    let end = bytes.length
    // Hold back an incomplete sequence. Its first byte is at least 0xc0, 0xe0 or 0xf0.
    for (let back = 1; stream && back <= 3; back++) {
      const byte = bytes[bytes.length - back]
      if (byte >= [0xc0, 0xe0, 0xf0][back - 1]) end -= back
      if ((byte & 0xc0) !== 0x80) break
    }
    this.#pending = bytes.slice(end)
    return host(
      this.fatal ? '$decode:fatal' : '$decode',
      bytes.subarray(0, end).toBase64(),
      TypeError,
    )
  }
}

tag(TextEncoder, TextDecoder)
return { TextEncoder, TextDecoder, encode, decode }
