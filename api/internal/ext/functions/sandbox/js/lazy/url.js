// URL and URLSearchParams. Go parses URLs.

const encodeForm = (text) =>
  encodeURIComponent(text)
    .replace(/[!'()~]/g, (c) => `%${c.charCodeAt(0).toString(16).toUpperCase()}`)
    .replaceAll('%20', '+')
const decodeForm = (text) =>
  text
    .replaceAll('+', ' ')
    .replace(/(%[0-9a-f]{2})+/gi, (run) =>
      host('$decode', Uint8Array.fromHex(run.replaceAll('%', '')).toBase64()),
    )

function parseForm(text) {
  const fields = wellFormed(text).replace(/^\?/, '').split('&').filter(Boolean)
  return fields.map((field) => {
    const [name, ...value] = field.split('=')
    return [decodeForm(name), decodeForm(value.join('='))]
  })
}

// linkParams replaces the pairs of a URLSearchParams and sets the function that receives changes.
let linkParams

class URLSearchParams {
  #pairs
  #onChange
  static {
    linkParams = (params, search, onChange) => {
      params.#pairs = parseForm(search)
      params.#onChange = onChange
    }
  }
  constructor(init = '') {
    if (typeof init !== 'object' || init === null) this.#pairs = parseForm(init)
    else
      this.#pairs = Array.from(init[Symbol.iterator] ? init : Object.entries(init), (pair) =>
        [...pair].map(wellFormed),
      )
    if (this.#pairs.some((pair) => pair.length !== 2))
      throw new TypeError('each pair must have a name and a value')
  }
  #changed() {
    this.#onChange?.(this.toString())
  }
  #matcher(name, value) {
    name = wellFormed(name)
    return (pair) => pair[0] === name && (value === undefined || pair[1] === wellFormed(value))
  }
  get size() {
    return this.#pairs.length
  }
  get(name) {
    return this.#pairs.find(this.#matcher(name))?.[1] ?? null
  }
  getAll(name) {
    return this.#pairs.filter(this.#matcher(name)).map((pair) => pair[1])
  }
  has(name, value) {
    return this.#pairs.some(this.#matcher(name, value))
  }
  append(name, value) {
    this.#pairs.push([wellFormed(name), wellFormed(value)])
    this.#changed()
  }
  delete(name, value) {
    const matches = this.#matcher(name, value)
    this.#pairs = this.#pairs.filter((pair) => !matches(pair))
    this.#changed()
  }
  set(name, value) {
    const first = this.#pairs.find(this.#matcher(name))
    if (!first) return this.append(name, value)
    first[1] = wellFormed(value)
    this.#pairs = this.#pairs.filter((pair) => pair === first || pair[0] !== first[0])
    this.#changed()
  }
  sort() {
    this.#pairs.sort(([a], [b]) => (a > b) - (a < b))
    this.#changed()
  }
  *entries() {
    for (let i = 0; i < this.#pairs.length; i++) yield [...this.#pairs[i]]
  }
  toString() {
    return this.#pairs.map((pair) => pair.map(encodeForm).join('=')).join('&')
  }
}

const parseURL = (component, ...args) =>
  JSON.parse(host(`$url:${component}`, JSON.stringify(args.map(wellFormed)), TypeError))

class URL {
  #parts
  #params
  static {
    for (const name of [
      'href',
      'protocol',
      'username',
      'password',
      'host',
      'hostname',
      'port',
      'pathname',
      'search',
      'hash',
    ]) {
      Object.defineProperty(this.prototype, name, {
        enumerable: true,
        configurable: true,
        get() {
          return this.#parts[name]
        },
        set(value) {
          this.#parts = name === 'href' ? parseURL('', value) : parseURL(name, this.href, value)
          if (this.#params) this.#link()
        },
      })
    }
  }
  static parse(url, base) {
    try {
      return new URL(url, base)
    } catch {
      return null
    }
  }
  static canParse(url, base) {
    return URL.parse(url, base) !== null
  }
  constructor(url, base) {
    this.#parts = base === undefined ? parseURL('', url) : parseURL('', base, url)
  }
  #link() {
    linkParams(
      this.#params,
      this.search,
      (search) => (this.#parts = parseURL('search', this.href, search)),
    )
  }
  get searchParams() {
    if (!this.#params) {
      this.#params = new URLSearchParams()
      this.#link()
    }
    return this.#params
  }
  get origin() {
    if (this.protocol === 'blob:' && /^https?:/.test(this.pathname))
      return URL.parse(this.pathname)?.origin ?? 'null'
    return /^(https?|wss?|ftp):$/.test(this.protocol) ? `${this.protocol}//${this.host}` : 'null'
  }
  toString() {
    return this.href
  }
  toJSON() {
    return this.href
  }
}

require('pairs').makeIterable(URLSearchParams)
tag(URL, URLSearchParams)
return { URL, URLSearchParams }
