// Indexes the sections of the documentation, and ranks them for a query. Titles count far more than
// text, so that rewording a page rarely changes the order.

const stopWords = new Set('a an and are can do does how i in is it my of the to what'.split(' '))

/**
 * Words and pairs of words that readers know from other products, and the terms that the
 * documentation uses for them. A single word also matches itself, with a lower score.
 */
const synonyms = {
  '2fa': ['two factor'],
  android: ['kotlin'],
  auth: ['authentication'],
  column: ['property'],
  cron: ['scheduled job'],
  document: ['entity'],
  'environment variable': ['configuration', 'environment variable'],
  field: ['property'],
  'foreign key': ['references'],
  image: ['thumbnail', 'photo'],
  ios: ['swift'],
  join: ['relations'],
  k8s: ['kubernetes'],
  'log in': ['sign in'],
  'log out': ['sign out'],
  login: ['sign in'],
  logout: ['sign out'],
  'magic link': ['emailed code'],
  mfa: ['two factor'],
  'next js': ['server side rendering', 'next js'],
  picture: ['thumbnail', 'photo'],
  'real time': ['realtime'],
  record: ['entity'],
  remove: ['delete'],
  rls: ['row level security'],
  signin: ['sign in'],
  signup: ['sign up'],
  sse: ['server sent events'],
  ssl: ['https'],
  sso: ['openid connect'],
  stripe: ['payment'],
  table: ['collection'],
  tls: ['https'],
  trigger: ['hook'],
  websocket: ['realtime'],
}

/** Removes common English endings, so that "deleting files" matches "delete a file". */
const stem = (word) => word.replace(/(?<=...)(ies|ing|ed|es|e|y|(?<!s)s)$/, '')
const termOf = (word) => (stopWords.has(word) ? null : stem(word))
const tokenize = (text) => text.toLowerCase().match(/[\p{L}\p{N}]+/gu) ?? []
const termsOf = (text) => tokenize(text).map(termOf).filter(Boolean)

const keyOf = (phrase) => tokenize(phrase).map(stem).join(' ')
const synonymsByKey = new Map(Object.entries(synonyms).map(([key, terms]) => [keyOf(key), terms]))

/** Prefers guides to the pages that mention every subject briefly. */
function weightOf(id) {
  if (id.startsWith('/docs/guides/')) return 1
  if (id.startsWith('/docs/operations/')) return 0.85
  if (/changelog|known-issues|glossary|contributing|design|bench/i.test(id.split('#')[0]))
    return 0.25
  return 0.6
}

/** Returns an index of the sections in search.json. */
export async function createIndex(MiniSearch, sections) {
  const index = new MiniSearch({
    fields: ['label', 'page', 'title', 'text'],
    storeFields: ['group', 'page', 'title', 'text'],
    tokenize,
    processTerm: termOf,
    searchOptions: {
      boost: { label: 2, title: 4, page: 1.5 },
      boostDocument: weightOf,
    },
  })
  await index.addAllAsync(sections, { chunkSize: 100 })
  return index
}

/** Returns a MiniSearch query for each word of a text, or for a pair of words that has synonyms. */
function parseQuery(text) {
  const words = tokenize(text)
  const queries = []
  while (words.length) {
    const isPair = words.length > 1 && synonymsByKey.has(keyOf(words.slice(0, 2).join(' ')))
    const phrase = words.splice(0, isPair ? 2 : 1).join(' ')
    if (stopWords.has(phrase)) continue
    const terms = synonymsByKey.get(keyOf(phrase)) ?? []
    const typed = {
      queries: [phrase],
      prefix: words.length === 0, // The reader may still be typing the last word.
      boostTerm: () => (terms.length ? 0.3 : 1),
    }
    const others = terms.map((term) => ({ queries: [term], combineWith: 'AND', fuzzy: false }))
    queries.push({ combineWith: 'OR', queries: isPair ? others : [typed, ...others] })
  }
  return queries
}

/** Returns the best sections for a query. It tolerates typos only if nothing matches exactly. */
export function bestMatches(index, query) {
  const queries = parseQuery(query)
  const phrase = ` ${termsOf(query).join(' ')} `
  const hasPhrase = (text) => queries.length > 1 && ` ${termsOf(text).join(' ')} `.includes(phrase)
  const bonus = ({ title, text }) => (hasPhrase(title) ? 2 : hasPhrase(text) ? 1.5 : 1)
  for (const options of [{}, { fuzzy: 0.3 }, { combineWith: 'OR' }]) {
    const hits = index.search({ combineWith: 'AND', queries, ...options }).slice(0, 100)
    for (const hit of hits) hit.score *= bonus(hit)
    if (hits.length) return rankByPage(hits).slice(0, 20)
  }
  return []
}

/**
 * Keeps the three best sections of each page. The first also gets a part of the others' scores,
 * because the page about a subject mentions it in several sections.
 */
function rankByPage(hits) {
  const byScore = (a, b) => b.score - a.score
  const pages = new Map()
  for (const hit of hits.sort(byScore)) pages.set(hit.page, [...(pages.get(hit.page) ?? []), hit])
  const kept = [...pages.values()].map((sections) => sections.slice(0, 3))
  for (const [best, ...others] of kept) for (const { score } of others) best.score += score / 3
  return kept.flat().sort(byScore)
}
