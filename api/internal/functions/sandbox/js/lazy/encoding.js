// The Encoding Standard.

class TextEncoder {
  get encoding() {
    return 'utf-8'
  }
  encode(text = '') {
    return Uint8Array.fromBase64(host('$encode', `${text}`))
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
  constructor(label = 'utf-8', { fatal = false, ignoreBOM = false } = {}) {
    if (!/^\s*(unicode-1-1-)?utf-?8\s*$/i.test(label))
      throw new RangeError(`encoding must be utf-8 (got ${label})`)
    Object.assign(this, { encoding: 'utf-8', fatal, ignoreBOM })
  }
  decode(data = new Uint8Array(), { stream = false } = {}) {
    const bytes = new Uint8Array(this.#pending.length + bytesOf(data).length)
    bytes.set(this.#pending)
    bytes.set(bytesOf(data), this.#pending.length)
    let end = bytes.length
    // Hold back an incomplete sequence. Its first byte is at least 0xc0, 0xe0 or 0xf0.
    for (let back = 1; stream && back <= 3; back++) {
      const byte = bytes[bytes.length - back]
      if (byte >= [0xc0, 0xe0, 0xf0][back - 1]) end -= back
      if ((byte & 0xc0) !== 0x80) break
    }
    this.#pending = bytes.slice(end)
    const text = host(
      this.fatal ? '$decode:fatal' : '$decode',
      bytes.subarray(0, end).toBase64(),
      TypeError,
    )
    const skip = !this.#started && !this.ignoreBOM && text[0] === '\ufeff'
    this.#started = stream && (this.#started || end > 0)
    return skip ? text.slice(1) : text
  }
}

return { TextEncoder, TextDecoder }
