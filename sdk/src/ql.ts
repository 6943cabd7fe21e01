/**
 * A value that can be interpolated into a query. A `Date` matches both stored forms of a time: an
 * ISO 8601 string and milliseconds since the Unix epoch. An array becomes the list of `in`. An
 * entity represents its UUID.
 */
export type Value = Scalar | readonly Scalar[] | Ql | Pattern

type Scalar = string | number | bigint | boolean | Date | { readonly uuid: string }

/** A query or query fragment whose values are escaped. Create one with `ql`. */
export class Ql {
  // Prevents other objects with `text` from matching this type.
  declare protected readonly kind: 'query'

  /** @internal */
  constructor(
    readonly text: string,
    /**
     * Appends the fragment to a query. The encoding of a value depends on the text before it.
     * @internal
     */
    readonly appendTo: (query: string) => string = (query) => query + text,
  ) {}

  toString(): string {
    return this.text
  }
}

/** A string in which `*` matches any sequence of characters. Create one with `pattern`. */
export class Pattern {
  declare protected readonly kind: 'pattern'

  /** @internal */
  constructor(readonly text: string) {}
}

/**
 * Treats `*` in a string as a wildcard: ``items.find`name = ${pattern(prefix + '*')}` ``. In other
 * interpolated strings, `*` is a literal character.
 */
export function pattern(text: string): Pattern {
  return new Pattern(text)
}

/**
 * Quotes a property name, such as a column that the user has chosen:
 * ``items.find`order by ${property(column)}` ``.
 */
export function property(name: string): Ql {
  return new Ql(`"${name.replace(/[\\"]/g, '\\$&')}"`)
}

/**
 * Encodes an embedding of 2 to 4,096 numbers, to store it in a property or to search with it:
 * ``chunks.find`embedding near ${vector(numbers)}` ``. It keeps the direction with 8 bits for each
 * number, and discards the length. It throws a `TypeError` unless all numbers are finite and one is
 * not zero.
 */
