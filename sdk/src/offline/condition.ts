// Evaluates the conditions of strict queries. The server's evaluator is package query/cond, and both
// run the vectors in its testdata directory.
import type { Entity } from '../index.js'
import { isUuid } from '../json.js'
import {
  fold,
  foldedBytes,
  mayFollowReference,
  objectsAt,
  rootOf,
  unquote,
  valuesAt,
  wellFormed,
} from '../values.js'

/** Returns `undefined` if only the server can decide whether the entity matches. */
export type Test = (entity: Entity) => boolean | undefined

type Scalar = string | number | boolean

const unknown: Test = () => undefined

const tokenPattern = new RegExp(
  [
    /[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}(?![\w.-])/,
    /[\p{L}_][\p{L}\p{Nd}_.-]*/u,
    /-?(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?/,
    /'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"/,
    /[<>!=]=|&&|\|\||\S/,
  ]
    .map(({ source }) => source)
    .join('|'),
  'giu',
)

const aliases = new Map(
  Object.entries({ eq: '=', lt: '<', lte: '<=', gt: '>', gte: '>=', '&&': 'and', '||': 'or' }),
)

/**
 * Compiles a condition, and lists the paths that its test reads. A condition that cannot be parsed is
 * unknown, because the server may support more syntax and reports the errors.
 */
export function compile(condition: string): { test: Test; paths: string[] } {
  const parser = new Parser(condition.match(tokenPattern) ?? ['true'])
  try {
    const test = parser.disjunction()
    parser.expect('')
    return { test, paths: parser.paths }
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error
    return { test: unknown, paths: [] }
  }
}

/** A recursive descent parser with the productions of query/ql/parser.go. */
class Parser {
  readonly paths: string[] = []
  private position = 0
  /** The number of `any` operators that enclose the current token. */
  private level = 0

  constructor(private readonly tokens: string[]) {}

  /** Returns the canonical form of the current token, which is empty at the end. */
  private peek(): string {
    const token = fold(this.tokens[this.position] ?? '')
    return aliases.get(token) ?? token
  }

  private take(): string {
    const token = this.tokens[this.position++]
    if (!token) throw new SyntaxError('Incomplete condition')
    return token
  }

  private accept(token: string): boolean {
    const isNext = this.peek() === token
    if (isNext) this.position++
    return isNext
  }

  expect(token: string): void {
    if (!this.accept(token)) throw new SyntaxError(`Unexpected "${this.peek()}"`)
  }

  private list<T>(separator: string, parse: () => T): T[] {
    const items = [parse()]
    while (this.accept(separator)) items.push(parse())
    return items
  }

  disjunction(): Test {
    const conjunction = () => not(anyOf(this.list('and', () => not(this.primary()))))
    return anyOf(this.list('or', conjunction))
  }

  private primary(): Test {
    if (this.accept('not')) return not(this.primary())
    if (this.accept('true')) return () => true
    if (this.accept('false')) return () => false
    if (this.accept('(')) {
      const test = this.disjunction()
      this.expect(')')
      return test
    }
    const name = this.take()
    if (!/^["\p{L}_]/u.test(name)) throw new SyntaxError(`Invalid property ${name}`)
    const path = fold(unquote(name))
    if (path === 'search' && this.accept('(')) return this.skipGroup()
    const test = this.predicate(path)
    // An object in an entity has neither references nor built-in properties.
    if (this.level) return test
    if (test === unknown || rootOf(path) === 'metadata') return unknown
    this.paths.push(path)
    // A placeholder has no type yet.
    return (entity) =>
      mayFollowReference(entity, path) || (path === 'type' && !entity.type)
        ? undefined
        : test(entity)
  }

  private predicate(path: string): Test {
    const operator = this.peek()
    this.take()
    switch (operator) {
      case '=':
      case '==':
      case '<':
      case '<=':
      case '>':
      case '>=':
        return comparison(path, operator, this.value())
      case '!=':
        return not(comparison(path, '=', this.value()))
      case 'in':
        return this.membership(path)
      case 'not':
        this.expect('in')
        return not(this.membership(path))
      case 'is': {
        const isNull: Test = (entity) => !valuesAt(entity, path, true).length
        const isNegated = this.accept('not')
        this.expect('null')
        return isNegated ? not(isNull) : isNull
      }
      case 'any':
        return this.element(path)
      case 'contains':
        this.value()
        return unknown
      case 'near':
        this.value()
        this.accept('approximately')
        return unknown
      case 'within':
        this.value()
        this.expect('of')
        this.list(',', () => this.value())
        return unknown
    }
    throw new SyntaxError(`Invalid operator ${operator}`)
  }

  private element(path: string): Test {
    if (++this.level > 2) throw new SyntaxError('Too many levels of any')
    this.expect('(')
    const test = this.disjunction()
    this.expect(')')
    this.level--
    return (entity) => someOf(objectsAt(entity, path).map(test))
  }

  private membership(path: string): Test {
    this.expect('(')
    if (this.accept('select')) return this.skipGroup()
    if (this.accept(')')) return () => false
    const tests = this.list(',', () => comparison(path, 'in', this.value()))
    this.expect(')')
    return anyOf(tests)
  }

  /** Skips the rest of a search or a subquery, including its closing parenthesis. */
  private skipGroup(): Test {
    while (!this.accept(')')) if (this.take() === '(') this.skipGroup()
    return unknown
  }

  private value(): Literal {
    if (this.accept('true')) return { value: true }
    if (this.accept('false')) return { value: false }
    const token = this.take()
    if (/^'./s.test(token)) return { value: wellFormed(unquote(token)), isQuoted: true }
    if (isUuid(token)) return { value: token }
    if (Number.isFinite(Number(token))) return { value: Number(token) }
    throw new SyntaxError(`Invalid value ${token}`)
  }
}

interface Literal {
  value: Scalar
  /** Distinguishes a string from a UUID, whose case is never significant. */
  isQuoted?: boolean
}

function not(test: Test): Test {
  return (entity) => {
    const result = test(entity)
    return result === undefined ? undefined : !result
  }
}

function someOf(results: (boolean | undefined)[]): boolean | undefined {
  return results.includes(true) || (results.includes(undefined) ? undefined : false)
}

function anyOf(tests: Test[]): Test {
  return (entity) => someOf(tests.map((test) => test(entity)))
}

/**
 * Reports whether a value is a time that the server stores in another form if the collection's schema
 * declares it. The client does not have the schema.
 */
function mayBeConverted(value: unknown): boolean {
  return (
    typeof value === 'string' &&
    /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/i.test(value) &&
    !/T\d\d:\d\d:[0-5]\d\.\d{3}Z$/.test(value)
  )
}

function comparison(path: string, operator: string, { value: operand, isQuoted }: Literal): Test {
  const keyOf = (value: Scalar) => (typeof value === 'string' ? foldedBytes(value) : value)
  const right = keyOf(operand)
  const isPattern = operator === '=' && String(operand).includes('*')
  const matches = isPattern && compilePattern(fold(String(operand)))
  const satisfies = (value: any) => {
    if (typeof value !== typeof operand) return false
    if (mayBeConverted(operand) || mayBeConverted(value)) return undefined
    if (matches) return matches(fold(wellFormed(value)))
    if (operator === '==' && isQuoted) return wellFormed(value) === operand
    const left = keyOf(value)
    if (left !== right) return operator[0] === (left < right ? '<' : '>')
    // The server distinguishes 64-bit integers that JavaScript rounds to the same number.
    if (typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER) return undefined
    return operator !== '<' && operator !== '>'
  }
  return (entity) => someOf(valuesAt(entity, path).map(satisfies))
}

/** Finds the parts between the asterisks one by one, because a single expression would backtrack. */
function compilePattern(pattern: string): (text: string) => boolean {
  const source = pattern.replace(/[$()+./[\\\]^{|}]/g, '\\$&').replace(/\?/g, '.')
  const parts = `^${source}$`.split('*').map((part) => new RegExp(part, 'gsu'))
  return (text) => {
    let position = 0
    return parts.every((part) => {
      part.lastIndex = position
      const isFound = part.test(text)
      position = part.lastIndex
      return isFound
    })
  }
}
