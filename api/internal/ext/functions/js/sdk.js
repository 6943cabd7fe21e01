// Generated from sdk/src by `make client`. Do not edit.

// src/ql.ts
var Ql = class {
  /** @internal */
  constructor(text, appendTo = (query) => query + text) {
    this.text = text;
    this.appendTo = appendTo;
  }
  text;
  appendTo;
  toString() {
    return this.text;
  }
};
var Pattern = class {
  /** @internal */
  constructor(text) {
    this.text = text;
  }
  text;
};
function pattern(text) {
  return new Pattern(text);
}
function property(name) {
  return new Ql(`"${name.replace(/[\\"]/g, "\\$&")}"`);
}
function vector(numbers) {
  const list = typeof numbers === "object" ? Array.from(numbers ?? []) : [];
  if (list.length < 2 || list.length > 4096)
    throw new TypeError("vector requires an array of 2 to 4096 numbers");
  const largest = list.every(Number.isFinite) && Math.max(...list.map(Math.abs));
  if (!largest) throw new TypeError("A vector must have only finite numbers, and not only zeros");
  const bytes = list.map((n) => Math.round(n / largest * 127) & 255);
  return btoa(String.fromCharCode(...bytes)).replace(/\+/g, "-").replace(/\//g, "_").replace(/=/g, "");
}
var quote = (text) => `'${text.replace(/[\\']/g, "\\$&")}'`;
function ql(strings, ...values) {
  if (!Array.isArray(strings?.raw))
    throw new TypeError(
      "The query must be a tagged template, without parentheses: find`price < ${5}`"
    );
  let template = "";
  for (const part of strings.raw.slice(0, values.length))
    if (/['"]/.test(withoutQuoted(template += part)))
      throw new TypeError("Remove the quotes around ${\u2026}: values are quoted automatically");
  const appendTo = (query) => strings.raw.reduce(
    (text, part, i) => i < values.length ? appendValue(text + part, values[i]) : text + part,
    query
  );
  return new Ql(appendTo("").trim(), appendTo);
}
var comparison = /(?<![\p{L}\p{Nd}_.-])([\p{L}_][\p{L}\p{Nd}_.-]*)(?:\s*([<>!=]?=|[<>])|\s+(eq|[lg]te?|(?:not\s+)?in))\s*$/iu;
var uuidOrValue = (value) => typeof value?.uuid === "string" ? value.uuid : value;
function appendValue(text, value) {
  if (value instanceof Ql)
    return /^select\s/i.test(value.text) && /\sin\s*$/i.test(text) ? value.appendTo(text + "(") + ")" : value.appendTo(text);
  if (typeof value === "object" && /\snear\s*$/i.test(text)) value = vector(value);
  value = Array.isArray(value) ? value.map(uuidOrValue) : uuidOrValue(value);
  if (value instanceof Pattern && /==\s*$/.test(text))
    throw new TypeError("The operator == has no wildcards; use = with a pattern");
  const hasStar = typeof value === "string" && value.includes("*");
  if (!hasStar && ![value].flat().some((v) => v instanceof Date)) return text + literal(value);
  const {
    index,
    1: blanked,
    2: symbol,
    3: word
  } = comparison.exec(withoutQuoted(text)) ?? { index: 0 };
  const before = text.slice(0, index);
  const name = text.slice(index, index + (blanked?.length ?? 0));
  const operator = symbol ?? word?.toLowerCase().replace("eq", "=");
  const isEquality = operator === "=" || operator === "!=";
  if (hasStar && isEquality)
    return `${before}${name}${operator === "=" ? "" : " not"} in (${quote(value)})`;
  const isTimestamp = /^"?(created|modified)"?$/i.test(name) && !endsInsideAny(before);
  if (hasStar || !operator || isTimestamp) return text + literal(value);
  const forms = [value].flat().flatMap((v) => v instanceof Date ? [v, v.toJSON()] : [v]);
  if (Array.isArray(value)) return text + literal(forms);
  if (operator.endsWith("in")) throw new TypeError('The operator "in" requires an array');
  const [number, string] = forms.map(literal);
  if (isEquality || operator === "==") {
    const either = `(${name} = ${number} or ${name} = ${string})`;
    return before + (operator === "!=" ? `(not ${either})` : either);
  }
  const bound = string.replace("'+", "':") + (/^[>g]/.test(operator) ? ` and ${name} < ':'` : "");
  return `${before}(${name} ${operator} ${number} or ${name} ${operator} ${bound})`;
}
function endsInsideAny(text) {
  const open = [];
  for (const [token] of withoutQuoted(text).matchAll(/(?<![\w.-])any\s*\(|[()]/gi))
    if (token === ")") open.pop();
    else open.push(token);
  return open.some((token) => token !== "(");
}
var withoutQuoted = (text) => text.replace(/'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"/gs, (quoted) => "_".repeat(quoted.length));
function splitLimit(text) {
  const match = /(?:^|\s)limit\s+(\d+)$/i.exec(text);
  return { body: text.slice(0, match?.index).trim(), limit: match ? Number(match[1]) : void 0 };
}
function clausesOf(text) {
  const { body, limit } = splitLimit(text);
  const syntax = withoutQuoted(body);
  const orderBy = /(?<![\w.-])order\s+by\s/i.exec(syntax);
  const filter = body.slice(0, orderBy?.index).trim();
  const select = /^(select\s*(\*|\{.*?\}|[^\s,]+(\s*,\s*[^\s,]+)*)\s*)?(where\b)?/is.exec(syntax);
  const isAggregate = /^select\s.*\b(count|sum|avg|min|max)\s*\(|\sgroup\s+by\s/is.test(syntax);
  const hasKeyword = /^(select|where)\b(?![.-])/i.test(syntax);
  const columns = hasKeyword && select[1] ? body.slice("select".length, select[1].length).trim() : "";
  return {
    body,
    syntax,
    isAggregate,
    columns: isAggregate || columns === "*" ? "" : columns,
    // the select list of a query for entities
    filter,
    // the select list and the condition
    condition: filter.slice(hasKeyword ? select[0].length : 0).trim(),
    order: orderBy ? body.slice(orderBy.index + orderBy[0].length) : "",
    limit
  };
}
function literal(value) {
  if (Array.isArray(value) && !value.some((v) => v instanceof Pattern))
    return `(${value.map(literal).join(", ")})`;
  if (value instanceof Ql) return value.text;
  if (value instanceof Pattern) return quote(value.text);
  if (value instanceof Date) value = value.getTime();
  if (typeof value === "string") return quote(value);
  if (typeof value === "boolean" || typeof value === "bigint" || Number.isFinite(value))
    return String(value);
  throw new TypeError(
    `Invalid query value ${value}: must be a string, finite number, bigint, boolean, Date, entity, array, ql fragment or pattern`
  );
}

// omitted:unused
function InvalidError(code, message) {
  return new Error(message);
}
var comparator;
var sortKeys;
var projection;
var widen;
var rootOf;

// src/json.ts
function encodeJson(body) {
  return JSON.stringify(body, function(key, value) {
    if (typeof value === "string" || typeof value === "boolean" || Number.isFinite(value))
      return value;
    const kind = Object.prototype.toString.call(value).slice(8, -1);
    let problem;
    if (value === null && this[key] instanceof Date) problem = "an invalid Date";
    else if (typeof value === "number") problem = String(value);
    else if (value === void 0) problem = Array.isArray(this) ? "undefined" : void 0;
    else if (kind !== "Object" && !/^(Array|String|Number|Boolean|Null|Module)$/.test(kind))
      problem = kind;
    if (problem)
      throw new TypeError(
        `Invalid ${key ? `value of "${key}"` : "body"}: JSON cannot hold ${problem}`
      );
    return value;
  });
}
function isUuid(text) {
  return /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(text);
}
var systemProperties = ["uuid", "type", "created", "modified", "metadata", "file-metadata"];
function entityBody(input, target) {
  const body = JSON.parse(encodeJson(input) ?? "null");
  if (!body || typeof body !== "object" || Array.isArray(body))
    throw new TypeError("Invalid properties: must be an object");
  const known = typeof target === "string" ? { uuid: target } : target ?? {};
  const isCopy = typeof body.metadata?.etag === "string" && typeof body.metadata.path === "string" || isUuid(body.uuid) && typeof body.created === "number" && typeof body.modified === "number";
  for (const [name, value] of Object.entries(body)) {
    if (!systemProperties.includes(name) || value === null || value === known[name]) continue;
    const changesType = name === "type" && value && known.type && known.uuid === body.uuid;
    if (!isCopy || changesType)
      throw new TypeError(
        `Property "${name}" is set by the server and cannot be written; ` + (name === "uuid" ? "use upsert(uuid, \u2026) to choose a UUID" : "use another name")
      );
  }
  return body;
}

// src/collection.ts
function checkOptions(options, known = []) {
  if (typeof options !== "object") return;
  for (const name in options)
    if (!["signal", "idempotencyKey", "mfaCode", ...known].includes(name))
      throw new TypeError(`Unknown option "${name}": use find\`\u2026\` to filter or sort`);
}
function sendRead(read, message, path = read.query.path) {
  const { app } = read.query;
  return app.queue?.read(path, message, read) ?? app.send("GET", path, message);
}
var Aggregate = class {
  /** @internal */
  constructor(app, path, text) {
    this.app = app;
    this.path = path;
    this.text = text;
  }
  app;
  path;
  text;
  /**
   * Returns the rows. Throws an `InvalidError` if there are more than 1,000, unless the query ends
   * with a `limit`.
   */
  async rows(options = {}) {
    checkOptions(options);
    const { signal } = options;
    const query = { ql: this.text, strict: "true" };
    const { rows, more } = await sendRead({ query: this }, { signal, query });
    if (!rows) throw new TypeError("The query must select count(*), sum, avg, min or max");
    if (more && !splitLimit(this.text).limit)
      throw new InvalidError("query_too_costly", "More than 1,000 rows: add a limit", 400);
    return rows;
  }
  /** Like `Query.live`, but calls `callback` with the rows initially and whenever they change. */
  live(callback, onError) {
    return this.app.feed.add(this.path, this.text, true, callback, onError);
  }
};
var Query = class _Query {
  /** @internal */
  constructor(app, path, text = "", expansions = "") {
    this.app = app;
    this.path = path;
    this.text = text;
    this.expansions = expansions;
  }
  app;
  path;
  text;
  expansions;
  /**
   * Sorts entities in the query's order, if the client can compute it, and applies the limit.
   * @internal
   */
  arrange(entities) {
    const order = comparator(this.text, entities) ?? (() => 0);
    return entities.sort(order).slice(0, splitLimit(this.text).limit);
  }
  /**
   * Returns a query that also selects the properties that the client needs to apply writes.
   * @internal
   */
  widen() {
    const { app, path, text, expansions } = this;
    const paths = [
      ...(sortKeys(text) ?? []).map((key) => key.path),
      ...app.queue?.pathsOf(text) ?? []
    ];
    return new _Query(app, path, widen(text, paths.map(rootOf)), expansions);
  }
  /**
   * Returns a function that removes the properties that `widen` adds.
   * @internal
   */
  projection() {
    return projection(this.text);
  }
  /**
   * Reports whether an entity is among the results.
   * @internal
   */
  async includes(uuid, signal) {
    const { condition, limit } = clausesOf(this.text);
    const text = limit ? this.text : `${condition && `(${condition}) and `}${ql`uuid = ${uuid}`}`;
    const results = await new _Query(this.app, this.path, text).all({ signal });
    return results.some((entity) => entity.uuid === uuid);
  }
  /**
   * Returns a query for at most `count` results. For `page`, it only bounds the page's
   * size. The limit makes `live` keep only the first `count` results, which must then be at most 256.
   */
  limit(count) {
    if (!Number.isSafeInteger(count) || count < 1)
      throw new TypeError(`Invalid limit ${count}: must be a positive integer`);
    const text = `${splitLimit(this.text).body} limit ${count}`.trim();
    return new _Query(this.app, this.path, text, this.expansions);
  }
  /**
   * Returns a query whose results include related entities under `metadata.expand`:
   * `expand('author', 'labels@tags', 'comments:issue(limit 5).author')`.
   */
  expand(...paths) {
    const expansions = [this.expansions, ...paths].filter(String).join();
    return new _Query(this.app, this.path, this.text, expansions);
  }
  /** Iterates over all results, fetching one page at a time. */
  async *[Symbol.asyncIterator]() {
    let left = splitLimit(this.text).limit ?? Infinity;
    let cursor;
    do {
      const page = await this.page({
        limit: Math.min(left, 100),
        cursor,
        hidesStatus: true,
        once: true
      });
      yield* page.entities;
      left -= page.entities.length;
      cursor = page.cursor;
    } while (cursor && left > 0);
  }
  /** Returns the first result, or `undefined` if there are no results. */
  async first(options) {
    return (await this.take(1, options))[0];
  }
  /** Returns up to `count` results. */
  async take(count, options) {
    checkOptions(options);
    if (count === 0) return [];
    return (await this.page({ ...options, limit: count ?? NaN, hidesStatus: true })).entities;
  }
  /** Fetches every page and returns all results. */
  all(options) {
    return this.take(Infinity, options);
  }
  async page({ signal, expand, hidesStatus, ...options } = {}) {
    checkOptions(options, ["limit", "cursor", "offset", "total", "once"]);
    const read = { query: expand ? this.expand(...[expand].flat()) : this, hidesStatus };
    const { expansions } = read.query;
    const { body, limit: most } = splitLimit(this.text);
    const limit = Math.min(options.limit ?? most ?? 20, most ?? Infinity);
    if (!(limit > 0)) throw new TypeError(`Invalid limit ${limit}: must be a positive number`);
    const page = { entities: [], cursor: options.cursor, total: void 0 };
    do {
      const total = options.total && page.total === void 0 ? "true" : void 0;
      const offset = page.cursor || options.offset === 0 ? void 0 : options.offset;
      const query = { ql: body, strict: "true", expand: expansions, total, offset };
      const response = await sendRead(read, {
        signal,
        query: {
          ...query,
          limit: Math.min(Math.ceil(limit) - page.entities.length, 1e3),
          cursor: page.cursor
        }
      });
      if (response.rows) throw new TypeError("Use aggregate instead of find for this query");
      page.entities.push(...response.entities);
      page.cursor = response.cursor;
      page.total ??= response.total;
      Object.assign(page, response.local);
    } while (!options.once && page.cursor && page.entities.length < limit);
    return page;
  }
  /** Returns the number of matching entities that the caller can read, up to the query's limit. */
  async count(options) {
    const [row] = await this.counting().rows(options);
    return Math.min(row.count, splitLimit(this.text).limit ?? Infinity);
  }
  /** Like `live`, but calls `callback` with the result of `count`. */
  liveCount(callback, onError) {
    const most = splitLimit(this.text).limit ?? Infinity;
    return this.counting().live(([row]) => callback(Math.min(row.count, most)), onError);
  }
  counting() {
    const { condition } = clausesOf(this.text);
    return new Aggregate(
      this.app,
      this.path,
      "select count(*)" + (condition && " where " + condition)
    );
  }
  /**
   * Subscribes to realtime updates. Calls `callback` with the complete, sorted results initially
   * and after every change by any client. The subscription resumes after a disconnect.
   *
   * With a limit, only the first results are loaded and kept up to date. A query that is sorted by
   * relevance, `near` or `collate` requires a limit, and so does `expand`. The order cannot follow a
   * reference.
   *
   * `onError` is called if the server rejects the query, which cancels the subscription, and if
   * `callback` throws. It receives an `UnavailableError` once if the client has been unable to
   * connect for `retryTimeout`; the client keeps trying, and calls `callback` when it succeeds. By
   * default, errors are logged to the console. Returns a function that unsubscribes.
   */
  live(callback, onError) {
    return this.app.feed.add(this.path, this.text, false, callback, onError, this.expansions);
  }
};
export {
  Aggregate,
  Ql,
  Query,
  entityBody,
  pattern,
  property,
  ql,
  vector
};
