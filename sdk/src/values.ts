// Reads and compares the values of entities as the server does; see index/flatten.go.
import { isUuid } from './json.js'

/** Matches text without the capital letters that are newer than the server's Unicode 15.0. */
const foldable =
  /[^\u1c89\ua7cb-\ua7ce\ua7d2\ua7d4\ua7da\ua7dc\u{10d50}-\u{10d65}\u{16ea0}-\u{16eb8}]+/gu

/** Converts each character to one lowercase character, regardless of its context. */
export function fold(text: string): string {
  if (!/[^ -~]/.test(text)) return text.toLowerCase()
  return text.replace(foldable, (part) => part.replace(/İ/g, 'i').replace(/Σ/g, 'σ').toLowerCase())
}

/** Replaces unpaired surrogates, which UTF-8 cannot hold. */
export const wellFormed = (text: string) => text.replace(/[\ud800-\udfff]/gu, '\ufffd')

/** Returns one character per UTF-8 byte of the folded text, because UTF-16 sorts differently. */
export const foldedBytes = (text: string) => unescape(encodeURIComponent(fold(wellFormed(text))))

const escapes: Record<string, string> = { b: '\b', t: '\t', n: '\n', f: '\f', r: '\r' }

/** Decodes a string or a quoted name of a query. It returns any other token unchanged. */
export function unquote(token: string): string {
  if (!/^['"]/.test(token)) return token
  return token
    .slice(1, -1)
    .replace(/\\(?:u([\da-f]{4})|([0-3]?[0-7]{1,2})|(.))/gi, (_, hex, octal, other) =>
      other
        ? (escapes[fold(other)] ?? other)
        : String.fromCharCode(parseInt(hex ?? octal, hex ? 16 : 8)),
    )
}

/** Reports whether an object has only two coordinates, which makes it a single value. */
function isPoint(object: object): boolean {
  return (
    /^lat(itude)?,(lng|lon|longitude)$/.test(Object.keys(object).map(fold).sort().join()) &&
    Object.values(object).every((value) => /^"?-?\d[\d.e+-]*"?$/i.test(JSON.stringify(value)))
  )
}

/** Reports whether a path equals `parent` or is nested in it. */
export const isWithin = (path: string, parent: string) =>
  path.startsWith(parent) && (path[parent.length] ?? '.') === '.'

/**
 * Returns the values at a folded path, including array elements. If `deep` is true, it returns the
 * values inside of objects instead of the objects, and includes arrays within arrays.
 */
export function valuesAt(object: object, path: string, deep = false, prefix = ''): any[] {
  const values = []
  for (const [name, member] of Object.entries(object)) {
    const at = prefix + fold(name)
    const isFound = deep ? isWithin(at, path) : at === path
    if (!isFound && !isWithin(path, at)) continue
    for (const value of Array.isArray(member) ? member : [member]) {
      if ((value ?? '') === '' || (Array.isArray(value) && !deep)) continue
      const isLeaf = typeof value !== 'object' || Array.isArray(value) || isPoint(value)
      if (isFound && (isLeaf || !deep)) values.push(value)
      else if (!isLeaf)
        for (const inner of valuesAt(value, path, deep, at + '.')) values.push(inner)
    }
  }
  return values
}

/** Returns the objects at a folded path. A location is a single value, so it has no members. */
export const objectsAt = (object: object, path: string): any[] =>
  valuesAt(object, path)
    .filter((value) => typeof value === 'object')
    .map((value) => (isPoint(value) ? {} : value))

export const rootOf = (path: string) => path.split('.')[0] || path

/** Reports whether a path continues after a UUID. Only the server knows if that is a reference. */
export function mayFollowReference(entity: object, path: string): boolean {
  return (
    path.includes('.') &&
    valuesAt(entity, rootOf(path)).some((value) => typeof value === 'string' && isUuid(value))
  )
}