export function vector(numbers: ArrayLike<number>): string {
  const list = typeof numbers === 'object' ? Array.from(numbers ?? []) : []
  if (list.length < 2 || list.length > 4096)
    throw new TypeError('vector requires an array of 2 to 4096 numbers')
  const largest = list.every(Number.isFinite) && Math.max(...list.map(Math.abs))
  if (!largest) throw new TypeError('A vector must have only finite numbers, and not only zeros')
  const bytes = list.map((n) => Math.round((n / largest) * 127) & 0xff)
  return btoa(String.fromCharCode(...bytes))
    .replace(/\+/g, '-')
    .replace(/\//g, '_')
    .replace(/=/g, '')
}

const quote = (text: string) => `'${text.replace(/[\\']/g, '\\$&')}'`

/**
 * Builds a query or query fragment and escapes the interpolated values:
 * ``ql`price < ${5} and name = ${name}` ``. Fragments can be nested:
 * ``ql`${open} order by price` ``. After `in`, a fragment that starts with `select` is a subquery.
 */
export function ql(strings: TemplateStringsArray, ...values: Value[]): Ql {
  if (!Array.isArray(strings?.raw))
    throw new TypeError(
      'The query must be a tagged template, without parentheses: find`price < ${5}`',
    )
  let template = '' // the literal parts, without the interpolated values
  for (const part of strings.raw.slice(0, values.length))
    if (/['"]/.test(withoutQuoted((template += part))))
      throw new TypeError('Remove the quotes around ${…}: values are quoted automatically')
  const appendTo = (query: string) =>
    strings.raw.reduce(
      (text, part, i) => (i < values.length ? appendValue(text + part, values[i]) : text + part),
      query,
    )
  return new Ql(appendTo('').trim(), appendTo)
}

/** Matches a property and an operator at the end of a query whose quoted parts are blanked out. */
const comparison =
  /(?<![\p{L}\p{Nd}_.-])([\p{L}_][\p{L}\p{Nd}_.-]*)(?:\s*([<>!=]?=|[<>])|\s+(eq|[lg]te?|(?:not\s+)?in))\s*$/iu

const uuidOrValue = (value: any) => (typeof value?.uuid === 'string' ? value.uuid : value)

/** Appends a value to a query, and rewrites the comparison if a literal cannot express the value. */
function appendValue(text: string, value: any): string {
  if (value instanceof Ql)
    return /^select\s/i.test(value.text) && /\sin\s*$/i.test(text)
      ? value.appendTo(text + '(') + ')'
      : value.appendTo(text)
  if (typeof value === 'object' && /\snear\s*$/i.test(text)) value = vector(value)
  value = Array.isArray(value) ? value.map(uuidOrValue) : uuidOrValue(value)
  if (value instanceof Pattern && /==\s*$/.test(text))
    throw new TypeError('The operator == has no wildcards; use = with a pattern')
  const hasStar = typeof value === 'string' && value.includes('*')
  if (!hasStar && ![value].flat().some((v) => v instanceof Date)) return text + literal(value)
  const {
    index,
    1: blanked,
    2: symbol,
    3: word,
  } = comparison.exec(withoutQuoted(text)) ?? ({ index: 0 } as RegExpExecArray)
  const before = text.slice(0, index)
  const name = text.slice(index, index + (blanked?.length ?? 0))
  const operator = symbol ?? word?.toLowerCase().replace('eq', '=')
  const isEquality = operator === '=' || operator === '!='
  // The operators = and != treat * as a wildcard, but "in" and == do not.
  if (hasStar && isEquality)
    return `${before}${name}${operator === '=' ? '' : ' not'} in (${quote(value)})`
  const isTimestamp = /^"?(created|modified)"?$/i.test(name) && !endsInsideAny(before)
  if (hasStar || !operator || isTimestamp) return text + literal(value)
  // The client stores a Date as a string, but many applications store milliseconds.
  const forms = [value].flat().flatMap((v) => (v instanceof Date ? [v, v.toJSON()] : [v]))
  if (Array.isArray(value)) return text + literal(forms)
  if (operator.endsWith('in')) throw new TypeError('The operator "in" requires an array')
  const [number, string] = forms.map(literal) as [string, string]
  if (isEquality || operator === '==') {
    const either = `(${name} = ${number} or ${name} = ${string})`
    return before + (operator === '!=' ? `(not ${either})` : either)
  }
  // ":" sorts after the digits. It replaces the sign of a year after 9999, and excludes words.
  const bound = string.replace("'+", "':") + (/^[>g]/.test(operator) ? ` and ${name} < ':'` : '')
  return `${before}(${name} ${operator} ${number} or ${name} ${operator} ${bound})`
}

/** Reports whether a query ends inside the parentheses of `any`, where all names are nested. */
function endsInsideAny(text: string): boolean {
  const open: string[] = []
  for (const [token] of withoutQuoted(text).matchAll(/(?<![\w.-])any\s*\(|[()]/gi))
    if (token === ')') open.pop()
    else open.push(token)
  return open.some((token) => token !== '(')
}

/** Replaces each string and quoted name with as many underscores as it has characters. */
const withoutQuoted = (text: string) =>
  text.replace(/'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"/gs, (quoted) => '_'.repeat(quoted.length))

/**
 * Splits a query into its final `limit` and the text before it.
 * @internal
 */
export function splitLimit(text: string) {
  const match = /(?:^|\s)limit\s+(\d+)$/i.exec(text)
  return { body: text.slice(0, match?.index).trim(), limit: match ? Number(match[1]) : undefined }
}

/**
 * Splits a query into its clauses. `body` is the text without the final `limit`, and `syntax` is the
 * body with its strings and quoted names blanked out.
 * @internal
 */
export function clausesOf(text: string) {
  const { body, limit } = splitLimit(text)
  const syntax = withoutQuoted(body)
  const orderBy = /(?<![\w.-])order\s+by\s/i.exec(syntax)
  const filter = body.slice(0, orderBy?.index).trim()
  const select = /^(select\s*(\*|\{.*?\}|[^\s,]+(\s*,\s*[^\s,]+)*)\s*)?(where\b)?/is.exec(syntax)!
  const isAggregate = /^select\s.*\b(count|sum|avg|min|max)\s*\(|\sgroup\s+by\s/is.test(syntax)
  const hasKeyword = /^(select|where)\b(?![.-])/i.test(syntax)
  const columns =
    hasKeyword && select[1] ? body.slice('select'.length, select[1].length).trim() : ''
  return {
    body,
    syntax,
    isAggregate,
    columns: isAggregate || columns === '*' ? '' : columns, // the select list of a query for entities
    filter, // the select list and the condition
    condition: filter.slice(hasKeyword ? select[0].length : 0).trim(),
    order: orderBy ? body.slice(orderBy.index + orderBy[0].length) : '',
    limit,
  }
}

function literal(value: unknown): string {
  if (Array.isArray(value) && !value.some((v) => v instanceof Pattern))
    return `(${value.map(literal).join(', ')})`
  if (value instanceof Ql) return value.text
  if (value instanceof Pattern) return quote(value.text)
  if (value instanceof Date) value = value.getTime()
  if (typeof value === 'string') return quote(value)
  if (typeof value === 'boolean' || typeof value === 'bigint' || Number.isFinite(value))
    return String(value)
  throw new TypeError(
    `Invalid query value ${value}: must be a string, finite number, bigint, boolean, Date, entity, array, ql fragment or pattern`,
  )
}
