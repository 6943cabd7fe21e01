// @trellisdb/client. Generated from sdk/src. Do not edit.
/*! Includes eventsource-parser:

MIT License

Copyright (c) 2026 Espen Hovlandsdal <espen@hovlandsdal.com>

Permission is hereby granted, free of charge, to any person obtaining a copy
of this software and associated documentation files (the "Software"), to deal
in the Software without restriction, including without limitation the rights
to use, copy, modify, merge, publish, distribute, sublicense, and/or sell
copies of the Software, and to permit persons to whom the Software is
furnished to do so, subject to the following conditions:

The above copyright notice and this permission notice shall be included in all
copies or substantial portions of the Software.

THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR
IMPLIED, INCLUDING BUT NOT LIMITED TO THE WARRANTIES OF MERCHANTABILITY,
FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT. IN NO EVENT SHALL THE
AUTHORS OR COPYRIGHT HOLDERS BE LIABLE FOR ANY CLAIM, DAMAGES OR OTHER
LIABILITY, WHETHER IN AN ACTION OF CONTRACT, TORT OR OTHERWISE, ARISING FROM,
OUT OF OR IN CONNECTION WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS IN THE
SOFTWARE.
*/
var __defProp = Object.defineProperty;
var __defNormalProp = (obj, key, value) => key in obj ? __defProp(obj, key, { enumerable: true, configurable: true, writable: true, value }) : obj[key] = value;
var __publicField = (obj, key, value) => __defNormalProp(obj, typeof key !== "symbol" ? key + "" : key, value);

// src/errors.ts
var TrellisError = class extends Error {
  constructor(code, message, status = 0, operation, retryAfter = 0, options) {
    super(message, options);
    __publicField(this, "code", code);
    __publicField(this, "status", status);
    __publicField(this, "operation", operation);
    __publicField(this, "retryAfter", retryAfter);
  }
};
var InvalidError = class extends TrellisError {
};
var NotFoundError = class extends TrellisError {
};
var DuplicateError = class extends TrellisError {
};
var ConflictError = class extends TrellisError {
};
var ChangedError = class extends TrellisError {
};
var SignInError = class extends TrellisError {
};
var NotActivatedError = class extends SignInError {
};
var MfaRequiredError = class extends SignInError {
};
var NotAllowedError = class extends TrellisError {
};
var SignedOutError = class extends NotAllowedError {
};
var QuotaExceededError = class extends TrellisError {
};
var TooManyRequestsError = class extends TrellisError {
};
var UnavailableError = class extends TrellisError {
};
var RejectedError = class extends InvalidError {
};
var FunctionFailedError = class extends TrellisError {
};
var PartialWriteError = class extends TrellisError {
  constructor(created, errors) {
    super(
      "partial_write",
      `${errors.length} of ${errors.length + created.length} entities were not created; element ${errors[0]?.operation}: ${errors[0]?.message}`,
      200
    );
    __publicField(this, "created", created);
    __publicField(this, "errors", errors);
  }
};
var errorClasses = {
  TrellisError,
  InvalidError,
  NotFoundError,
  DuplicateError,
  ConflictError,
  ChangedError,
  SignInError,
  NotActivatedError,
  MfaRequiredError,
  PartialWriteError,
  NotAllowedError,
  SignedOutError,
  QuotaExceededError,
  TooManyRequestsError,
  UnavailableError,
  RejectedError,
  FunctionFailedError
};
for (const [name, errorClass] of Object.entries(errorClasses))
  Object.defineProperty(errorClass.prototype, "name", { value: name });
var byCode = {
  duplicate_unique_property_exists: DuplicateError,
  application_already_exists: DuplicateError,
  recently_used_password: DuplicateError,
  identity_in_use: DuplicateError,
  account_exists: SignInError,
  invalid_grant: SignInError,
  invalid_client: SignInError,
  mfa_invalid_code: SignInError,
  user_disabled: SignInError,
  user_not_activated: NotActivatedError,
  unauthorized: NotAllowedError,
  auth_invalid_credentials: SignInError,
  auth_invalid_username_or_password: SignInError,
  expired_token: SignedOutError,
  auth_bad_access_token: SignedOutError,
  auth_invalid: SignedOutError,
  authentication: SignedOutError,
  quota_exceeded: QuotaExceededError,
  rejected: RejectedError,
  function_failed: FunctionFailedError
};
var byStatus = {
  401: NotAllowedError,
  403: NotAllowedError,
  404: NotFoundError,
  409: ConflictError,
  412: ChangedError,
  429: TooManyRequestsError
};
var signInCodes = {
  "user not activated": "user_not_activated",
  "User must be confirmed to authenticate": "user_not_activated",
  "user disabled": "user_disabled"
};
function errorFromResponse(response, text) {
  let body = {};
  try {
    body = JSON.parse(text) ?? {};
  } catch {
  }
  return errorFromBody(body, response.status, Number(response.headers.get("Retry-After")) || 0);
}
function errorFromBody(body, status, retryAfter = 0) {
  let code = typeof body.error === "string" ? body.error : "http_" + status;
  if (code === "invalid_grant") code = signInCodes[body.error_description] ?? code;
  const errorClass = (body.mfa_token ? MfaRequiredError : byCode[code]) ?? byStatus[status] ?? (status < 500 || status === 501 ? InvalidError : UnavailableError);
  const error = new errorClass(
    code,
    body.error_description ?? `${code} (HTTP status ${status})`,
    status,
    body.operation ?? body.on ?? body.index,
    retryAfter
  );
  for (const name of ["property", "data", "uuid", "entities"])
    if (body[name]) Object.assign(error, { [name]: body[name] });
  if (Array.isArray(body.errors))
    Object.assign(error, { errors: body.errors.map((item) => errorFromBody(item, status)) });
  if (error instanceof RejectedError) Object.assign(error, { reason: body.reason });
  if (error instanceof FunctionFailedError) Object.assign(error, { run: body.run });
  if (body.mfa_token) Object.defineProperty(error, "mfaToken", { value: body.mfa_token });
  return error;
}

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
var strict = { strict: "true" };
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

// src/ql.ts
var Ql = class {
  /** @internal */
  constructor(text, appendTo = (query) => query + text) {
    __publicField(this, "text", text);
    __publicField(this, "appendTo", appendTo);
  }
  toString() {
    return this.text;
  }
};
var Pattern = class {
  /** @internal */
  constructor(text) {
    __publicField(this, "text", text);
  }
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

// src/values.ts
var foldable = /[^\u1c89\ua7cb-\ua7ce\ua7d2\ua7d4\ua7da\ua7dc\u{10d50}-\u{10d65}\u{16ea0}-\u{16eb8}]+/gu;
function fold(text) {
  if (!/[^ -~]/.test(text)) return text.toLowerCase();
  return text.replace(foldable, (part) => part.replace(/İ/g, "i").replace(/Σ/g, "\u03C3").toLowerCase());
}
var wellFormed = (text) => text.replace(/[\ud800-\udfff]/gu, "\uFFFD");
var foldedBytes = (text) => unescape(encodeURIComponent(fold(wellFormed(text))));
var escapes = { b: "\b", t: "	", n: "\n", f: "\f", r: "\r" };
function unquote(token) {
  if (!/^['"]/.test(token)) return token;
  return token.slice(1, -1).replace(
    /\\(?:u([\da-f]{4})|([0-3]?[0-7]{1,2})|(.))/gi,
    (_, hex, octal, other) => other ? escapes[fold(other)] ?? other : String.fromCharCode(parseInt(hex ?? octal, hex ? 16 : 8))
  );
}
function isPoint(object) {
  return /^lat(itude)?,(lng|lon|longitude)$/.test(Object.keys(object).map(fold).sort().join()) && Object.values(object).every((value) => /^"?-?\d[\d.e+-]*"?$/i.test(JSON.stringify(value)));
}
var isWithin = (path, parent) => path.startsWith(parent) && (path[parent.length] ?? ".") === ".";
function valuesAt(object, path, deep = false, prefix = "") {
  const values = [];
  for (const [name, member] of Object.entries(object)) {
    const at = prefix + fold(name);
    const isFound = deep ? isWithin(at, path) : at === path;
    if (!isFound && !isWithin(path, at)) continue;
    for (const value of Array.isArray(member) ? member : [member]) {
      if ((value ?? "") === "" || Array.isArray(value) && !deep) continue;
      const isLeaf = typeof value !== "object" || Array.isArray(value) || isPoint(value);
      if (isFound && (isLeaf || !deep)) values.push(value);
      else if (!isLeaf)
        for (const inner of valuesAt(value, path, deep, at + ".")) values.push(inner);
    }
  }
  return values;
}
var rootOf = (path) => path.split(".")[0] || path;
function mayFollowReference(entity, path) {
  return path.includes(".") && valuesAt(entity, rootOf(path)).some((value) => typeof value === "string" && isUuid(value));
}

// src/order.ts
var types = ["number", "string", "boolean", "undefined"];
function compare(a, b, sign) {
  return types.indexOf(typeof a) - types.indexOf(typeof b) || (a === b ? 0 : a < b ? -sign : sign);
}
var maxSortBytes = 128;
function sortValue(value) {
  if (typeof value !== "string") return value;
  const bytes = foldedBytes(value);
  return bytes.length > maxSortBytes ? bytes.slice(0, maxSortBytes) + "\0" : bytes;
}
function distance(location2, lat, lng) {
  const [type] = valuesAt(location2, "type");
  const position = typeof type === "string" && fold(type) === "point" ? valuesAt(location2, "coordinates") : [];
  const [y, x] = [
    ["latitude", "lat"],
    ["longitude", "lon", "lng"]
  ].map(
    (names, i) => Number(names.flatMap((name) => valuesAt(location2, name))[0] ?? position[1 - i])
  );
  const radians = Math.PI / 180;
  const haversine = (degrees) => Math.sin(degrees * radians / 2) ** 2;
  const result = haversine(y - lat) + Math.cos(y * radians) * Math.cos(lat * radians) * haversine(x - lng);
  return Number.isNaN(result) ? void 0 : result;
}
var property2 = String.raw`("(?:\\.|[^"\\])*"|[^\s,()]+)`;
var pathOf = (name) => fold(unquote(name));
function sortKeys(query) {
  const { body, syntax, order } = clausesOf(query);
  const within = new RegExp(
    String.raw`(?<!\bnot[\s(]+|[^\s(])${property2}\s+within\s+\S+\s+of\s+([^\s,]+)\s*,\s*([^\s)]+)`,
    "gi"
  );
  const circles = [...syntax.matchAll(within)].map(({ index, 1: name, 2: lat, 3: lng }) => ({
    path: pathOf(body.slice(index, index + name.length)),
    center: [Number(lat), Number(lng)],
    sign: 1
  }));
  const byRelevance = !order && !circles.length && /(?<![\w.-])search\s*\(/i.test(syntax);
  if (byRelevance || /\s(collate|near)\s*_/i.test(syntax)) return void 0;
  return order ? [...order.matchAll(new RegExp(property2 + String.raw`(?:\s+(asc|desc)\b)?`, "gi"))].map(
    ([, name, direction]) => ({
      path: pathOf(name),
      center: circles.find(({ path }) => path === pathOf(name))?.center,
      sign: /desc/i.test(direction) ? -1 : 1
    })
  ) : circles;
}
function comparator(query, results = []) {
  const keys = sortKeys(query);
  if (!keys || keys.some(({ path }) => results.some((e) => mayFollowReference(e, path))))
    return void 0;
  const time = keys.find(({ path }) => path === "created" || path === "modified");
  if (time) keys.length = keys.indexOf(time) + 1;
  const isPlaceholder = (entity) => entity.metadata?.etag === "";
  const isSequence = keys.length === 1 && results.every((e) => isPlaceholder(e) || Number.isInteger(valuesAt(e, keys[0].path)[0]));
  const cache = /* @__PURE__ */ new WeakMap();
  const valuesOf = (entity) => {
    const values = cache.get(entity) ?? keys.map(
      ({ path, center, sign }) => valuesAt(entity, path).map((value) => center ? distance(value, ...center) : sortValue(value)).filter((value) => typeof value !== "object").reduce((best, value) => compare(value, best, sign) < 0 ? value : best, void 0)
    );
    if (isSequence && isPlaceholder(entity)) values[0] ?? (values[0] = 2 ** 52 + entity.created);
    cache.set(entity, values);
    return values;
  };
  const ties = time?.sign ?? (keys.length && !clausesOf(query).order ? 1 : -1);
  return (a, b) => {
    const [x, y] = [valuesOf(a), valuesOf(b)];
    return keys.reduce((result, { sign }, i) => result || compare(x[i], y[i], sign), 0) || compare(a.created, b.created, ties) || compare(a.uuid, b.uuid, ties);
  };
}

// src/select.ts
function columnsOf(query) {
  const name = String.raw`("(?:\\.|[^"\\])*"|[^\s,:{}]+)`;
  const column = new RegExp(String.raw`(?:${name}\s*:\s*)?${name}`, "g");
  return [...clausesOf(query).columns.matchAll(column)].map(([, label, path]) => ({
    label: label && unquote(label),
    path: fold(unquote(path))
  }));
}
function widen(query, paths) {
  const { columns } = clausesOf(query);
  if (!columns) return query;
  const all = [...columnsOf(query).map(({ path }) => path), "created", "modified", ...paths];
  const rest = query.slice(query.indexOf(columns, "select".length) + columns.length);
  return `select ${[...new Set(all)].map(property).join()} ${rest.trim()}`.trim();
}
function pick(value, paths, unwrap, prefix = "") {
  if (!value || typeof value !== "object") return void 0;
  const isArray = Array.isArray(value);
  const entries = Object.entries(value).map(([name, member]) => {
    const at = prefix + fold(name);
    if (isArray) return [name, pick(member, paths, unwrap, prefix)];
    if (paths.includes(at)) return [name, member];
    const isParent = paths.some((path) => isWithin(path, at));
    return [name, isParent ? pick(member, paths, unwrap, at + ".") : void 0];
  }).filter(([, part]) => part !== void 0);
  if (!entries.length) return void 0;
  if (isArray) return entries.map(([, part]) => part);
  return unwrap ? entries[0][1] : Object.fromEntries(entries);
}
function projection(query) {
  const columns = columnsOf(query);
  const paths = columns.map(({ path }) => path);
  const cache = /* @__PURE__ */ new WeakMap();
  const project = (entity) => {
    if (cache.has(entity)) return cache.get(entity);
    const { uuid, type, metadata } = entity;
    const selected = columns[0].label ? Object.fromEntries(
      columns.map(({ label, path }) => [label, pick(entity, [path], true)]).filter(([, value]) => value !== void 0)
    ) : pick(entity, paths, false);
    cache.set(entity, { ...selected, uuid, type, metadata });
    return cache.get(entity);
  };
  return (entities) => columns.length ? entities.map(project) : entities;
}

// src/stream.ts
function needsXhr() {
  return !!globalThis.XMLHttpRequest && ("polyfill" in fetch || !("body" in Response.prototype) || !globalThis.TextDecoder);
}
function textStream(response) {
  return response.stream ?? (async (onText) => {
    if (!response.body?.getReader)
      throw new TypeError("Live queries require XMLHttpRequest or a fetch that supports streams");
    const reader = response.body.getReader();
    const decoder = new TextDecoder();
    for (; ; ) {
      const { value } = await reader.read().catch(() => ({ value: void 0 }));
      if (!value) return;
      onText(decoder.decode(value, { stream: true }));
    }
  });
}
function xhrFetch(url, init, onUpload) {
  return new Promise((resolve, reject) => {
    const xhr = new XMLHttpRequest();
    let flush = () => {
    };
    const stream = (onText) => new Promise((end, fail) => {
      let offset = 0;
      flush = () => {
        const text = xhr.responseText.slice(offset);
        offset += text.length;
        try {
          if (text) onText(text);
        } catch (error) {
          fail(error);
        }
        if (xhr.readyState % 4 === 0) end();
      };
      flush();
    });
    const respond = () => resolve({
      ok: xhr.status < 300,
      status: xhr.status,
      headers: { get: (name) => xhr.getResponseHeader(name) },
      text: async () => xhr.responseText,
      stream
    });
    xhr.open(init.method, url);
    for (const [name, value] of Object.entries(init.headers)) xhr.setRequestHeader(name, value);
    if (onUpload) xhr.upload.onprogress = ({ loaded, total }) => onUpload({ loaded, total });
    xhr.onreadystatechange = xhr.onprogress = () => {
      if (!onUpload && xhr.readyState >= 2 && xhr.status === 200) respond();
      flush();
    };
    xhr.onload = respond;
    xhr.onerror = xhr.onabort = () => {
      reject(new TypeError("connection failed"));
      flush();
    };
    init.signal.addEventListener("abort", () => xhr.abort());
    xhr.send(init.body);
  });
}

// src/url.ts
function absoluteUrl(url) {
  let text = String(url);
  if (!/^https?:\/\//i.test(text) && globalThis.location) text = new URL(text, location.href).href;
  if (url === void 0 || !/^https?:\/\/[^\s/?#@]+(\/[^?#]*)?$/i.test(text))
    throw new TypeError(
      `Invalid URL "${url}": must start with http:// or https://, and have no credentials or query`
    );
  return text.replace(/\/+$/, "");
}
function queryString(parameters) {
  return parameters.filter(([, value]) => value !== void 0 && value !== "").map(([name, value]) => `${encodeURIComponent(name)}=${encodeURIComponent(value)}`).join("&");
}
function parameterOf(link, name) {
  const [, value] = new RegExp(`[?&#]${name}=([^&#]+)`).exec(link) ?? [];
  return value && decodeURIComponent(value);
}
function readEmailLink(link) {
  const [fragment, type, user] = /#type=(reset|address|confirm)&user=([\w-]+)&.*/.exec(link) ?? [];
  if (fragment) {
    const page2 = type === "confirm" ? "_confirm" : "resetpw";
    return { uuid: user, page: page2, token: parameterOf(fragment, "token") };
  }
  const [, uuid, page] = /\/users\/([\w-]+)\/(resetpw|_confirm)(?=\?)/.exec(link) ?? [];
  return { uuid, page, token: parameterOf(link, "token") };
}

// src/transport.ts
var failoverTimeout = 8e3;
var maxTransferRestarts = 3;
var Transport = class {
  constructor(nodes, retryTimeout, customFetch) {
    __publicField(this, "nodes", nodes);
    __publicField(this, "retryTimeout", retryTimeout);
    __publicField(this, "customFetch", customFetch);
    __publicField(this, "currentNode", 0);
    __publicField(this, "workingNode", 0);
    // the last value of currentNode that returned a successful response
    /** The functions to call when another node has started to serve the requests. */
    __publicField(this, "failoverListeners", /* @__PURE__ */ new Set());
    /**
     * Whether `customFetch` limits the duration of each request itself. Attempts then need neither a
     * timer nor a signal of their own.
     */
    __publicField(this, "hasOwnTimeout", false);
    /** Receives true when a node serves a request, and false when all nodes have failed to. */
    __publicField(this, "onReachable");
    Object.seal(this);
  }
  /** The URL of the node that receives the next request. */
  get baseUrl() {
    return this.nodes[this.currentNode];
  }
  fetch(url, init, { as, onProgress }) {
    const { customFetch = fetch } = this;
    if (as === "stream" && needsXhr()) return xhrFetch(url, init);
    if (!(init.body instanceof Blob && onProgress)) return customFetch(url, init);
    if (globalThis.XMLHttpRequest) return xhrFetch(url, init, onProgress);
    const body = init.body.stream().pipeThrough(progressStream(init.body.size, onProgress));
    return customFetch(url, { ...init, body, duplex: "half" });
  }
  async send(method, path, message, token) {
    const { signal, body, as, noRetry } = message;
    const headers = {};
    for (const [name, value] of Object.entries(message.headers ?? {}))
      if (value) headers[name] = value;
    if (token) headers.Authorization = "Bearer " + token;
    if (method !== "GET") headers["Idempotency-Key"] = message.idempotencyKey ?? randomHex();
    let content;
    if (body instanceof Blob) {
      content = body;
    } else if (body !== void 0) {
      content = encodeJson(body);
      headers["Content-Type"] = "application/json";
    }
    for (const [name, value] of Object.entries(headers))
      if (/[^ -~]/.test(value)) throw new TypeError(`Invalid ${name}: must be printable ASCII`);
    const query = queryString(Object.entries(message.query ?? {}));
    const target = path + (query && (path.includes("?") ? "&" : "?") + query);
    let deadline = Date.now() + this.retryTimeout;
    let partial;
    let restarts = content instanceof Blob || as === "file" ? maxTransferRestarts : 0;
    for (let attempt = 1; ; attempt++) {
      throwIfAborted(signal);
      message.onAttempt?.();
      const started = Date.now();
      const node = this.currentNode;
      const controller = this.hasOwnTimeout ? void 0 : new AbortController();
      const onAbort = () => controller?.abort(signal?.reason);
      signal?.addEventListener("abort", onAbort);
      const timer = !controller || content instanceof Blob && !message.timeout ? void 0 : setTimeout(
        () => controller.abort(),
        message.timeout ?? (noRetry || this.nodes.length < 2 ? this.retryTimeout : failoverTimeout)
      );
      let error;
      let streaming = false;
      try {
        const init = {
          method,
          headers,
          body: content,
          signal: controller?.signal ?? signal
        };
        const response = await this.fetch(this.nodes[node] + target, init, message);
        if (response.ok && node === this.currentNode && node !== this.workingNode) {
          this.workingNode = node;
          for (const listener of this.failoverListeners) listener();
        }
        const type = response.headers.get("Content-Type") ?? "";
        const unexpected = (problem) => new UnavailableError(
          "invalid_response",
          `${this.nodes[node]} ${problem}; check the URL and the proxy`,
          response.status
        );
        if (response.ok && as !== "file" && /html/.test(type)) {
          controller?.abort();
          error = unexpected("returned a web page");
        } else if (response.ok) {
          this.onReachable?.(true);
          if (as === "headers") {
            await response.text();
            return response.headers;
          }
          if (as) clearTimeout(timer);
          if (as === "stream") {
            streaming = true;
            return textStream(response);
          }
          if (as) return await download(response, message.onProgress);
          const result = JSON.parse(await response.text() || "{}");
          if (method !== "GET" && result.truncated === true) denyResult(result);
          if (!(response.redirected && method !== "GET" && result.action === "get")) return result;
          error = unexpected("redirected a write");
        } else {
          error = errorFromResponse(response, await response.text());
        }
      } catch (cause) {
        throwIfAborted(signal);
        error = new UnavailableError(
          "no_answer",
          `No response from ${this.nodes[node]}: ${controller?.signal.aborted ? "the request timed out" : cause?.cause?.message || cause?.message}`,
          0,
          void 0,
          0,
          { cause }
        );
      } finally {
        clearTimeout(timer);
        if (!streaming) signal?.removeEventListener("abort", onAbort);
      }
      if (error.entities) partial = error;
      else if (partial) Object.assign(error, { entities: partial.entities, errors: partial.errors });
      message.onFailure?.(error);
      if (error instanceof UnavailableError && attempt >= this.nodes.length)
        this.onReachable?.(false, error.status);
      const rateLimited = error.status === 429 && !message.isAttempt;
      if (!(rateLimited || [0, 423, 502, 503, 504].includes(error.status))) throw error;
      if (!rateLimited && this.currentNode === node)
        this.currentNode = (node + 1) % this.nodes.length;
      if (noRetry) throw error;
      const hasUntriedNodes = !rateLimited && attempt < this.nodes.length;
      const delay = hasUntriedNodes ? 0 : backoff(attempt, error);
      const wasLong = Date.now() - started > this.retryTimeout / 2 && !controller?.signal.aborted;
      if (wasLong && restarts > 0) {
        restarts--;
        deadline = Date.now() + this.retryTimeout;
      }
      if (Date.now() + delay > deadline) throw error;
      await sleep(delay, signal);
    }
  }
};
function backoff(attempt, error) {
  const delay = Math.min(2e3, 50 * 2 ** attempt) * (0.5 + Math.random() / 2);
  return Math.max(error.retryAfter * 1e3, delay);
}
function denyResult(response) {
  const get = () => {
    throw new TrellisError("result_unavailable", "The write succeeded, but its result is lost", 200);
  };
  for (const name of ["entities", "data"])
    Object.defineProperty(response, name, { get, enumerable: false });
}
function throwIfAborted(signal) {
  if (signal?.aborted)
    throw signal.reason ?? Object.assign(new Error("The request was aborted"), { name: "AbortError" });
}
function reportCallbackError(error) {
  console.error(error);
}
function randomHex() {
  const bytes = new Uint8Array(16);
  const filled = globalThis.crypto?.getRandomValues?.(bytes) ?? bytes.map(() => Math.random() * 256);
  return Array.from(filled, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
function sleep(ms, signal) {
  return new Promise((resolve) => {
    const onAbort = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", onAbort);
      resolve();
    };
    const timer = setTimeout(onAbort, signal?.aborted ? 0 : ms);
    signal?.addEventListener("abort", onAbort);
  });
}
function progressStream(total, onProgress) {
  let loaded = 0;
  return new TransformStream({
    transform(chunk, controller) {
      controller.enqueue(chunk);
      onProgress({ loaded: loaded += chunk.length, total });
    }
  });
}
async function download(response, onProgress) {
  const type = response.headers.get("Content-Type") ?? "";
  if (!onProgress || !response.body?.pipeThrough) {
    const blob2 = await response.blob();
    onProgress?.({ loaded: blob2.size, total: blob2.size });
    return blob2;
  }
  const size = response.headers.get("Content-Length");
  const blob = await new Response(
    response.body.pipeThrough(progressStream(size ? Number(size) : void 0, onProgress))
  ).blob();
  return new Blob([blob], { type });
}

// src/upload.ts
var maxFormBytes = 6 * 1024 * 1024;
var maxMetadataLength = 8e3;
var minChunkBytes = 64 * 1024;
var maxChunkBytes = 32 * 1024 * 1024;
var interruptedUploads = /* @__PURE__ */ new WeakMap();
async function uploadFile(collection, entity, properties, file, options) {
  const { app } = collection;
  const path = entity === void 0 ? collection.path : collection.entityPath(entity);
  if (!(file instanceof Blob || ArrayBuffer.isView(file)))
    throw new TypeError("Invalid file: must be a Blob, a File or a Uint8Array");
  const blob = file instanceof Blob ? file : new Blob([file]);
  const filename = (file.name || "").replace(/["\r\n\\]/g, "_");
  const filetype = blob.type || "application/octet-stream";
  const json = JSON.stringify(properties);
  const metadata = { filename, filetype, properties: json, entity };
  const uuid = await uploadWithTus(collection, blob, blob === file, metadata, options);
  if (uuid) {
    return app.send("GET", collection.entityPath(uuid), { signal: options.signal }).then(
      ({ entities }) => entities[0],
      () => ({ ...properties, ...collection.ref(uuid), metadata: { truncated: true } })
    );
  }
  const boundary = randomHex();
  const part = `--${boundary}\r
Content-Disposition: form-data; name=`;
  const body = new Blob([
    `${part}"properties"\r
\r
${json}\r
`,
    `${part}"file"; filename="${filename}"\r
Content-Type: ${filetype}\r
\r
`,
    blob,
    `\r
--${boundary}--\r
`
  ]);
  const headers = { "Content-Type": "multipart/form-data; boundary=" + boundary };
  const message = { ...options, body, headers };
  return (await app.send(entity ? "PUT" : "POST", path + "?strict=true", message)).entities[0];
}
async function uploadWithTus(collection, file, isReusable, metadata, options) {
  const { app, path } = collection;
  const key = JSON.stringify([app.session.transport.nodes, path, metadata, options.idempotencyKey]);
  const interrupted = interruptedUploads.get(file) ?? /* @__PURE__ */ new Map();
  interruptedUploads.set(file, interrupted);
  let upload = interrupted.get(key);
  interrupted.delete(key);
  try {
    const state = upload ? await findUpload(collection, upload, options) : void 0;
    const uuid = state?.get("X-Trellis-Entity");
    if (uuid && !metadata.entity) {
      options.onProgress?.({ loaded: file.size, total: file.size });
      return uuid;
    }
    if (upload && state && !uuid) {
      const offset = Number(state.get("Upload-Offset"));
      return await sendChunks(collection, upload, file, offset, options);
    }
    upload = void 0;
    upload = await createUpload(collection, file.size, metadata, options);
    return upload && await sendChunks(collection, upload, file, 0, options);
  } catch (error) {
    if (!upload) throw error;
    if (isReusable && isResumable(error) && error.status !== 409) {
      interrupted.set(key, upload);
    } else {
      app.send("DELETE", upload, tusMessage({ noRetry: true })).catch(() => {
      });
    }
    throw error;
  }
}
async function findUpload({ app }, upload, { signal }) {
  try {
    return await app.send("HEAD", upload, tusMessage({ signal }));
  } catch (error) {
    const isMissing = [401, 403, 404, 410].includes(error?.status);
    if (!isMissing || error instanceof SignedOutError) throw error;
    return void 0;
  }
}
async function createUpload({ app, path }, size, metadata, { signal, idempotencyKey }) {
  const isInFunction = app.session.transport.hasOwnTimeout;
  if (size <= maxFormBytes || idempotencyKey || isInFunction || !globalThis.btoa) return void 0;
  const encoded = Object.entries(metadata).filter(([, value]) => value).map(([key, value]) => `${key} ${btoa(unescape(encodeURIComponent(value)))}`).join();
  if (encoded.length > maxMetadataLength) return void 0;
  const message = tusMessage({
    signal,
    headers: { "Upload-Length": String(size), "Upload-Metadata": encoded }
  });
  const headers = await app.send("POST", path + "/_uploads", message);
  return `${path}/_uploads/${headers.get("Location")?.split("/_uploads/")[1]}`;
}
async function sendChunks({ app }, upload, file, offset, { signal, onProgress }) {
  const timeout = app.session.transport.retryTimeout;
  const type = "application/offset+octet-stream";
  let chunkBytes = 1024 * 1024;
  let reported = 0;
  let failures = 0;
  let deadline = 0;
  const report = (loaded) => {
    if (loaded <= reported) return;
    reported = loaded;
    onProgress?.({ loaded, total: file.size });
  };
  for (; ; ) {
    const started = Date.now();
    const first = offset;
    const message = tusMessage({
      signal,
      timeout,
      noRetry: true,
      body: file.slice(offset, Math.min(offset + chunkBytes, file.size), type),
      headers: { "Content-Type": type, "Upload-Offset": String(offset) },
      onProgress: onProgress && (({ loaded }) => report(first + loaded))
    });
    let headers;
    let failure;
    try {
      headers = await app.send("PATCH", upload, message);
      chunkBytes *= Math.min(4, timeout / 4 / Math.max(1, Date.now() - started));
    } catch (error) {
      if (!isResumable(error)) throw error;
      failure = error;
      chunkBytes /= 4;
      if (failures === 0) deadline = Date.now() + timeout;
      failures++;
      if (error.retryAfter * 1e3 > timeout) throw error;
      await sleep(backoff(failures + 1, error), signal);
      headers = await app.send("HEAD", upload, tusMessage({ signal })).catch((error2) => {
        if (!(error2 instanceof TrellisError)) throw error2;
      });
    }
    chunkBytes = Math.round(Math.max(minChunkBytes, Math.min(chunkBytes, maxChunkBytes)));
    const uuid = headers?.get("X-Trellis-Entity");
    const stored = Number(headers?.get("Upload-Offset") ?? offset);
    report(uuid ? file.size : stored);
    if (uuid) return uuid;
    if (stored > offset && stored < file.size) {
      failures = 0;
    } else if (!failure) {
      throw new UnavailableError(
        "invalid_response",
        "The response lacks Upload-Offset or X-Trellis-Entity; check the proxy"
      );
    } else {
      const isRejected = failure.status === 409 && headers && offset === file.size - 1;
      if (isRejected || Date.now() > deadline) throw failure;
    }
    offset = stored;
  }
}
function isResumable(error) {
  return error instanceof UnavailableError || error instanceof TrellisError && [408, 409, 423, 429].includes(error.status);
}
function tusMessage(message) {
  return { ...message, as: "headers", headers: { ...message.headers, "Tus-Resumable": "1.0.0" } };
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
    __publicField(this, "app", app);
    __publicField(this, "path", path);
    __publicField(this, "text", text);
  }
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
    __publicField(this, "app", app);
    __publicField(this, "path", path);
    __publicField(this, "text", text);
    __publicField(this, "expansions", expansions);
  }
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
      page.total ?? (page.total = response.total);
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
var Collection = class extends Query {
  /** @internal */
  constructor(app, name) {
    super(
      app,
      "/" + String(name ?? "").split("/").map(encodeSegment).join("/")
    );
    __publicField(this, "name", name);
  }
  find(query, ...values) {
    return new Query(
      this.app,
      this.path,
      (query instanceof Ql ? query : ql(query, ...values)).text
    );
  }
  /**
   * Builds an aggregate query from a tagged template, like `find`:
   * ``issues.aggregate`select status, count(*) where team = ${team} group by status` ``.
   */
  aggregate(query, ...values) {
    const { text } = query instanceof Ql ? query : ql(query, ...values);
    return new Aggregate(this.app, this.path, text);
  }
  /**
   * Returns an entity, or `undefined` if it does not exist or the caller cannot read it.
   *
   * In new collections of an `owner` application, a name refers to the calling user's own entity.
   * Use the UUID to read another user's entity. For `expand`, see `Query.expand`.
   */
  async get(id, { signal, expand = [] } = {}) {
    const query = expand.length > 0 ? { expand: String(expand), strict: "true" } : {};
    const read = { query: this.expand(...[expand].flat()), id: idToString(id) };
    return entityOf(sendRead(read, { signal, query }, this.entityPath(id)));
  }
  async create(body, options) {
    const isList = Array.isArray(body);
    let content = isList ? Array.from(body, (entity) => entityBody(entity)) : entityBody(body);
    if (!isList && !Object.keys(content).length) content = { name: null };
    const { entities, errors } = await this.app.send("POST", this.path, {
      ...options,
      query: strict,
      body: content
    });
    if (errors?.length)
      throw new PartialWriteError(
        entities,
        errors.map((error) => errorFromBody(error, 400))
      );
    return isList ? entities : entities[0];
  }
  /**
   * Updates the given properties and leaves the others unchanged. Throws a `NotFoundError` if the
   * entity does not exist. Setting a property to `null` or the empty string removes it.
   *
   * If `changes` is a function, the client reads the entity, passes it to the function and writes
   * the result conditionally. After a concurrent update it retries, so the function may run more
   * than once.
   *
   *     await items.update('milk', { price: 3.5 })
   *     await items.update('milk', item => ({ sold: item.sold + 1 }))
   */
  async update(id, changes, options = {}) {
    if (typeof changes !== "function")
      return this.put(
        id,
        entityBody(changes, id),
        { "If-Match": ifMatchHeader(options.ifMatch) },
        options
      );
    if (options.ifMatch !== void 0 || options.idempotencyKey !== void 0)
      throw new TypeError("An update with a function does not support ifMatch or idempotencyKey");
    for (; ; ) {
      const { signal } = options;
      const entity = await entityOf(this.app.send("GET", this.entityPath(id), { signal }));
      if (!entity)
        throw new NotFoundError(
          "entity_not_found",
          `Entity "${idToString(id)}" not found in collection "${this.name}"`,
          404
        );
      const headers = { "If-Match": ifMatchHeader(entity) };
      const original = { ...entity };
      const body = entityBody(await changes(entity), original);
      try {
        const isAddress = this.name === "users" && typeof id === "string" && id.includes("@");
        return await this.put(isAddress ? id : original, body, headers, options);
      } catch (error) {
        if (error.code !== "precondition_failed") throw error;
      }
    }
  }
  /**
   * Updates an entity, or creates it if it does not exist.
   *
   * In new collections of an `owner` application, a name refers to the calling user's own entity,
   * so `upsert('rent', …)` writes a separate entity for each user.
   */
  async upsert(id, properties, options = {}) {
    return this.put(id, upsertBody(this, id, properties), {}, options);
  }
  async put(id, body, headers, options) {
    const message = { ...options, query: { ...strict, mfa_code: options.mfaCode }, body, headers };
    return (await this.app.send("PUT", this.entityPath(id), message)).entities[0];
  }
  /** Deletes an entity, including its file and its connections. */
  async delete(id, options = {}) {
    await this.remove(id, options);
  }
  /**
   * Like `delete`, but returns the entity's last version.
   * @internal
   */
  async remove(id, options = {}) {
    const headers = { "If-Match": ifMatchHeader(options.ifMatch) };
    const message = { ...options, query: { mfa_code: options.mfaCode }, headers };
    return (await this.app.send("DELETE", this.entityPath(id), message)).entities[0];
  }
  /**
   * Returns a reference to an entity without fetching it:
   * `shelves.connect('dairy', 'holds', items.ref('milk'))`.
   */
  ref(id) {
    return { type: this.name, uuid: idToString(id) };
  }
  /** Creates a connection (relation) named `verb` from the entity `id` to the entity `to`. */
  async connect(id, verb, to, options) {
    await this.app.send(
      "POST",
      `${this.entityPath(id)}/${encodeSegment(verb)}${pathOf2(to)}`,
      options
    );
  }
  /** Deletes a connection. */
  async disconnect(id, verb, to, options) {
    await this.app.send(
      "DELETE",
      `${this.entityPath(id)}/${encodeSegment(verb)}${pathOf2(to)}`,
      options
    );
  }
  /** Returns a query for the targets of an entity's outgoing `verb` connections. */
  connected(id, verb) {
    return new Query(this.app, `${this.entityPath(id)}/${encodeSegment(verb)}`);
  }
  /** Returns a query for the sources of an entity's incoming `verb` connections. */
  connecting(id, verb) {
    return new Query(this.app, `${this.entityPath(id)}/connecting/${encodeSegment(verb)}`);
  }
  /**
   * Creates an entity together with its file. If the server rejects the properties or the file, it
   * stores neither. Like `upload`, it resumes the transfer of a large file.
   */
  async createWithFile(properties, file, options = {}) {
    return uploadFile(this, void 0, entityBody(properties), file, options);
  }
  /**
   * Uploads an entity's file, replacing any previous file. It creates a missing name, but throws a
   * `NotFoundError` for a missing UUID.
   *
   * A file above 6 MiB resumes after a lost connection, unless `idempotencyKey` is set. After an
   * `UnavailableError`, repeating the call with the same `Blob` also resumes it. Its entity is read
   * afterward, and has `metadata.truncated` if that fails.
   */
  async upload(id, file, options = {}) {
    return uploadFile(this, idToString(id) ?? "", {}, file, options);
  }
  /**
   * Downloads an entity's file. Display untrusted files with `signFileUrl`, because an SVG at a
   * `blob:` URL can run scripts in the page's origin.
   */
  download(id, options = {}) {
    return this.app.send("GET", this.entityPath(id), {
      ...options,
      as: "file",
      headers: { Accept: "application/octet-stream" }
    });
  }
  /**
   * Returns the permanent URL of an entity's file. It has no credentials, so it works in `<img>`
   * and `<a>` only if guests can read the entity. Otherwise use `signFileUrl`.
   *
   * If `id` is an entity, the URL includes the file's checksum, and caches can keep it for an hour.
   */
  fileUrl(id, { thumb, download: download2 } = {}) {
    const query = fileQuery({ thumb, download: download2 }, id?.["file-metadata"]?.checksum);
    return this.app.session.transport.baseUrl + this.entityPath(id) + "/_file" + (query && "?" + query);
  }
  /**
   * Returns a short-lived URL of an entity's file that works without an access token. Calls that
   * are made together, such as for the rows of a list, share a request for up to 100 entities.
   */
  async signFileUrl(id, options = {}) {
    const { app } = this;
    const path = `${this.path}/_fileurls?${fileQuery(options)}`;
    const parameter = "&entity=" + encodeSegment(idToString(id));
    let batch = app.signing.get(path);
    const length = (path + batch?.entities.join("") + parameter).length;
    if (!batch || batch.entities.length > 99 || length > maxSigningPathLength) {
      const entities = [];
      const response = Promise.resolve().then(() => {
        app.signing.delete(path);
        return app.send("GET", path + entities.join(""));
      });
      app.signing.set(path, batch = { entities, response });
    }
    const index = batch.entities.push(parameter) - 1;
    const { files, timestamp } = await batch.response;
    const file = files[index];
    if (file.error) throw errorFromBody(file, file.status);
    return {
      url: app.session.transport.baseUrl + file.path,
      expires: file.expires - timestamp + Date.now()
    };
  }
  /** Deletes an entity's file and keeps the entity. */
  async deleteFile(id, options) {
    return (await this.app.send("DELETE", this.entityPath(id) + "/data", options)).entities[0];
  }
  /**
   * Validates the properties of a write, and returns them as JSON values.
   * @internal
   */
  encode(properties, id) {
    return entityBody(properties, id);
  }
  /** @internal */
  entityPath(id) {
    const name = idToString(id);
    if (/^(_changes|_clear|_fileurls|_reindex|_rules|_settings|_size|_uploads|export|indexes)$/i.test(
      name
    ))
      throw new TypeError(`Invalid name "${name}": it is a path of the collection; use the UUID`);
    return this.path + "/" + encodeSegment(name);
  }
};
async function entityOf(response) {
  try {
    return (await response).entities[0];
  } catch (error) {
    if (error instanceof NotFoundError && ["entity_not_found", "service_resource_not_found"].includes(error.code))
      return void 0;
    throw error;
  }
}
var maxSigningPathLength = 6e3;
function fileQuery({ thumb, download: download2, ttl, ...others }, v) {
  for (const name in others)
    throw new TypeError(`Unknown option "${name}": must be thumb, download or ttl`);
  return queryString(Object.entries({ thumb, download: download2 ? "true" : "", ttl, v }));
}
function upsertBody(collection, id, properties) {
  const isName = typeof id === "string" && !isUuid(id);
  const known = typeof id === "string" ? { uuid: id } : id;
  const { created } = properties ?? {};
  const body = entityBody(properties, isName ? id : { ...known, created });
  const hasOtherName = body.name && isName && String(body.name).toLowerCase() !== id.toLowerCase();
  if (hasOtherName && !/^(user|group)s?$/i.test(collection.name))
    throw new TypeError(`Invalid name "${body.name}": must be "${id}"; use update to rename`);
  return body;
}
function ifMatchHeader(expected) {
  return expected === void 0 ? "*" : `"${typeof expected === "string" ? expected : expected.metadata.etag}"`;
}
function idToString(id) {
  return typeof id === "object" && id ? id.uuid : id;
}
function pathOf2({ type, uuid }) {
  return `/${encodeSegment(type)}/${encodeSegment(uuid)}`;
}
function encodeSegment(text) {
  if (typeof text !== "string" || /^(\.{0,2}|all|\*|\{.*)$|;(ql?|query|limit|cursor|reversed|filter|start)=/s.test(text))
    throw new TypeError(
      `Invalid name ${JSON.stringify(text)}: must be a non-empty string that is not a reserved word or a query`
    );
  return encodeURIComponent(text);
}

// src/batch.ts
var Batch = class {
  /** @internal */
  constructor(app) {
    __publicField(this, "app", app);
    /** @internal */
    __publicField(this, "operations", []);
  }
  /**
   * Creates an entity and returns a placeholder reference for use in the same batch. The
   * placeholder's `uuid` can also be used as a property value.
   */
  create(collection, entity) {
    const id = "new" + this.operations.length;
    this.add("POST", collection.path, { id, body: entityBody(entity) });
    return { type: collection.name, uuid: `{${id}}` };
  }
  /** Updates an entity. `options.add` increments numeric properties by the given amounts. */
  update(collection, id, changes, options = {}) {
    this.add("PUT", entityPath(collection, id), {
      body: entityBody(changes, id),
      add: options.add && entityBody(options.add),
      ...conditions(options)
    });
  }
  /** Updates an entity, or creates it if it does not exist. */
  upsert(collection, id, properties, options = {}) {
    this.add("PUT", entityPath(collection, id), {
      body: upsertBody(collection, id, properties),
      add: options.add && entityBody(options.add)
    });
  }
  /** Deletes an entity. */
  delete(collection, id, options = {}) {
    this.add("DELETE", entityPath(collection, id), conditions(options));
  }
  /** Makes the batch fail unless the entity exists and meets the conditions. Writes nothing. */
  check(collection, id, options = {}) {
    this.add("GET", entityPath(collection, id), conditions(options));
  }
  /** Creates a connection named `verb` between two entities. */
  connect(from, verb, to) {
    this.add("POST", `${batchPath(from)}/${encodeSegment(verb)}${batchPath(to)}`);
  }
  /** Deletes a connection between two entities. */
  disconnect(from, verb, to) {
    this.add("DELETE", `${batchPath(from)}/${encodeSegment(verb)}${batchPath(to)}`);
  }
  /**
   * Sends the batch and returns one result per operation. If an operation is rejected, nothing is
   * applied and the error's `operation` property is the operation's zero-based index.
   */
  async send(options) {
    return (await this.app.send("POST", "/_batch", {
      ...options,
      query: strict,
      body: { operations: this.operations }
    })).data;
  }
  add(method, path, fields = {}) {
    this.operations.push({ method, path, ...fields });
  }
};
function entityPath(collection, id) {
  return batchPath({ type: collection.name, uuid: idToString(id) });
}
function batchPath(ref) {
  return /^\{new\d+\}$/.test(ref.uuid) ? `/${encodeSegment(ref.type)}/${ref.uuid}` : pathOf2(ref);
}
function conditions({ ifMatch, if: condition }) {
  if (condition !== void 0 && !(condition instanceof Ql))
    throw new TypeError('Invalid condition: "if" must be a ql`\u2026` template');
  return { ifMatch: ifMatchHeader(ifMatch).replace(/"/g, ""), if: condition?.text };
}

// src/redirect.ts
async function startRedirect(url, key, { client, provider, returnTo = location.origin + location.pathname }, parameters) {
  const pending = { verifier: randomHex() + randomHex(), state: randomHex(), client, returnTo };
  sessionStorage.setItem(key, JSON.stringify(pending));
  const hash = new Uint8Array(
    await crypto.subtle.digest("SHA-256", new TextEncoder().encode(pending.verifier))
  );
  const challenge = btoa(String.fromCharCode(...hash)).replace(/\+/g, "-").replace(/\//g, "_").replace(/=/g, "");
  const query = new URLSearchParams({
    response_type: "code",
    client_id: client,
    redirect_uri: returnTo,
    state: pending.state,
    code_challenge: challenge,
    code_challenge_method: "S256",
    ...parameters
  });
  if (provider) query.set("provider", provider);
  location.assign(`${url}/authorize?${query}`);
}
function readRedirect(key, parameter) {
  const url = new URL(location.href);
  const params = url.searchParams;
  const pending = JSON.parse(sessionStorage.getItem(key) ?? "null");
  if (!pending || params.get("state") !== pending.state) return void 0;
  const code = params.get(parameter);
  const error = params.get("error");
  const clear = () => {
    sessionStorage.removeItem(key);
    for (const name of ["state", parameter, "error", "error_description"]) params.delete(name);
    history.replaceState(history.state, "", url);
  };
  if (code) return { ...pending, code, clear };
  clear();
  throw new SignInError(error ?? "access_denied", "Sign-in was canceled or denied");
}

// src/webauthn.ts
function supportsPasskeys() {
  return !!(globalThis.PublicKeyCredential && globalThis.navigator?.credentials);
}
var namedError = (name, message) => Object.assign(new Error(message), { name });
var decodeBinary = (text) => Uint8Array.from(atob(text.replace(/-/g, "+").replace(/_/g, "/")), (c) => c.charCodeAt(0)).buffer;
function encodeBinary(value) {
  if (!value || typeof value === "string") return value || void 0;
  const bytes = value.buffer ? new Uint8Array(value.buffer, value.byteOffset, value.byteLength) : new Uint8Array("byteLength" in value ? value : Object.values(value));
  const text = btoa(String.fromCharCode(...bytes));
  return text.replace(/\+/g, "-").replace(/\//g, "_").replace(/=/g, "");
}
function decodeOptions(options) {
  const decodeId = (item) => ({ ...item, id: decodeBinary(item.id) });
  const decoded = { ...options, challenge: decodeBinary(options.challenge) };
  if (options.user) {
    decoded.user = decodeId(options.user);
    decoded.excludeCredentials = options.excludeCredentials.map(decodeId);
  }
  return decoded;
}
function encodeCredential(result, isNew) {
  if (!result) throw namedError("NotAllowedError", "No passkey was chosen");
  if (typeof result === "string") result = JSON.parse(result);
  const id = encodeBinary(result.rawId) || result.id;
  const names = isNew ? ["attestationObject"] : ["authenticatorData", "signature", "userHandle"];
  const response = {};
  for (const name of ["clientDataJSON", ...names])
    response[name] = encodeBinary(result.response?.[name]);
  return { id, rawId: id, type: "public-key", response };
}
var cancelPrompt;
async function promptForPasskey(load, { signal, autofill } = {}, native = void 0) {
  if (!autofill && !native && !supportsPasskeys())
    throw new TypeError("Passkeys require an HTTPS page or the option passkeyAuthenticator");
  if (!signal?.aborted) cancelPrompt?.();
  let cancel;
  const canceled = new Promise((_, reject) => {
    cancel = () => reject(signal?.reason ?? namedError("AbortError", "The prompt was canceled"));
  });
  const wait = (...results) => Promise.race([canceled, ...results]);
  if (signal?.aborted) cancel();
  else cancelPrompt = cancel;
  signal?.addEventListener("abort", cancel);
  let pending;
  let timer;
  try {
    const browser = native ? void 0 : globalThis.PublicKeyCredential;
    if (!await wait(!autofill || browser?.isConditionalMediationAvailable?.()))
      throw namedError("NotSupportedError", "Autofill is unavailable; offer a button instead");
    for (; ; ) {
      const options = await wait(load());
      const method = options.user ? "create" : "get";
      pending = new AbortController();
      const result = await wait(
        native ? native[method](options) : navigator.credentials[method]({
          publicKey: decodeOptions(options),
          signal: pending.signal,
          ...autofill && { mediation: "conditional" }
        }),
        // Autofill has no time limit, so it needs a new challenge before this one expires.
        new Promise((renew) => {
          if (autofill) timer = setTimeout(renew, options.timeout * 0.8, pending);
        })
      );
      if (result !== pending) return encodeCredential(result, !!options.user);
      pending.abort();
    }
  } catch (error) {
    pending?.abort();
    throw error;
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", cancel);
  }
}

// src/security.ts
function encodeProof({ password, mfaCode }) {
  return { password, mfa_code: mfaCode };
}
function encodeId(item) {
  if (!item) throw new TypeError(`Expected an ID or an object with an id, but got ${item}`);
  return encodeSegment(typeof item === "string" ? item : item.id);
}
function sendToAccount(client, method, path, body, anonymous) {
  return client.send(method, "/users/me/" + path, { body, anonymous, isAttempt: true });
}
var Mfa = class {
  /** @internal */
  constructor(client) {
    __publicField(this, "client", client);
  }
  async status() {
    const { data } = await sendToAccount(this.client, "GET", "_mfa");
    const { enabled, required } = data;
    return { enabled, required, recoveryCodesLeft: data.recovery_codes_left };
  }
  /**
   * Starts to set up an authenticator app, which takes effect after `confirm`. If a sign-in failed
   * with the code `mfa_enrollment_required`, pass the error's `mfaToken` to both methods.
   */
  async enroll(proof = {}) {
    const body = { ...encodeProof(proof), mfa_token: proof.mfaToken };
    const { data } = await sendToAccount(this.client, "POST", "_mfa", body, !!proof.mfaToken);
    return { secret: data.secret, uri: data.uri, qrCode: data.qr_code };
  }
  /**
   * Enables the second factor with a first code from the app, and returns the recovery codes, which
   * cannot be read again. The server revokes all sessions, and this client continues in a new one.
   */
  async confirm(code, { mfaToken } = {}) {
    const body = { mfa_code: code, mfa_token: mfaToken };
    const message = { body, anonymous: !!mfaToken, isAttempt: true };
    return (await this.client.session.start("PUT", "/users/me/_mfa", message)).recovery_codes;
  }
  /** Replaces the recovery codes, and returns the new ones. `code` can be a recovery code. */
  async replaceRecoveryCodes(code) {
    const body = { mfa_code: code };
    return (await sendToAccount(this.client, "POST", "_recoverycodes", body)).recovery_codes;
  }
  /** Removes the second factor, unless it is required. `code` can be a recovery code. */
  async remove(code) {
    await sendToAccount(this.client, "DELETE", "_mfa", { mfa_code: code });
  }
};
var Passkeys = class {
  /** @internal */
  constructor(client) {
    __publicField(this, "client", client);
  }
  /** Whether this page or app can register passkeys and sign in with them. */
  get supported() {
    return !!this.client.authenticator || supportsPasskeys();
  }
  async all() {
    return (await sendToAccount(this.client, "GET", "_passkeys")).data;
  }
  /**
   * Prompts the user to create a passkey, and adds it to their account. If the user cancels, it
   * throws the browser's `DOMException`.
   */
  async register(options = {}) {
    const load = async () => (await sendToAccount(this.client, "POST", "_passkeys", encodeProof(options))).data.publicKey;
    const credential = await promptForPasskey(load, options, this.client.authenticator);
    const body = { credential, name: options.name };
    return (await sendToAccount(this.client, "PUT", "_passkeys", body)).data;
  }
  async rename(passkey, name) {
    const path = "_passkeys/" + encodeId(passkey);
    return (await sendToAccount(this.client, "PUT", path, { name })).data;
  }
  async remove(passkey, proof = {}) {
    await sendToAccount(this.client, "DELETE", "_passkeys/" + encodeId(passkey), encodeProof(proof));
  }
};
var Sessions = class {
  /** @internal */
  constructor(client, path) {
    __publicField(this, "client", client);
    __publicField(this, "path", path);
  }
  /** Returns all sessions, the most recently used first. */
  async all() {
    const sessions = [];
    let cursor;
    do {
      const page = await this.client.send("GET", this.path, { query: { cursor } });
      sessions.push(...page.data);
      cursor = page.cursor;
    } while (cursor);
    return sessions.sort((a, b) => b.lastUsed - a.lastUsed);
  }
  /** Revokes a session. Passing the object of the current session signs the user out. */
  async revoke(session) {
    const { token } = this.client;
    await this.client.send("DELETE", `${this.path}/${encodeId(session)}`);
    if (session.current) await this.client.session.discard(token);
  }
  /** Revokes all sessions except the current one. */
  revokeOthers() {
    return this.revoke("others");
  }
};

// src/session.ts
var maxDelay = 2 ** 31 - 1;
var watched = /* @__PURE__ */ new Set();
var Session = class _Session {
  /**
   * `source` supplies a token while there is no session; it is another session if this client acts
   * for an administrator. `credentials` is a function, so that logging a client omits the secret.
   */
  constructor(transport, store, key, source, credentials, hasApiKey) {
    __publicField(this, "transport", transport);
    __publicField(this, "store", store);
    __publicField(this, "key", key);
    __publicField(this, "source", source);
    __publicField(this, "credentials", credentials);
    __publicField(this, "hasApiKey", hasApiKey);
    /** Resolves when the stored session has been loaded. */
    __publicField(this, "ready");
    __publicField(this, "loaded", true);
    __publicField(this, "hasQueue", false);
    // whether offline support is enabled
    __publicField(this, "wasActive", false);
    // whether this client has had an unexpired session
    __publicField(this, "state");
    __publicField(this, "stored");
    // the text that `state` was parsed from
    __publicField(this, "isAsync", false);
    // whether the store returns promises
    __publicField(this, "saving", Promise.resolve());
    __publicField(this, "renewing");
    /** The last request that replaces the token, which the server revokes before it responds. */
    __publicField(this, "replacing");
    __publicField(this, "reported");
    // the token at the time of the last notification
    __publicField(this, "holds", 0);
    __publicField(this, "signOuts", 0);
    __publicField(this, "timer");
    __publicField(this, "listeners", /* @__PURE__ */ new Set());
    /** Handles a change of the session in another tab. The key is null after `clear`. */
    __publicField(this, "onStorage", ({ key }) => {
      if (key === this.key || key === null) this.notify();
    });
    const stored = store.getItem(key);
    if (typeof stored === "object" && stored) {
      this.isAsync = true;
      this.loaded = false;
      this.ready = Promise.resolve(stored).then((text) => this.parse(text), reportCallbackError).then(() => {
        this.loaded = true;
        this.notify();
      });
    } else {
      this.parse(stored);
      this.ready = Promise.resolve();
    }
    Object.seal(this);
  }
  /** The current session. A synchronous store is read each time, because it may be shared. */
  get current() {
    if (!this.isAsync) this.parse(this.store.getItem(this.key));
    return this.state && this.state.expires > Date.now() ? this.state : void 0;
  }
  /** The session, if it has expired. It remains stored until the user signs in or out. */
  get expired() {
    return this.current || this.credentials || !this.state?.token ? void 0 : this.state;
  }
  /** Whether the session has expired, or was revoked while offline support was enabled. */
  get hasEnded() {
    return !!(this.expired || this.state?.revoked);
  }
  /** The token that is available without waiting. */
  get token() {
    const { source } = this;
    const token = this.current?.token ?? (source instanceof _Session ? source.token : typeof source === "function" ? source() : source);
    if (typeof token === "string") return token;
    Promise.resolve(token).catch(() => {
    });
    return void 0;
  }
  /**
   * Returns the token for a request, and obtains or renews it if necessary. Throws a
   * `SignedOutError` if the request must not run as a guest because the session has ended.
   */
  async accessToken(isRead = false) {
    if (!this.loaded) await this.ready;
    if (this.credentials && !this.current) await this.renew();
    const { current, source } = this;
    if (current?.token !== this.reported) this.notify();
    if (current) {
      if (current.renew < Date.now()) this.renew().catch(() => {
      });
      return current.token;
    }
    const expired = isRead ? this.expired : this.hasEnded;
    if (source instanceof _Session) {
      if (!expired) return source.accessToken();
    } else {
      const token = typeof source === "function" ? await source() : source;
      if (token || !expired || isRead && !this.wasActive && !this.hasQueue) return token;
    }
    throw new SignedOutError("expired_token", "The session has expired; sign in or sign out");
  }
  /** The UUID of the user for whom requests are sent, if it is known. */
  get uuid() {
    const { current, source } = this;
    if (current) return current.user?.uuid;
    return source instanceof _Session ? source.uuid : void 0;
  }
  /** Sends an authenticated request. */
  async send(method, path, message, isRetry = false) {
    message = { ...message, idempotencyKey: message.idempotencyKey ?? randomHex() };
    const token = message.anonymous ? void 0 : await this.accessToken(method === "GET");
    const { uuid } = this;
    message.onToken?.(token);
    try {
      return await this.transport.send(method, path, message, token);
    } catch (error) {
      const mustEnroll = error?.code === "mfa_enrollment_required" && !this.current?.anonymous && this.current?.user?.type === "user";
      if (!(error instanceof SignedOutError || mustEnroll)) throw error;
      await this.discard(token, error);
      if (isRetry || !(this.credentials || token && uuid && uuid === this.uuid)) throw error;
      return this.send(method, path, message, true);
    }
  }
  /** Exchanges a grant for a token, and starts a session. */
  async signIn(grant, message, path = "/token") {
    return (await this.start("POST", path, { body: grant, anonymous: true, ...message })).user;
  }
  /** Sends a request that returns a token, starts a session with it, and returns the response. */
  async start(method, path, message) {
    this.requireUserClient("sign in");
    const { signOuts } = this;
    await this.ready;
    const token = message.anonymous ? void 0 : await this.accessToken();
    let issued;
    const started = this.transport.send(method, path, message, token).then(async (grant) => {
      if (signOuts !== this.signOuts)
        throw new SignInError("access_denied", "Sign-in was canceled by signOut");
      issued = grant.access_token;
      await this.save(stateOf(grant));
      return grant;
    });
    if (token) this.replacing = started.catch(() => {
    });
    try {
      return await started;
    } catch (error) {
      await this.discard(error instanceof SignedOutError ? token : issued, error).catch(() => {
      });
      throw error;
    }
  }
  /** Records that an anonymous user has become a full account. The next request reloads the user. */
  async upgrade(properties) {
    const { current } = this;
    if (!current?.anonymous || this.uuid !== properties.uuid) return;
    const user = { ...current.user, ...properties };
    await this.save({ ...current, user, anonymous: false, renew: 0 });
  }
  /** Throws a `TypeError` if the client has client credentials or an API key. */
  requireUserClient(action) {
    if (this.credentials || this.hasApiKey)
      throw new TypeError(
        `A client with ${this.hasApiKey ? "apiKey" : "clientCredentials"} cannot ${action}; create another client`
      );
  }
  /** Ends the session, and revokes its token or else the one from the `token` option. */
  async signOut() {
    this.requireUserClient("sign out");
    this.signOuts++;
    if (!this.loaded) await this.ready;
    const { current } = this;
    await Promise.all([this.state && this.save(void 0), this.revoke(current)]);
  }
  async revoke(current) {
    const { source } = this;
    const token = current?.token ?? (source instanceof _Session ? void 0 : await this.accessToken());
    if (!token) return;
    const path = `/users/${current?.user?.uuid ?? "me"}/revoketoken`;
    await this.transport.send("PUT", path, { body: { token } }, token).catch((error) => {
      if (!(error instanceof SignedOutError)) throw error;
    });
  }
  /** Obtains a new token. Concurrent calls share one request. */
  renew() {
    return this.renewing ?? (this.renewing = this.replaceToken().finally(() => this.renewing = void 0));
  }
  async replaceToken() {
    await this.ready;
    const previous = this.current?.token;
    const client = this.credentials?.();
    const body = client ? { grant_type: "client_credentials", client_id: client.id, client_secret: client.secret } : {};
    try {
      const token = client ? void 0 : previous ?? await this.accessToken();
      const state = stateOf(await this.transport.send("POST", "/token", { body }, token));
      const latest = this.current ?? (previous ? this.state : void 0);
      if (latest?.token === previous) await this.save(state);
      return state.user;
    } catch (error) {
      if (error instanceof SignedOutError) await this.discard(previous, error);
      throw error;
    }
  }
  /** Ends the session, unless its token has changed, for example in another tab. */
  async discard(token, cause) {
    if (token && this.replacing) await this.replacing;
    const hasExpired = cause?.code === "expired_token";
    const marker = this.hasQueue && cause instanceof TrellisError ? { revoked: true } : void 0;
    if (token && this.current?.token === token)
      await this.save(hasExpired ? { ...this.state, expires: 0 } : marker);
    else if (this.source instanceof _Session) await this.source.discard(token, cause);
  }
  /** Replaces the session immediately, and resolves when the store has saved it. */
  async save(state) {
    const text = state && JSON.stringify(state);
    const write = () => text ? this.store.setItem(this.key, text) : this.store.removeItem(this.key);
    const written = this.isAsync ? this.saving.then(write, write) : write();
    this.isAsync || (this.isAsync = typeof written?.then === "function");
    this.saving = Promise.resolve(written);
    this.parse(text);
    this.notify();
    for (const other of watched)
      if (other.store === this.store && other.current?.token !== other.reported) other.notify();
    await written;
  }
  parse(text) {
    if ((text ?? null) === (this.stored ?? null)) return;
    this.stored = text;
    try {
      this.state = JSON.parse(text ?? "null") ?? void 0;
      this.wasActive || (this.wasActive = !!this.state && this.state.expires > Date.now());
    } catch {
      this.state = void 0;
    }
  }
  subscribe(callback) {
    const listener = (user) => callback(user);
    if (this.loaded) {
      if (this.current?.token !== this.reported) this.notify();
      listener(this.current?.user);
    }
    this.listeners.add(listener);
    watched.add(this);
    if (globalThis.document) globalThis.addEventListener?.("storage", this.onStorage);
    this.schedule();
    return () => {
      this.listeners.delete(listener);
      if (!this.listeners.size) {
        watched.delete(this);
        if (globalThis.document) globalThis.removeEventListener?.("storage", this.onStorage);
      }
      this.schedule();
    };
  }
  notify() {
    this.reported = this.current?.token;
    this.schedule();
    for (const listener of [...this.listeners]) {
      try {
        if (this.listeners.has(listener)) listener(this.current?.user);
      } catch (error) {
        reportCallbackError(error);
      }
    }
  }
  /** Keeps renewing the token, even without requests, until the returned function is called. */
  hold() {
    const releaseSource = this.source instanceof _Session ? this.source.hold() : void 0;
    this.holds++;
    this.schedule();
    return () => {
      releaseSource?.();
      this.holds--;
      this.schedule();
    };
  }
  /** Starts the timer that renews a held session and reports its expiration. */
  schedule() {
    clearTimeout(this.timer);
    const { current } = this;
    if (!current || !(this.holds || this.listeners.size)) return;
    const now = Date.now();
    let delay = current.expires - now;
    if (this.holds)
      delay = current.renew > now ? current.renew - now : Math.min(delay / 2 + 250, 3e4);
    const onTimer = () => {
      const { current: current2 } = this;
      if (current2?.token !== this.reported) this.notify();
      if (this.holds && current2 && current2.renew <= Date.now()) this.renew().catch(() => {
      });
      this.schedule();
    };
    this.timer = setTimeout(onTimer, Math.min(delay, maxDelay));
    this.timer.unref?.();
  }
};
function stateOf(grant) {
  const now = Date.now();
  const lifetime = grant.expires_in * 1e3;
  return {
    token: grant.access_token,
    user: grant.user,
    anonymous: grant.anonymous,
    expires: now + lifetime,
    renew: now + lifetime / 2
  };
}
function browserStore() {
  try {
    return globalThis.document && globalThis.localStorage;
  } catch {
    return void 0;
  }
}
function memoryStore() {
  const items = /* @__PURE__ */ new Map();
  return {
    getItem: (key) => items.get(key),
    setItem: (key, value) => items.set(key, value),
    removeItem: (key) => items.delete(key)
  };
}

// src/client.ts
var Client = class {
  /** @internal */
  constructor(server, path, options) {
    /** @internal */
    __publicField(this, "session");
    /** @internal */
    __publicField(this, "authenticator");
    const nodes = [server, ...options.nodes ?? []].map((node) => absoluteUrl(node) + path);
    const credentials = options.clientCredentials;
    if (credentials && !(credentials.id && credentials.secret))
      throw new TypeError("clientCredentials requires an id and a secret");
    const { apiKey } = options;
    if ("apiKey" in options && (!apiKey || credentials || options.token))
      throw new TypeError("apiKey must not be empty, or combined with token or clientCredentials");
    this.authenticator = options.passkeyAuthenticator;
    this.session = new Session(
      new Transport(nodes, options.retryTimeout ?? 2e4, options.fetch),
      !credentials && !apiKey && (options.store ?? browserStore()) || memoryStore(),
      "trellis:" + nodes[0],
      apiKey ? () => apiKey : options.parent ?? options.token,
      credentials && (() => credentials),
      !!apiKey
    );
  }
  /**
   * Resolves when the session has been loaded from an asynchronous store. Until then, `user` is
   * undefined. Requests wait for it automatically.
   */
  get ready() {
    return this.session.ready;
  }
  /** The signed-in user, or `undefined` if no user is signed in. */
  get user() {
    return this.session.current?.user;
  }
  /**
   * Whether the stored session has expired or, with offline support, was revoked. It stays true until
   * a user signs in or `signOut` is called.
   */
  get sessionExpired() {
    return this.session.hasEnded;
  }
  /** The access token sent with requests, or `undefined` if there is none yet. */
  get token() {
    return this.session.token;
  }
  /**
   * Calls `callback` as soon as the session is loaded, which is immediately with a synchronous
   * store. Calls it again whenever a user signs in or out, including in other tabs, and when the
   * token is renewed or expires. Returns a function that unsubscribes.
   */
  onAuthChange(callback) {
    return this.session.subscribe(callback);
  }
  /**
   * Signs in with a username or email address and a password. Throws a `NotActivatedError` if the
   * account is not verified yet, an `MfaRequiredError` if it needs a second factor, and a
   * `SignInError` for other rejections.
   */
  signIn(username, password) {
    return this.session.signIn({ grant_type: "password", username, password });
  }
  /**
   * Completes a sign-in that threw an `MfaRequiredError`, with a code from the authenticator app or
   * a recovery code. After the error code `mfa_invalid_code`, the user can try another code.
   */
  signInWithMfa(mfaToken, code) {
    const grant = { grant_type: "mfa", mfa_token: mfaToken, mfa_code: code };
    return this.session.signIn(grant, { isAttempt: true });
  }
  /**
   * Prompts the user to choose a passkey, and signs in with it. If the user cancels, it throws the
   * browser's `DOMException`.
   */
  async signInWithPasskey(options = {}) {
    const { signal } = options;
    const load = async () => (await this.send("POST", "/_passkeys", { anonymous: true, signal })).data.publicKey;
    const credential = await promptForPasskey(load, options, this.authenticator);
    return this.session.signIn({ grant_type: "passkey", credential }, { signal });
  }
  /**
   * Emails a sign-in code, and returns the token that `signInWithEmailCode` requires. To protect
   * accounts, the server returns a token even if the address is unknown.
   */
  async requestEmailCode(email) {
    const message = { body: { email }, anonymous: true };
    return (await this.send("POST", "/_emailcode", message)).data.email_token;
  }
  /**
   * Signs in with the result of `requestEmailCode` and the code from the email. Like `signIn`, it
   * throws an `MfaRequiredError` if the account needs a second factor.
   */
  signInWithEmailCode(emailToken, code) {
    const grant = { grant_type: "email_code", email_token: emailToken, code };
    return this.session.signIn(grant, { isAttempt: true });
  }
  /** The signed-in user's second factor. */
  get mfa() {
    return new Mfa(this);
  }
  /** The signed-in user's passkeys. */
  get passkeys() {
    return new Passkeys(this);
  }
  /**
   * Changes the signed-in user's password, and signs out their other sessions. Throws a
   * `SignInError` if `oldPassword` is wrong.
   */
  async changePassword(oldPassword, newPassword) {
    const body = { oldpassword: oldPassword, newpassword: newPassword };
    await this.send("PUT", "/users/me/password", { body });
  }
  /**
   * Emails a link to a page on which the user chooses a new password. To protect accounts, the
   * server reports success even if the address is unknown or has received too many emails.
   * `captcha` is the reCAPTCHA response, if the server requires one.
   */
  async requestPasswordReset(email, captcha) {
    if (!email) throw new TypeError("requestPasswordReset requires an email address");
    const body = { email, recaptcha_response: captcha };
    await this.send("POST", "/users/resetpw", { body, anonymous: true });
  }
  /**
   * Sets a new password with the link from a password reset email, for apps that open such links
   * themselves. It signs out all of the account's sessions. Throws an `InvalidError` if the link has
   * expired or was used.
   *
   * Pass `mfaCode` if the server responds with `mfa_required`. The reset removes passkeys and linked
   * providers, unless the address was already proven and `keepCredentials` is set.
   */
  async resetPassword(link, password, options = {}) {
    const { uuid, page, token } = readEmailLink(link);
    if (page !== "resetpw" || !token || !password)
      throw new TypeError("resetPassword requires a password and the link from a reset email");
    const body = {
      token,
      password1: password,
      password2: password,
      mfa_code: options.mfaCode,
      keep_credentials: options.keepCredentials
    };
    await this.send("POST", `/users/${uuid}/resetpw`, { body, anonymous: true });
    await this.ready;
    if (this.user?.uuid === uuid) await this.session.save(void 0);
  }
  /**
   * Verifies an address with the link from an email, for apps that open such links themselves. The
   * account's `password` is required for a new address. After a sign-up it is optional, and also
   * proves the address. Throws an `InvalidError` if the link has expired.
   */
  async verifyEmail(link, options = {}) {
    const { uuid, page, token } = readEmailLink(link);
    if (!page || !token) throw new TypeError("verifyEmail requires the link from an email");
    if (page === "resetpw" && !options.password)
      throw new TypeError("verifyEmail requires the account's password for this link");
    const body = { token, password: options.password, mfa_code: options.mfaCode };
    await this.send("POST", `/users/${uuid}/${page}`, { body, anonymous: true });
  }
  /**
   * Sends the verification email again, to a username or email address, or to the signed-in user.
   * Like `requestPasswordReset`, it does not reveal whether the account exists.
   */
  async resendVerificationEmail(user) {
    await this.ready;
    const name = user ?? this.user?.uuid;
    if (!name) throw new TypeError("resendVerificationEmail requires a username or email address");
    await this.send("GET", `/users/${encodeSegment(name)}/reactivate`, { anonymous: true });
  }
  /**
   * Redirects the browser to the server's sign-in page, which also offers the application's
   * identity providers. Uses the OAuth authorization code flow with PKCE. Call `finishSignIn` on
   * the page that the browser returns to.
   */
  signInWithRedirect(redirect) {
    return startRedirect(this.url, this.session.key, redirect);
  }
  /**
   * Completes `signInWithRedirect` if the browser has just returned from the sign-in page. Call it
   * on page load. Returns the signed-in user, if any. Throws a `SignInError` if sign-in failed.
   */
  async finishSignIn() {
    await this.ready;
    const pending = readRedirect(this.session.key, "code");
    if (!pending) return this.user;
    pending.clear();
    return this.session.signIn(
      {
        grant_type: "authorization_code",
        code: pending.code,
        redirect_uri: pending.returnTo,
        client_id: pending.client,
        code_verifier: pending.verifier
      },
      { noRetry: true }
    );
  }
  /**
   * Obtains a new access token and reloads the user. The client does this automatically after half
   * of the token's lifetime, if it sends a request or has a live query.
   */
  renew() {
    return this.session.renew();
  }
  /**
   * Clears the local session immediately, then revokes the token on the server. If no user is signed
   * in, it revokes the token from the `token` option. It cancels a sign-in that is in progress.
   */
  signOut() {
    return this.session.signOut();
  }
  /**
   * Sends an arbitrary REST API request with authentication and retries, and returns the parsed
   * response body. `path` starts with a slash and is relative to the application's URL or to
   * `/management`.
   */
  request(method, path, body, options = {}) {
    return this.send(method, path, { ...options, body });
  }
  /** The URL of the application or of the management API. */
  get url() {
    return this.session.transport.nodes[0];
  }
  /** Returns `url`, so that serializing an application's state does not include the token. */
  toJSON() {
    return this.url;
  }
  /** @internal */
  send(method, path, message = {}) {
    return this.session.send(method, path, message);
  }
};

// node_modules/eventsource-parser/dist/errors.js
var ParseError = class extends Error {
  constructor(message, options) {
    super(message);
    this.name = "ParseError";
    this.type = options.type;
    this.field = options.field;
    this.value = options.value;
    this.line = options.line;
  }
};

// node_modules/eventsource-parser/dist/parse.js
var LF = 10;
var CR = 13;
var SPACE = 32;
var MAX_FIELD_PREFIX_LENGTH = 6;
function createParser(config) {
  if (typeof config === "function") {
    throw new TypeError("`config` must be an object, got a function instead. Did you mean `createParser({onEvent: fn})`?");
  }
  const { maxBufferSize, onComment, onError, onEvent, onId, onRetry } = config;
  const pendingFragments = [];
  let pendingFragmentsLength = 0;
  let bomPrefix = "";
  let id;
  let data;
  let eventType;
  let terminated = false;
  let skippingLine = false;
  let skipNextLineFeed = false;
  function feed(chunk) {
    if (terminated) {
      throw new Error("Cannot feed parser: it was terminated after exceeding the configured max buffer size. Call `reset()` to resume parsing.");
    }
    if (bomPrefix !== void 0) {
      chunk = bomPrefix + chunk;
      if (chunk === "" || chunk === "\xEF" || chunk === "\xEF\xBB") {
        bomPrefix = chunk;
        return;
      }
      bomPrefix = void 0;
      chunk = chunk.replace(/^(?:\uFEFF|\xEF\xBB\xBF)/, "");
    }
    if (skippingLine || skipNextLineFeed) {
      chunk = resumeAfterSkip(chunk);
      if (!chunk) {
        return;
      }
    }
    if (!pendingFragments.length) {
      const trailing = processLines(chunk);
      if (trailing !== "") {
        storeTrailing(trailing);
      }
      checkForBufferOverflow();
      return;
    }
    if (chunk.indexOf("\n") === -1 && chunk.indexOf("\r") === -1) {
      if (pendingFragmentsLength < MAX_FIELD_PREFIX_LENGTH) {
        const head = pendingFragments.join("") + chunk.slice(0, MAX_FIELD_PREFIX_LENGTH - pendingFragmentsLength);
        if (!shouldBufferTrailing(head)) {
          pendingFragments.length = 0;
          pendingFragmentsLength = 0;
          skippingLine = true;
          return;
        }
      }
      pendingFragments.push(chunk);
      pendingFragmentsLength += chunk.length;
      checkForBufferOverflow();
      return;
    }
    pendingFragments.push(chunk);
    const input = pendingFragments.join("");
    pendingFragments.length = 0;
    pendingFragmentsLength = 0;
    storeTrailing(processLines(input));
    checkForBufferOverflow();
  }
  function resumeAfterSkip(chunk) {
    if (chunk.length === 0) {
      return chunk;
    }
    if (skipNextLineFeed) {
      skipNextLineFeed = false;
      return chunk.charCodeAt(0) === LF ? chunk.slice(1) : chunk;
    }
    const crIndex = chunk.indexOf("\r");
    const lfIndex = chunk.indexOf("\n");
    const lineEnd = crIndex === -1 ? lfIndex : lfIndex === -1 ? crIndex : crIndex < lfIndex ? crIndex : lfIndex;
    if (lineEnd === -1) {
      return "";
    }
    if (lineEnd === chunk.length - 1 && chunk.charCodeAt(lineEnd) === CR) {
      skippingLine = false;
      skipNextLineFeed = true;
      return "";
    }
    skippingLine = false;
    return chunk.slice(lineEnd + (chunk.charCodeAt(lineEnd) === CR && chunk.charCodeAt(lineEnd + 1) === LF ? 2 : 1));
  }
  function storeTrailing(trailing) {
    if (!trailing)
      return;
    if (trailing.charCodeAt(trailing.length - 1) === CR) {
      skipNextLineFeed = true;
      parseLine(trailing, 0, trailing.length - 1);
      return;
    }
    if (shouldBufferTrailing(trailing)) {
      pendingFragments.push(trailing);
      pendingFragmentsLength = trailing.length;
      return;
    }
    skippingLine = true;
  }
  function shouldBufferTrailing(trailing) {
    const firstCharCode = trailing.charCodeAt(0);
    return firstCharCode === 58 && !!onComment || firstCharCode === 100 && isPotentialField(trailing, "data") || firstCharCode === 101 && isPotentialField(trailing, "event") || firstCharCode === 105 && isPotentialField(trailing, "id") || firstCharCode === 114 && isPotentialField(trailing, "retry");
  }
  function checkForBufferOverflow() {
    if (terminated)
      return true;
    if (maxBufferSize === void 0)
      return false;
    if (pendingFragmentsLength + (data ? data.length - 1 : 0) <= maxBufferSize)
      return false;
    terminated = true;
    pendingFragments.length = 0;
    pendingFragmentsLength = 0;
    id = void 0;
    data = void 0;
    eventType = void 0;
    skippingLine = false;
    skipNextLineFeed = false;
    onError === null || onError === void 0 ? void 0 : onError(new ParseError(`Buffered data exceeded max buffer size of ${maxBufferSize} characters`, {
      type: "max-buffer-size-exceeded"
    }));
    return true;
  }
  function processLines(chunk) {
    let searchIndex = 0;
    if (chunk.indexOf("\r") === -1) {
      let lfIndex2 = chunk.indexOf("\n", searchIndex);
      while (lfIndex2 !== -1) {
        if (searchIndex === lfIndex2) {
          dispatchEvent();
          searchIndex = lfIndex2 + 1;
          lfIndex2 = chunk.indexOf("\n", searchIndex);
          continue;
        }
        const firstCharCode = chunk.charCodeAt(searchIndex);
        if (isDataPrefix(chunk, searchIndex, firstCharCode)) {
          const valueStart = chunk.charCodeAt(searchIndex + 5) === SPACE ? searchIndex + 6 : searchIndex + 5;
          const value = chunk.slice(valueStart, lfIndex2);
          if (data === void 0 && chunk.charCodeAt(lfIndex2 + 1) === LF) {
            dispatchEvent(value);
            searchIndex = lfIndex2 + 2;
            lfIndex2 = chunk.indexOf("\n", searchIndex);
            continue;
          }
          appendData(value);
        } else if (isEventPrefix(chunk, searchIndex, firstCharCode)) {
          eventType = chunk.slice(chunk.charCodeAt(searchIndex + 6) === SPACE ? searchIndex + 7 : searchIndex + 6, lfIndex2) || void 0;
        } else {
          parseLine(chunk, searchIndex, lfIndex2);
        }
        if (checkForBufferOverflow())
          return "";
        searchIndex = lfIndex2 + 1;
        lfIndex2 = chunk.indexOf("\n", searchIndex);
      }
      return chunk.slice(searchIndex);
    }
    let crIndex = chunk.indexOf("\r", searchIndex);
    let lfIndex = chunk.indexOf("\n", searchIndex);
    while (searchIndex < chunk.length) {
      let lineEnd = -1;
      if (crIndex !== -1 && lfIndex !== -1) {
        lineEnd = crIndex < lfIndex ? crIndex : lfIndex;
      } else if (crIndex !== -1) {
        if (crIndex === chunk.length - 1) {
          lineEnd = -1;
        } else {
          lineEnd = crIndex;
        }
      } else if (lfIndex !== -1) {
        lineEnd = lfIndex;
      }
      if (lineEnd === -1) {
        break;
      }
      parseLine(chunk, searchIndex, lineEnd);
      if (checkForBufferOverflow())
        return "";
      searchIndex = lineEnd + 1;
      if (chunk.charCodeAt(searchIndex - 1) === CR && chunk.charCodeAt(searchIndex) === LF) {
        searchIndex++;
      }
      if (crIndex !== -1 && crIndex < searchIndex) {
        crIndex = chunk.indexOf("\r", searchIndex);
      }
      if (lfIndex !== -1 && lfIndex < searchIndex) {
        lfIndex = chunk.indexOf("\n", searchIndex);
      }
    }
    return chunk.slice(searchIndex);
  }
  function parseLine(chunk, start, end) {
    if (start === end) {
      dispatchEvent();
      return;
    }
    const firstCharCode = chunk.charCodeAt(start);
    if (isDataPrefix(chunk, start, firstCharCode)) {
      const valueStart = chunk.charCodeAt(start + 5) === SPACE ? start + 6 : start + 5;
      appendData(chunk.slice(valueStart, end));
      return;
    }
    if (isEventPrefix(chunk, start, firstCharCode)) {
      eventType = chunk.slice(chunk.charCodeAt(start + 6) === SPACE ? start + 7 : start + 6, end) || void 0;
      return;
    }
    if (firstCharCode === 105 && chunk.charCodeAt(start + 1) === 100 && chunk.charCodeAt(start + 2) === 58) {
      const value2 = chunk.slice(chunk.charCodeAt(start + 3) === SPACE ? start + 4 : start + 3, end);
      if (!value2.includes("\0"))
        id = value2;
      return;
    }
    if (firstCharCode === 58) {
      if (onComment) {
        const line2 = chunk.slice(start, end);
        onComment(line2.slice(chunk.charCodeAt(start + 1) === SPACE ? 2 : 1));
      }
      return;
    }
    const line = chunk.slice(start, end);
    const fieldSeparatorIndex = line.indexOf(":");
    if (fieldSeparatorIndex === -1) {
      processField(line, "", line);
      return;
    }
    const field = line.slice(0, fieldSeparatorIndex);
    const offset = line.charCodeAt(fieldSeparatorIndex + 1) === SPACE ? 2 : 1;
    const value = line.slice(fieldSeparatorIndex + offset);
    processField(field, value, line);
  }
  function appendData(value) {
    if (maxBufferSize === void 0) {
      data = data === void 0 ? value : data + "\n" + value;
      return;
    }
    const prefix = data !== null && data !== void 0 ? data : "";
    data = prefix + (prefix.length + value.length <= maxBufferSize ? [value, "\n"].join("") : value + "\n");
  }
  function processField(field, value, line) {
    switch (field) {
      case "event":
        eventType = value || void 0;
        break;
      case "data":
        appendData(value);
        break;
      case "id":
        if (!value.includes("\0"))
          id = value;
        break;
      case "retry":
        if (/^\d+$/.test(value)) {
          onRetry === null || onRetry === void 0 ? void 0 : onRetry(parseInt(value, 10));
        } else {
          onError === null || onError === void 0 ? void 0 : onError(new ParseError(`Invalid \`retry\` value: "${value}"`, {
            type: "invalid-retry",
            value,
            line
          }));
        }
        break;
      default:
        onError === null || onError === void 0 ? void 0 : onError(new ParseError(`Unknown field "${field.length > 20 ? `${field.slice(0, 20)}\u2026` : field}"`, { type: "unknown-field", field, value, line }));
        break;
    }
  }
  function dispatchEvent(payload = maxBufferSize === void 0 || data === void 0 ? data : data.slice(0, -1)) {
    const eventId = id;
    const event = eventType;
    id = void 0;
    data = void 0;
    eventType = void 0;
    if (eventId !== void 0) {
      onId === null || onId === void 0 ? void 0 : onId(eventId);
    }
    if (payload !== void 0) {
      onEvent === null || onEvent === void 0 ? void 0 : onEvent({ id: eventId, event, data: payload });
    }
  }
  function reset(options = {}) {
    if (options.consume && pendingFragments.length > 0) {
      const incompleteLine = pendingFragments.join("");
      parseLine(incompleteLine, 0, incompleteLine.length);
    }
    bomPrefix = "";
    id = void 0;
    data = void 0;
    eventType = void 0;
    pendingFragments.length = 0;
    pendingFragmentsLength = 0;
    terminated = false;
    skippingLine = false;
    skipNextLineFeed = false;
  }
  return { feed, reset };
}
function isDataPrefix(chunk, i, firstCharCode) {
  return firstCharCode === 100 && chunk.charCodeAt(i + 1) === 97 && chunk.charCodeAt(i + 2) === 116 && chunk.charCodeAt(i + 3) === 97 && chunk.charCodeAt(i + 4) === 58;
}
function isEventPrefix(chunk, i, firstCharCode) {
  return firstCharCode === 101 && chunk.charCodeAt(i + 1) === 118 && chunk.charCodeAt(i + 2) === 101 && chunk.charCodeAt(i + 3) === 110 && chunk.charCodeAt(i + 4) === 116 && chunk.charCodeAt(i + 5) === 58;
}
function isPotentialField(line, field) {
  let i = 1;
  while (i < line.length && i < field.length) {
    if (line.charCodeAt(i) !== field.charCodeAt(i)) {
      return false;
    }
    i++;
  }
  return line.length <= field.length || line.charCodeAt(field.length) === 58;
}

// src/tabs.ts
var protocol = 2;
var heartbeatInterval = 2e3;
var maxMissedHeartbeats = 3;
var linkTimeout = 15e4;
function canShare() {
  return !!(globalThis.document && globalThis.isSecureContext && globalThis.navigator?.locks && globalThis.BroadcastChannel && !globalThis.process?.versions?.node);
}
async function groupName(application, identity) {
  const text = new TextEncoder().encode(JSON.stringify([application, identity]));
  return `trellis:${protocol}:${new Uint32Array(await crypto.subtle.digest("SHA-256", text))}`;
}
var Member = class {
  // releases the lock, or cancels the request for it
  /** `onDenied` is called if the browser does not allow the page to use locks. */
  constructor(name, newSource, onDenied) {
    __publicField(this, "name", name);
    __publicField(this, "newSource", newSource);
    __publicField(this, "onDenied", onDenied);
    __publicField(this, "announcements");
    // receives a message when the owner changes
    __publicField(this, "requests");
    __publicField(this, "timer");
    __publicField(this, "inbox");
    // its name identifies the link
    __publicField(this, "owner");
    // the first owner that responded on the link
    __publicField(this, "queries", /* @__PURE__ */ new Map());
    __publicField(this, "lastId", 0);
    __publicField(this, "missedHeartbeats", 0);
    __publicField(this, "claim");
    this.announcements = new BroadcastChannel(name);
    this.announcements.onmessage = () => this.openLink();
    this.requests = new BroadcastChannel(name + ":requests");
    this.timer = setInterval(() => {
      if (this.missedHeartbeats++ < maxMissedHeartbeats) return this.sendRequest();
      this.missedHeartbeats = 0;
      this.requestLock(true);
    }, heartbeatInterval);
    this.openLink();
    this.requestLock(false);
  }
  /** Replaces the tab's queries. */
  setQueries(queries) {
    this.queries = new Map(
      queries.map((query) => [
        query,
        this.queries.get(query) ?? { id: ++this.lastId, results: [] }
      ])
    );
    this.sendRequest();
  }
  /** Leaves the group. No function of a query is called afterward. */
  close() {
    clearInterval(this.timer);
    this.claim.abort();
    this.closeLink();
    this.announcements.close();
    this.requests.close();
  }
  sendRequest(queries = [...this.queries]) {
    this.requests.postMessage({
      link: this.inbox.name,
      queries: queries.map(([{ on, isList }, { id }]) => [id, on, isList])
    });
  }
  closeLink() {
    if (this.inbox) this.sendRequest([]);
    this.inbox?.close();
  }
  openLink() {
    this.closeLink();
    this.owner = void 0;
    this.missedHeartbeats = 0;
    this.inbox = new BroadcastChannel(`${this.name}:${randomHex()}`);
    this.inbox.onmessage = ({ data }) => this.receive(data);
    this.sendRequest();
  }
  receive({ owner, id, results, error, isRejected }) {
    if (owner !== (this.owner ?? (this.owner = owner))) return;
    this.missedHeartbeats = 0;
    const [query, state] = [...this.queries].find(([, state2]) => state2.id === id) ?? [];
    if (!query || !state) return;
    if (error) return query.onError(decodeError(error), !!isRejected);
    state.results = results.map(
      (item) => typeof item === "number" ? state.results[item] : item[0]
    );
    query.onResults(state.results);
  }
  /** Waits for the lock, or takes it if `steal` is true, and acts as the owner while holding it. */
  requestLock(steal) {
    this.claim?.abort();
    const { signal } = this.claim = new AbortController();
    navigator.locks.request(this.name, steal ? { steal } : { signal }, () => {
      if (signal.aborted) return;
      const stop = serveGroup(this.name, this.newSource());
      return new Promise((release) => signal.onabort = () => release(stop()));
    }).catch((error) => {
      if (signal.aborted) return;
      if (error.name === "AbortError")
        this.requestLock(false);
      else this.onDenied();
    });
  }
};
function serveGroup(name, source) {
  const owner = randomHex();
  const links = /* @__PURE__ */ new Map();
  const requests = new BroadcastChannel(name + ":requests");
  let isStopped = false;
  const announce = () => {
    const channel = new BroadcastChannel(name);
    channel.postMessage(0);
    channel.close();
  };
  const update = ({ link: address, queries }) => {
    const link = links.get(address) ?? {
      channel: new BroadcastChannel(address),
      cancels: /* @__PURE__ */ new Map()
    };
    const send = (response) => link.channel.postMessage({ owner, ...response });
    const previous = link.cancels;
    link.cancels = /* @__PURE__ */ new Map();
    for (const [id, on, isList] of queries) {
      let sent = /* @__PURE__ */ new Map();
      link.cancels.set(
        id,
        previous.get(id) ?? source.serve({
          on,
          isList,
          onResults(results) {
            send({ id, results: results.map((item) => sent.get(item) ?? [item]) });
            sent = new Map(results.map((item, index) => [item, index]));
          },
          onError: (error, isRejected) => send({ id, error: encodeError(error), isRejected })
        })
      );
    }
    for (const [id, cancel] of previous) if (!link.cancels.has(id)) cancel();
    clearTimeout(link.timer);
    if (isStopped) for (const cancel of link.cancels.values()) cancel();
    if (queries.length && !isStopped) {
      links.set(address, link);
      link.timer = setTimeout(update, linkTimeout, { link: address, queries: [] });
      send();
    } else {
      links.delete(address);
      link.channel.close();
    }
  };
  requests.onmessage = ({ data }) => update(data);
  announce();
  return () => {
    isStopped = true;
    requests.close();
    for (const link of links.keys()) update({ link, queries: [] });
    announce();
  };
}
function encodeError(error) {
  const { name, message, code, status, operation, retryAfter, reason, run, property: property3 } = error;
  return {
    name,
    message,
    code,
    status,
    operation,
    retryAfter,
    ...reason && { reason },
    ...property3 && { property: property3 },
    ...run && { run }
  };
}
function decodeError({ name, message, ...fields }) {
  const errorClass = errorClasses[name];
  return errorClass ? Object.assign(new errorClass(fields.code, message), fields) : Object.assign(new Error(message), { name });
}

// src/live.ts
var idleTimeout = 4e4;
var maxQueriesPerStream = 32;
var maxQueryBytes = 6e3;
var maxRetained = 4 << 20;
var maxPlainStreams = 2;
var lifecycleEvents = ["pagehide", "freeze", "pageshow", "resume"];
var Feed = class _Feed {
  // whether the page is frozen or in the back/forward cache
  /** `parent` is set if this feed runs the queries of the group that `parent` has joined. */
  constructor(session, parent) {
    __publicField(this, "session", session);
    __publicField(this, "parent", parent);
    __publicField(this, "subscriptions", /* @__PURE__ */ new Map());
    __publicField(this, "streams");
    __publicField(this, "positions", []);
    __publicField(this, "user");
    // UUID of the results' user, or `expired`
    __publicField(this, "token");
    // the token with which the streams were opened
    __publicField(this, "unwatch");
    __publicField(this, "isShared");
    // whether the results come from a group of tabs
    __publicField(this, "member");
    __publicField(this, "polling", Promise.resolve());
    // the last poll in the queue
    __publicField(this, "isSuspended", false);
    /**
     * Makes the parent leave its group, which aborts this feed's requests, if the `token` option has
     * supplied a new token. The results for that token must not reach the other tabs.
     */
    __publicField(this, "checkToken", (token) => {
      if (this.parent?.adoptToken(token)) this.parent.reconnect();
    });
    this.isShared = !parent && !session.transport.customFetch && canShare();
    Object.seal(this);
  }
  add(path, query, isAggregate, callback, onError = reportCallbackError, expand = "") {
    if (path.lastIndexOf("/") > 0) throw new TypeError("Live queries do not support connections");
    const { filter, limit, ...clauses } = clausesOf(query);
    if (isAggregate !== clauses.isAggregate)
      throw new TypeError(
        "Use aggregate to select count(*), sum, avg, min or max, and find otherwise"
      );
    const isList = isAggregate || limit !== void 0;
    const order = isList ? void 0 : comparator(query);
    if (!isList && (!order || expand))
      throw new TypeError(
        "A live query that has expand, or is sorted by relevance, by near or with collate, requires limit(n)"
      );
    const paths = sortKeys(query)?.map(({ path: path2 }) => path2) ?? [];
    const text = isList ? query : widen(paths.join().includes(".") ? query : filter, paths);
    const project = projection(isList ? "" : query);
    const on = decodeURIComponent(path.slice(1)) + (text && ":" + text);
    const key = encodeURIComponent(on) + (expand && "&" + encodeURIComponent(expand));
    return this.listen(key, isList, {
      order,
      callback: (rows, status) => callback(project(rows), status),
      onError
    });
  }
  /** Subscribes to a list that the server sends in full after every change. */
  addList(path, callback, onError = reportCallbackError) {
    return this.listen(encodeURIComponent(path.slice(1)), true, {
      order: void 0,
      callback,
      onError
    });
  }
  serve({ on, isList, onResults, onError }) {
    const existing = this.subscriptions.get(on);
    if (existing) this.refresh(existing);
    return this.listen(on, isList, {
      order: () => 0,
      callback: onResults,
      onError: (error) => onError(error, !this.subscriptions.has(on))
    });
  }
  /** Withholds a subscription's results until the server has updated them. */
  refresh(sub) {
    sub.consistent = false;
    sub.changed = true;
    sub.shared = void 0;
    this.reconnect();
  }
  listen(on, isList, listener) {
    this.unwatch ?? (this.unwatch = this.watchSession());
    const existing = this.subscriptions.get(on);
    const subscription = existing ?? {
      on,
      entities: /* @__PURE__ */ new Map(),
      list: isList ? [] : void 0,
      changed: true,
      consistent: false,
      listeners: /* @__PURE__ */ new Set()
    };
    subscription.listeners.add(listener);
    if (existing) {
      this.session.accessToken(true).then(
        (token) => {
          if (this.adoptToken(token)) this.reconnect();
          if (existing.consistent) notify(existing, listener);
          if (existing.outage) reportError(existing, listener, existing.outage);
        },
        (error) => reportError(existing, listener, error)
      );
    } else {
      this.subscriptions.set(on, subscription);
      this.reconnect();
    }
    const unsubscribe = () => {
      subscription.listeners.delete(listener);
      if (this.member || [...this.subscriptions.values()].every((sub) => !sub.listeners.size))
        this.reconnect();
    };
    unsubscribe.refresh = () => this.refresh(subscription);
    return unsubscribe;
  }
  /**
   * Records the current token. If the `token` option has supplied a new one, which may belong to
   * another user, it withholds the results until the server has updated them, and returns true.
   */
  adoptToken(token) {
    const changed = token !== this.token && !this.session.current;
    this.token = token;
    if (changed) this.invalidateResults();
    return changed;
  }
  /** Withholds the results, and leaves the group of tabs, because the user may have changed. */
  invalidateResults() {
    this.leaveGroup();
    for (const sub of this.subscriptions.values()) {
      sub.consistent = false;
      sub.changed = true;
    }
  }
  /** Keeps the session alive and follows its changes, until the returned function is called. */
  watchSession() {
    const release = this.session.hold();
    let token = this.session.current?.token;
    const unsubscribe = this.session.subscribe((user) => {
      const previous = token;
      token = this.session.current?.token;
      const identity = user?.uuid ?? (this.session.expired && "expired");
      if (identity !== this.user) {
        this.user = identity;
        for (const sub of this.subscriptions.values()) sub.outage = void 0;
        this.positions = [];
        this.invalidateResults();
      } else if (token === previous) {
        return;
      }
      this.reconnect();
    });
    const onLifecycle = ({ type }) => {
      this.isSuspended = type === "pagehide" || type === "freeze";
      if (this.isSuspended) this.leaveGroup();
      this.reconnect();
    };
    const events = this.isShared ? lifecycleEvents : [];
    for (const type of events) addEventListener(type, onLifecycle, true);
    this.isSuspended = false;
    return () => {
      for (const type of events) removeEventListener(type, onLifecycle, true);
      unsubscribe();
      release();
    };
  }
  /** Reopens the streams. Calls made before the next microtask are coalesced. */
  reconnect() {
    this.streams?.abort();
    const { signal } = this.streams = new AbortController();
    queueMicrotask(() => {
      if (signal.aborted) return;
      for (const sub of this.subscriptions.values())
        if (!sub.listeners.size) this.subscriptions.delete(sub.on);
      if (this.isShared && this.subscriptions.size) return void this.joinGroup(signal);
      this.leaveGroup();
      const parts = [];
      for (const sub of this.subscriptions.values()) {
        const last = parts[parts.length - 1];
        if (last && fitsInStream([...last, sub])) last.push(sub);
        else parts.push([sub]);
      }
      const isPlain = !!this.parent && this.session.transport.nodes[0].startsWith("http:");
      const previous = this.positions;
      this.positions = parts.map((part, i) => {
        const resumes = previous[i]?.subscriptions.every(
          (old) => (this.subscriptions.get(old.on) ?? old) === old
        );
        const position = resumes ? { ...previous[i] } : { since: "", subscriptions: [] };
        void this.keepConnected(part, position, isPlain && i >= maxPlainStreams, signal);
        return position;
      });
      if (parts.length) return;
      this.unwatch?.();
      this.unwatch = void 0;
    });
  }
  /** Joins the group of the current user's tabs if necessary, and passes the queries to it. */
  async joinGroup(signal) {
    const { session } = this;
    const stopSharing = () => {
      this.isShared = false;
      this.reconnect();
    };
    while (!signal.aborted && !this.isSuspended) {
      try {
        const token = await session.accessToken(true);
        if (signal.aborted) return;
        this.adoptToken(token);
        const user = session.current?.user?.uuid;
        if (!user && token !== await session.accessToken(true)) return stopSharing();
        const name = await groupName(session.key, user ?? token ?? "");
        if (signal.aborted) return;
        if (this.member?.name !== name) this.leaveGroup();
        this.member ?? (this.member = new Member(name, () => new _Feed(session, this), stopSharing));
        return this.member.setQueries(
          [...this.subscriptions.values()].map((sub) => this.share(sub))
        );
      } catch (error) {
        if (signal.aborted) return;
        this.leaveGroup();
        const subscriptions = [...this.subscriptions.values()];
        if (isRejection(error))
          return this.cancel(subscriptions.map((sub) => [sub, error]));
        reportOutage(subscriptions, error);
        await sleep(1e3, signal);
      }
    }
  }
  leaveGroup() {
    this.member?.close();
    this.member = void 0;
  }
  share(sub) {
    const shared = sub.shared ?? (sub.shared = {
      on: sub.on,
      isList: !!sub.list,
      onResults: (results) => sub.shared === shared && replaceResults(sub, results),
      onError: (error, isRejected) => isRejected ? this.cancel([[sub, error]]) : reportOutage([sub], error)
    });
    return shared;
  }
  /** Reads a stream, and reopens it after errors, until `signal` is aborted. */
  async keepConnected(subscriptions, position, isPolled, signal) {
    const { retryTimeout } = this.session.transport;
    let retryDelay = 1e3;
    let failingSince;
    while (!signal.aborted) {
      const started = Date.now();
      try {
        this.adoptToken(await this.session.accessToken(true));
        if (signal.aborted) return;
        const read = async () => {
          if (!signal.aborted)
            await this.readStream(
              subscriptions,
              position,
              isPolled,
              signal,
              (delay) => retryDelay = delay
            );
        };
        await (isPolled ? this.polling = this.polling.then(read, read) : read());
        failingSince = void 0;
      } catch (cause) {
        if (signal.aborted) return;
        const error = cause;
        if (isRejection(error)) return this.cancelRejected(subscriptions, error, signal);
        failingSince ?? (failingSince = started);
        if (error !== emptyStream || Date.now() - failingSince >= retryTimeout)
          reportOutage(subscriptions, error);
        await sleep(error.retryAfter * 1e3 || 0, signal);
      }
      await sleep(retryDelay * (0.5 + Math.random()), signal);
    }
  }
  /**
   * Opens a stream and applies its messages until it ends or, if `isPolled` is true, until the
   * results are up to date. Throws if it delivers no event.
   */
  async readStream(subscriptions, position, isPolled, signal, onRetry) {
    const connection = new AbortController();
    const abort = () => connection.abort();
    signal.addEventListener("abort", abort);
    let timer;
    const resetTimer = () => {
      clearTimeout(timer);
      timer = setTimeout(abort, idleTimeout);
    };
    let received = 0;
    let healthy = false;
    const parser = createParser({
      onRetry,
      // The parser reports an event's ID before its data. That order matters, because a callback can
      // reopen the streams, which must then resume after this event.
      onId: (since) => {
        if (!connection.signal.aborted) Object.assign(position, { since, subscriptions });
        healthy = true;
      },
      onEvent: ({ id, data }) => {
        if (connection.signal.aborted) return;
        try {
          const message = JSON.parse(data);
          applyChanges(subscriptions, message);
          if (!id || message.more) return;
        } catch (error) {
          position.since = "";
          throw error;
        }
        if (isPolled) abort();
        received || (received = 1);
        if (received > maxRetained && needsXhr()) this.reconnect();
      }
    });
    try {
      const read = await this.session.send(
        "GET",
        `/_changes?strict=true&${encodeQueries(subscriptions)}`,
        {
          query: { since: position.since },
          as: "stream",
          onToken: this.checkToken,
          signal: connection.signal,
          headers: { Accept: "text/event-stream" }
        }
      );
      resetTimer();
      await read((text) => {
        resetTimer();
        received && (received = received + text.length);
        parser.feed(text);
      });
      if (!healthy) throw emptyStream;
    } finally {
      clearTimeout(timer);
      signal.removeEventListener("abort", abort);
      abort();
    }
  }
  /** Finds and cancels the queries that the server rejects, then resumes the others. */
  async cancelRejected(subscriptions, error, signal) {
    let rejected = /* @__PURE__ */ new Map();
    const named = subscriptions[subscriptions.length > 1 ? error.operation : 0];
    if (named) rejected.set(named, error);
    for (const sub of named ? [] : subscriptions.filter((sub2) => !sub2.list)) {
      await this.session.send("GET", `/_changes?on=${sub.on}&since=now`, { signal }).catch((cause) => {
        if (!(cause instanceof UnavailableError) && cause.status !== 429) rejected.set(sub, cause);
      });
    }
    if (signal.aborted) return;
    if (!rejected.size) rejected = new Map(subscriptions.map((sub) => [sub, error]));
    this.cancel([...rejected]);
  }
  /** Ends subscriptions, and reports the reasons to their listeners. */
  cancel(rejected) {
    for (const [sub] of rejected)
      if (this.subscriptions.get(sub.on) === sub) this.subscriptions.delete(sub.on);
    this.reconnect();
    for (const [sub, cause] of rejected)
      for (const listener of [...sub.listeners]) reportError(sub, listener, cause);
  }
};
var emptyStream = new UnavailableError("no_answer", "The server closed the stream without data");
function isRejection(error) {
  return error instanceof TrellisError && !(error instanceof UnavailableError || [0, 408, 429].includes(error.status));
}
function encodeQueries(subscriptions) {
  return subscriptions.map(({ on }, i) => "on=" + on.replace("&", `&expand.${i}=`)).join("&");
}
function fitsInStream(subscriptions) {
  return subscriptions.length <= maxQueriesPerStream && encodeQueries(subscriptions).length <= maxQueryBytes;
}
function reportOutage(subscriptions, error) {
  for (const sub of subscriptions) {
    if (sub.outage) continue;
    sub.outage = error;
    sub.changed = true;
    for (const listener of [...sub.listeners]) reportError(sub, listener, error);
  }
}
function applyChanges(subscriptions, { reset, changes, more }) {
  const clear = (sub) => {
    sub.entities.clear();
    sub.list && (sub.list = []);
    sub.changed = true;
  };
  if (reset) subscriptions.forEach(clear);
  for (const { on = 0, reset: reset2, set, out, rows } of changes) {
    const sub = subscriptions[on];
    if (reset2) clear(sub);
    else if (sub.list) sub.list = rows ?? sub.list.filter((e) => e.uuid !== (out ?? set.uuid));
    else if (set) sub.entities.set(set.uuid, set);
    else sub.entities.delete(out);
    sub.changed = true;
  }
  for (const { on = 0, set, index } of changes)
    if (index !== void 0) subscriptions[on].list.splice(index, 0, set);
  for (const sub of subscriptions) {
    if (more)
      sub.consistent = false;
    else publish(sub);
  }
}
function replaceResults(sub, received) {
  const { list, entities } = sub;
  let changed = received.length !== (list?.length ?? entities.size);
  const results = received.map((item, index) => {
    const old = list ? list[index] : entities.get(item.uuid);
    if (old === item || JSON.stringify(old) === JSON.stringify(item))
      return received[index] = old;
    changed = true;
    return item;
  });
  if (list) sub.list = results;
  else sub.entities = new Map(results.map((entity) => [entity.uuid, entity]));
  sub.changed || (sub.changed = changed);
  publish(sub);
}
function publish(sub) {
  sub.consistent = true;
  if (!sub.changed) return;
  sub.changed = false;
  sub.outage = void 0;
  for (const listener of [...sub.listeners]) notify(sub, listener);
}
function notify(subscription, listener) {
  if (!subscription.listeners.has(listener)) return;
  try {
    listener.callback(
      subscription.list?.slice() ?? [...subscription.entities.values()].sort(listener.order),
      { stale: false, partial: false }
    );
  } catch (error) {
    reportError(subscription, listener, error);
  }
}
function reportError(subscription, listener, error) {
  try {
    if (subscription.listeners.has(listener)) listener.onError(error);
  } catch (cause) {
    reportCallbackError(cause);
  }
}

// src/overlay.ts
function applyWrites(results, writes) {
  let list = [...results];
  for (const { kind, uuid, properties, preview, time = 0 } of writes) {
    if (kind === "remove") {
      list = list.filter((entity) => entity.uuid !== uuid);
      continue;
    }
    if (kind === "create" && !list.some((entity) => entity.uuid === uuid)) {
      const queued = isUuid(uuid) ? parseInt(uuid.replace("-", "").slice(0, 12), 16) : time;
      const created = list.reduce(
        (next, { created: created2 }) => created2 >= next ? created2 + 1 : next,
        queued
      );
      const metadata = { etag: "", path: "", expand: {}, ...preview?.metadata };
      list.unshift({ ...preview, uuid, type: "", created, modified: created, metadata });
    }
    list = list.map(
      (entity) => entity.uuid === uuid ? withChanges(entity, properties, time) : entity
    );
  }
  return list;
}
function withChanges(entity, changes, time) {
  const { uuid, type, created, metadata } = entity;
  const modified = Math.max(entity.modified, time);
  const merged = Object.entries({ ...entity, ...changes });
  const stored = merged.filter(([, value]) => value !== null && value !== "");
  return { ...Object.fromEntries(stored), uuid, type, created, modified, metadata };
}

// src/providers.ts
var Providers = class {
  /** @internal */
  constructor(app) {
    __publicField(this, "app", app);
  }
  async all() {
    return (await sendToAccount(this.app, "GET", "_providers")).data;
  }
  /**
   * Links the account that an ID token or access token of the provider belongs to. Throws a
   * `DuplicateError` if another user has linked that account.
   */
  link(provider, token, proof = {}) {
    return this.add({ provider, token }, proof);
  }
  /** Redirects the browser to the provider. Call `finishLink` on the page that it returns to. */
  async linkWithRedirect(redirect) {
    await startRedirect(this.app.url, await this.storageKey(), redirect, { link: "true" });
  }
  /**
   * Completes `linkWithRedirect` if the browser has just returned from the provider, and otherwise
   * returns `undefined`. If it fails because `proof` is missing or wrong, you can call it again.
   */
  async finishLink(proof = {}) {
    const result = readRedirect(await this.storageKey(), "link_code");
    if (!result) return void 0;
    try {
      const linked = await this.add(
        { link_code: result.code, code_verifier: result.verifier },
        proof
      );
      result.clear();
      return linked;
    } catch (error) {
      if (error.code === "invalid_grant") result.clear();
      throw error;
    }
  }
  /** Unlinks a provider, unless it is the user's last way to sign in. */
  async unlink(provider, proof = {}) {
    await sendToAccount(
      this.app,
      "DELETE",
      "_providers?id=" + encodeId(provider),
      encodeProof(proof)
    );
  }
  async add(identity, proof) {
    await this.app.ready;
    const uuid = this.app.user?.uuid;
    const body = { ...identity, ...encodeProof(proof) };
    const { data } = await sendToAccount(this.app, "POST", "_providers", body);
    await this.app.session.upgrade({ uuid });
    return data;
  }
  /** The key includes the user's UUID, so that another user cannot finish the link. */
  async storageKey() {
    await this.app.ready;
    return `${this.app.session.key}:link:${this.app.user?.uuid}`;
  }
};

// src/push.ts
function recipientPath(to) {
  if (to === "everyone") return "/devices/*";
  const kind = Object.keys(to ?? {}).join();
  if (!/^(user|group|device)$/.test(kind))
    throw new TypeError("Invalid recipients: must be { user }, { group }, { device } or 'everyone'");
  return `/${kind}s/${encodeSegment(to[kind])}`;
}

// src/teams.ts
var TeamQuery = class {
  /** @internal */
  constructor(app, path) {
    __publicField(this, "app", app);
    __publicField(this, "path", path);
  }
  /** Like `Query.live`. The list is empty while the signed-in user may not read it. */
  live(callback, onError) {
    return this.app.feed.addList(this.path, callback, onError);
  }
};
var Teams = class {
  /** @internal */
  constructor(app) {
    __publicField(this, "app", app);
  }
  /** Creates a team with the signed-in user as its admin. */
  async create(properties, options) {
    const message = { ...options, query: strict, body: entityBody(properties) };
    return (await this.app.send("POST", "/_teams", message)).entities[0];
  }
  /** Returns all teams of the signed-in user. */
  all(options) {
    return listAll(this.app, "/_teams", options);
  }
  /** Returns a live query for the teams of the signed-in user. */
  query() {
    return new TeamQuery(this.app, "/_teams");
  }
  /** Returns a live query for the members of a team. */
  membersQuery(team) {
    return new TeamQuery(this.app, teamPath(team) + "/members");
  }
  /** Returns a live query for the open invitations of a team, which only team admins can read. */
  invitationsQuery(team) {
    return new TeamQuery(this.app, teamPath(team) + "/invitations");
  }
  /** Returns a team, or `undefined` if it does not exist or the caller is not a member. */
  get(team, options) {
    return this.app.collection("_teams").get(team, options);
  }
  /** Updates the given properties and leaves the others unchanged. Requires a team admin. */
  async update(team, changes, options) {
    const message = { ...options, query: strict, body: entityBody(changes, team) };
    return (await this.app.send("PUT", teamPath(team), message)).entities[0];
  }
  /** Deletes a team and its invitations. Requires a team admin. */
  async delete(team, options) {
    await this.app.send("DELETE", teamPath(team), options);
  }
  /** Removes the signed-in user from a team. Throws a `ConflictError` for the last team admin. */
  leave(team, options) {
    return this.remove(team, "me", options);
  }
  /**
   * Sends an invitation by email, replacing any earlier invitation for the same team and address.
   * `role` defaults to `member`. Requires a team admin.
   */
  async invite(team, email, role, options) {
    const path = teamPath(team) + "/invitations";
    return (await this.app.request("POST", path, { email, role }, options)).entities[0];
  }
  /** Returns all open invitations of a team. Requires a team admin. */
  async invitations(team, options) {
    return listAll(this.app, teamPath(team) + "/invitations", options);
  }
  /** Revokes an invitation. Requires a team admin. */
  async revoke(team, invitation, options) {
    await this.app.send("DELETE", `${teamPath(team)}/invitations/${idSegment(invitation)}`, options);
  }
  /** Returns all members of a team. */
  async members(team, options) {
    return listAll(this.app, teamPath(team) + "/members", options);
  }
  /**
   * Changes a member's role and returns the member. Requires a team admin. Throws a `ConflictError`
   * if the change would demote the last team admin.
   */
  async setRole(team, member, role, options) {
    return (await this.app.request("PUT", memberPath(team, member), { role }, options)).entities[0];
  }
  /** Removes a member. Requires a team admin. Throws a `ConflictError` for the last team admin. */
  async remove(team, member, options) {
    await this.app.send("DELETE", memberPath(team, member), options);
  }
};
var Invitations = class {
  /** @internal */
  constructor(app) {
    __publicField(this, "app", app);
  }
  /**
   * Returns the names in an invitation link, without sending a request. Use them only for display,
   * because anyone can edit a link. A name is undefined if users cannot see it.
   */
  describe(link) {
    try {
      return {
        teamName: parameterOf(link, "teamName"),
        inviterName: parameterOf(link, "inviterName")
      };
    } catch {
      return {};
    }
  }
  /**
   * Returns all open invitations. The user must have proven their email address, for example with a
   * password reset. The confirmation link after sign-up is not sufficient.
   */
  all(options) {
    return listAll(this.app, "/_invitations", options);
  }
  /** Accepts an invitation and returns the team. */
  async accept(invitation, options) {
    return (await this.respond("POST", invitation, options)).entities[0];
  }
  /** Declines an invitation, which deletes it. */
  async decline(invitation, options) {
    await this.respond("DELETE", invitation, options);
  }
  respond(method, invitation, options) {
    const { uuid, token } = typeof invitation === "string" ? parseInvitationLink(invitation) : { uuid: invitation.uuid, token: void 0 };
    return this.app.request(method, "/_invitations/" + encodeSegment(uuid), { token }, options);
  }
};
function parseInvitationLink(link) {
  const fragment = "#" + link.split("#").slice(1).pop();
  const uuid = parameterOf(fragment, "invitation");
  const token = parameterOf(fragment, "token");
  if (!uuid || !token)
    throw new TypeError(
      "Invalid invitation link: must have the fragment #invitation={uuid}&token={token}"
    );
  return { uuid, token };
}
function listAll(app, path, options) {
  return new Query(app, path).all(options);
}
function idSegment(id) {
  return encodeSegment(idToString(id));
}
function teamPath(team) {
  return "/_teams/" + idSegment(team);
}
function memberPath(team, member) {
  return `${teamPath(team)}/members/${idSegment(member)}`;
}

// src/app.ts
var App = class extends Client {
  /**
   * Creates a client. `url` has the form `https://SERVER/ORGANIZATION/APPLICATION`. In a browser it
   * can also be a path, such as `/acme/todo`. Throws a `TypeError` if the URL is invalid.
   */
  constructor(url, options = {}) {
    const [, server, path] = /^(.+\/\/.+?)(\/[^/]+\/[^/]+)$/.exec(absoluteUrl(url)) ?? [];
    if (!path)
      throw new TypeError(
        `Invalid application URL "${url}": expected https://SERVER/ORGANIZATION/APPLICATION`
      );
    super(server, path, options);
    /** @internal */
    __publicField(this, "feed");
    /**
     * The optimistic overlay, for the other entry points.
     * @internal
     */
    __publicField(this, "applyWrites", applyWrites);
    /**
     * The requests for signed URLs that have not been sent yet, by path.
     * @internal
     */
    __publicField(this, "signing", /* @__PURE__ */ new Map());
    __publicField(this, "anonymousSignIn");
    this.feed = new Feed(this.session);
  }
  collection(name) {
    return new Collection(this, name);
  }
  /** The `users` collection. `users.get('me')` returns the signed-in user. */
  get users() {
    return new Collection(this, "users");
  }
  /** The signed-in user's teams. Requires the application setting `teams`. */
  get teams() {
    return new Teams(this);
  }
  /** The team invitations that were sent to the signed-in user. */
  get invitations() {
    return new Invitations(this);
  }
  get sessions() {
    return new Sessions(this, "/users/me/_sessions");
  }
  /** The identity providers with which the signed-in user can sign in. */
  get providers() {
    return new Providers(this);
  }
  /** Whether the signed-in user was created by `signInAnonymously` and has not been upgraded. */
  get isAnonymous() {
    return !!this.session.current?.anonymous;
  }
  /**
   * Whether a user's `email` is proven to belong to the holder of the account. `user` is a UUID or
   * a username, and defaults to the signed-in user. Only administrators can check other users.
   */
  async isEmailVerified(user = "me") {
    return (await this.send("GET", `/users/${encodeSegment(user)}/_email`)).data.proven;
  }
  /**
   * Signs in with a token that the app has obtained from an identity provider, for example with a
   * native SDK. Like `signIn`, it throws an `MfaRequiredError` if the account needs a second factor.
   */
  async signInWithProvider(provider, token) {
    return this.session.signIn(token, {}, "/auth/" + encodeSegment(provider));
  }
  /**
   * Creates an anonymous user and signs them in. If a user is already signed in, it returns that
   * user instead, because an anonymous user cannot return to a session that was replaced.
   */
  async signInAnonymously() {
    await this.ready;
    return this.user ?? (this.anonymousSignIn ?? (this.anonymousSignIn = this.session.signIn({ grant_type: "anonymous" }).finally(() => this.anonymousSignIn = void 0)));
  }
  /**
   * Turns the anonymous user into a full account with the same UUID and data. If the account
   * requires activation, such as email verification, `activated` is false and the user is signed out.
   */
  async upgrade(account) {
    const token = await this.session.accessToken();
    const { data } = await sendToAccount(this, "POST", "_upgrade", account);
    await (data.activated ? this.session.upgrade(data) : this.session.discard(token));
    return { activated: data.activated };
  }
  /**
   * Creates a user and signs them in. `username` defaults to `email`.
   *
   * If the account requires activation, such as email verification, the user is returned with
   * `activated: false` and is not signed in.
   */
  async signUp(user, options) {
    const { username = user.email, password } = user;
    if (!username || !password)
      throw new TypeError("signUp requires a password and either a username or an email");
    this.session.requireUserClient("sign up");
    const message = {
      ...options,
      body: entityBody({ ...user, username }),
      query: strict,
      anonymous: true
    };
    const { entities, activationRequired } = await this.send("POST", "/users", message);
    if (activationRequired || entities[0].activated === false)
      return { username, ...entities[0], activated: false };
    return this.signIn(username, password);
  }
  async call(name, args = {}, options) {
    checkFunctionName(name);
    if (args instanceof Blob) throw new TypeError("Invalid arguments: JSON cannot hold Blob");
    const headers = { Accept: "application/json; trellis=call" };
    const message = { ...options, headers, body: args, timeout: 33e4 };
    return (await this.send("POST", "/_functions/" + encodeURIComponent(name), message)).data;
  }
  live(name, args = {}, callback, onError) {
    checkFunctionName(name);
    const path = `/_functions/${name}:${encodeJson(args)}`;
    return this.feed.addList(path, ([result], status) => callback(result, status), onError);
  }
  /**
   * Stores a device's push token for a notifier, and links the device to the signed-in user until
   * their session is revoked. Call it after each sign-in. `device` is a random UUID that the app
   * stores and keeps secret. For Web Push, `token` is the browser's subscription.
   */
  async registerDevice(device, notifier, token) {
    if (token === void 0) throw new TypeError("Missing token");
    const path = "/devices/" + encodeSegment(device);
    await this.request("PUT", path, { [notifier + ".notifier.id"]: token });
    if (this.user) await this.request("POST", "/users/me" + path);
  }
  /** Sends a push notification. It returns once the notification is stored, before its delivery. */
  async notify(to, message, options) {
    if (message?.payloads && (message.title ?? message.body ?? message.url ?? message.data))
      throw new TypeError("Invalid message: must have payloads or a title and body, not both");
    const path = recipientPath(to) + "/notifications";
    return (await this.request("POST", path, message, options)).entities[0];
  }
  /** Starts a batch: a set of operations that are applied atomically. */
  batch() {
    return new Batch(this);
  }
  /** Returns a new time-ordered UUID (version 7). Pass it to `upsert` to create an entity. */
  newUuid() {
    const hex = Date.now().toString(16).padStart(12, "0") + randomHex();
    return hex.replace(/^(.{8})(.{4})(.{3})(.{3})(.{12}).*/, "$1-$2-7$3-8$4-$5");
  }
};
function checkFunctionName(name) {
  if (typeof name !== "string" || /^\.{0,2}$|:/.test(name))
    throw new TypeError(`Invalid function name "${name}": must be the name of an export`);
}

// src/deployments.ts
var Deployments = class {
  /** @internal */
  constructor(management, path) {
    __publicField(this, "management", management);
    __publicField(this, "path", path);
  }
  async send(method, path, message) {
    return (await this.management.send(method, this.path + path, message)).data;
  }
  /**
   * Submits a deployment, which takes effect completely or not at all. The server waits for a build
   * of at most 1,000 entities, and reports its failure as a `ConflictError` with `data`. A larger
   * build has the state `building`; pass the result to `wait`.
   */
  create(parts, options = {}) {
    const { dryRun, prune, allowDestructive, allowWidening, ifMatch, ...requestOptions } = options;
    const flag = (enabled) => enabled ? "true" : void 0;
    return this.send("POST", "", {
      ...requestOptions,
      body: parts,
      query: {
        dryRun: flag(dryRun),
        prune: flag(prune),
        allowDestructive: flag(allowDestructive),
        allowWidening: flag(allowWidening)
      },
      // Accept the version with or without the quotes of the ETag header.
      headers: ifMatch === void 0 ? {} : { "If-Match": ifMatchHeader(ifMatch.replace(/"/g, "")) }
    });
  }
  /** Returns one of the last 20 deployments. */
  get(id, options) {
    return this.send("GET", "/" + id, options);
  }
  /** Returns the last 20 deployments, newest first. */
  list(options) {
    return this.send("GET", "", options);
  }
  /** Makes a building deployment fail. Throws a `ConflictError` if it is already active. */
  cancel(id, options) {
    return this.send("DELETE", "/" + id, options);
  }
  /**
   * Waits until a deployment is no longer building, and returns it with its final state. Like
   * `create`, it reports a failure as a `ConflictError` with `data`.
   */
  async wait(deployment, { onBuild, signal } = {}) {
    while (deployment.state === "building") {
      onBuild?.(deployment);
      await sleep(500, signal);
      deployment = { ...deployment, ...await this.get(deployment.id, { signal }) };
    }
    const { id, error, violations } = deployment;
    if (!error) return deployment;
    const tolerable = violations && violations.tolerable === violations.count;
    const code = tolerable ? "confirmation_required" : "conflict";
    const failure = new ConflictError(code, `deployment ${id}: ${error}`, 409);
    throw Object.assign(failure, { data: deployment });
  }
};

// src/functions.ts
var Functions = class {
  /** @internal */
  constructor(management, path, deployments) {
    __publicField(this, "management", management);
    __publicField(this, "path", path);
    __publicField(this, "deployments", deployments);
  }
  send(method, path, options, body) {
    return this.management.send(method, this.path + path, { ...options, body });
  }
  /**
   * Replaces all functions. `code` is one ES module that imports only `trellis`. If it has new
   * migrations, the method waits for their build like `Deployments.wait`. `allowDestructive` is
   * required to migrate stored entities, to omit a migration that has run, or if queued calls would
   * fail.
   */
  async deploy(bundle, options) {
    const { data } = await this.send("PUT", confirmation(options), options, {
      sourceMap: "",
      ...bundle
    });
    if (data.state !== "building") return data;
    const { bundle: number, finished: deployed, state } = await this.deployments.wait(data, options);
    return { ...data, number, deployed, state };
  }
  /** Returns the deployed functions and their code. Throws a `NotFoundError` if there are none. */
  async deployment(options) {
    return (await this.send("GET", "", options)).data;
  }
  /** Removes all functions. `allowDestructive` is required if they have queued calls. */
  async undeploy(options) {
    await this.send("DELETE", confirmation(options), options);
  }
  /**
   * Returns runs, oldest first, and the nodes that did not respond. `since` is inclusive; without
   * it, the result has the newest runs. `limit` defaults to 100 and is at most 1,000.
   */
  async logs(query = {}, options) {
    const { data, unreachable = [] } = await this.send("GET", "/logs", { ...options, query });
    return { runs: data, unreachable };
  }
  /** Returns one page of queued and failed calls, and a cursor if there are more. */
  async calls(query = {}, options) {
    const { data, cursor } = await this.send("GET", "/calls", { ...options, query });
    return { calls: data, cursor };
  }
  /** Retries a failed call. */
  async retryCall(id, options) {
    await this.send("POST", `/calls/${encodeSegment(id)}/retry`, options);
  }
  /** Deletes a queued or failed call. */
  async deleteCall(id, options) {
    await this.send("DELETE", "/calls/" + encodeSegment(id), options);
  }
  /** Returns the data migrations in the order in which they run. */
  async migrations(options) {
    return (await this.send("GET", "/migrations", options)).data;
  }
  /** Returns the names of the secrets. Their values cannot be read. */
  async secrets(options) {
    return (await this.send("GET", "/secrets", options)).data;
  }
  /** Creates or replaces a secret. */
  async setSecret(name, value, options) {
    await this.send("PUT", secretPath(name), options, { value });
  }
  /** Deletes a secret. */
  async deleteSecret(name, options) {
    await this.send("DELETE", secretPath(name), options);
  }
};
function confirmation(options) {
  return options?.allowDestructive ? "?allowDestructive=true" : "";
}
function secretPath(name) {
  if (typeof name !== "string" || !/^[A-Za-z_]\w{0,63}$/.test(name))
    throw new TypeError(
      `Invalid secret name "${name}": must be an identifier of 1 to 64 characters`
    );
  return "/secrets/" + name;
}

// src/rows.ts
var chunkSize = 1 << 20;
async function runImport(client, imports, collection, file, { signal, onProgress, ...options }) {
  const body = { ...options, collection, size: file.size, fileName: file.name };
  let [job] = (await client.send("POST", imports, { body, signal })).entities;
  const path = `${imports}/${job.uuid}`;
  for (let offset = 0; offset < file.size; offset += chunkSize) {
    const chunk = file.slice(offset, offset + chunkSize, "application/octet-stream");
    await client.send("PUT", path + "/data", { query: { offset }, body: chunk, signal });
    onProgress?.({ phase: "upload", fraction: (offset + chunk.size) / file.size });
  }
  while (job.state !== "FINISHED" && job.state !== "FAILED") {
    await sleep(200, signal);
    job = (await client.send("GET", path, { signal })).entities[0];
    const done = job.state === "FINISHED" ? file.size : job.done ?? 0;
    onProgress?.({ phase: "import", fraction: done / file.size });
  }
  const result = {
    created: job.file.importedEntityCount,
    updated: job.file.updatedEntityCount,
    failed: job.file.failedLineCount,
    errors: (await client.send("GET", `${path}/files/${job.file.uuid}/errors`, { signal })).entities,
    warnings: job.file.warnings ?? [],
    ...job.preview && { preview: job.preview }
  };
  if (job.state === "FINISHED") return result;
  const failure = new ConflictError("conflict", `import failed: ${job.errorMessage}`, 409);
  throw Object.assign(failure, { data: result });
}

// src/site.ts
var Site = class {
  /** @internal */
  constructor(management, path) {
    __publicField(this, "management", management);
    __publicField(this, "path", path);
  }
  async send(method, path, message) {
    return (await this.management.send(method, this.path + path, message)).data;
  }
  /**
   * Deploys a tar archive, which may be compressed with gzip, and returns the release's number.
   * Skipped files and ineffective rules are reported to `onWarning`, by default `console.warn`.
   */
  async deploy(archive, options) {
    const { onWarning = console.warn, ...rest } = options ?? {};
    const { active, warnings = [] } = await this.send("PUT", "", { ...rest, body: archive });
    for (const warning of warnings) onWarning(warning);
    return active;
  }
  /**
   * Uploads an archive as the inactive release, and replaces any earlier one. Pass `release` as the
   * `site` of a deployment to activate it together with settings and functions.
   */
  upload(archive, options) {
    return this.send("POST", "/releases", { ...options, body: archive });
  }
  /** Validates an archive and counts the files that differ from the active release. */
  check(archive, options) {
    return this.send("POST", "/check", { ...options, body: archive });
  }
  /** Returns the releases and host names. */
  status(options) {
    return this.send("GET", "", options);
  }
  /** Activates a release, by default the one that the active one replaced. Returns its number. */
  async rollBack(release, options) {
    return (await this.send("POST", "/rollback", { ...options, query: { release } })).active;
  }
  /** Removes all releases. */
  async undeploy(options) {
    await this.send("DELETE", "", options);
  }
};

// src/unfinished.ts
var Uploads = class {
  /** @internal */
  constructor(management, path) {
    __publicField(this, "management", management);
    __publicField(this, "path", path);
  }
  /** Returns the unfinished uploads, oldest first. */
  async list(options) {
    const uploads = [];
    let cursor;
    do {
      const query = { limit: 1e3, cursor };
      const page = await this.management.send("GET", this.path, { ...options, query });
      uploads.push(...page.data);
      cursor = page.cursor;
    } while (cursor);
    return uploads;
  }
  /** Deletes an upload and frees its bytes. */
  async delete(id, options) {
    await this.management.send("DELETE", `${this.path}/${encodeURIComponent(id)}`, options);
  }
};

// src/management.ts
var Management = class extends Client {
  constructor(server, options = {}) {
    super(absoluteUrl(server), "/management", options);
    __publicField(this, "server");
    __publicField(this, "options");
    const { nodes, retryTimeout, fetch: fetch2 } = options;
    this.server = absoluteUrl(server);
    this.options = { nodes, retryTimeout, fetch: fetch2 };
  }
  get sessions() {
    return new Sessions(this, "/users/me/sessions");
  }
  /**
   * Creates an organization and signs in as its owner. The organization includes an application
   * named `sandbox`, which local callers of a loopback server can use without signing in.
   */
  async createOrganization(organization, options) {
    await this.ready;
    if (this.session.expired) await this.signOut();
    await this.request("POST", "/orgs", organization, options);
    return this.signIn(organization.username, organization.password);
  }
  /** Returns the names of the signed-in administrator's organizations. */
  async organizations(options) {
    return Object.keys(
      (await this.request("GET", `/users/${this.user?.uuid ?? "me"}/orgs`, void 0, options)).data
    );
  }
  /** Deletes an organization and its applications. It can be restored during the grace period. */
  async deleteOrganization(organization, options) {
    const query = { confirm_organization_identifier: organization };
    await this.request("DELETE", `/orgs/${encodeURIComponent(organization)}`, void 0, {
      ...options,
      query
    });
  }
  /** Restores a deleted organization and gives it a new client secret. */
  async restoreOrganization(organization, options) {
    await this.request(
      "POST",
      `/orgs/${encodeURIComponent(organization)}/restore`,
      void 0,
      options
    );
  }
  /**
   * Creates an application. By default, its `access` is `owner`, so users can access only their own
   * entities.
   */
  async createApplication(organization, application, options) {
    await this.request(
      "POST",
      `/orgs/${encodeURIComponent(organization)}/apps`,
      application,
      options
    );
    return this.app(organization, application.name);
  }
  /** Returns the names of an organization's applications. */
  async applications(organization, options) {
    const { data } = await this.request(
      "GET",
      `/orgs/${encodeURIComponent(organization)}/apps`,
      void 0,
      options
    );
    return Object.keys(data).map((name) => name.slice(name.indexOf("/") + 1));
  }
  /**
   * Deletes an application. It can be restored during the grace period, unless the superuser sets
   * `purge`.
   */
  async deleteApplication(organization, application, { purge, ...options } = {}) {
    const query = { confirm_application_identifier: application, ...purge && { purge: "true" } };
    await this.send("DELETE", applicationPath(organization, application), { ...options, query });
  }
  /**
   * Sets an application's access mode, and returns the collections whose missing rules a switch to
   * `owner` has closed. If users or groups have their own permissions or roles, that switch throws
   * a `ConflictError` unless `grants` is set.
   */
  async setAccess(organization, application, change, options) {
    const path = applicationPath(organization, application) + "/access";
    const { data } = await this.send("PUT", path, { ...options, body: change });
    return { closed: data.closed ?? [] };
  }
  /** Creates an API key of an application. The key cannot be retrieved again. */
  async createApiKey(organization, application, definition, options) {
    const path = applicationPath(organization, application) + "/keys";
    return (await this.request("POST", path, definition, options)).data;
  }
  /** Revokes an API key of an application, and closes its live queries. */
  async revokeApiKey(organization, application, id, options) {
    const path = `${applicationPath(organization, application)}/keys/${encodeURIComponent(id)}`;
    await this.send("DELETE", path, options);
  }
  /** Returns an application's configuration and its version, for use as `ifMatch`. */
  async getConfig(organization, application, options) {
    const path = applicationPath(organization, application) + "/config";
    const { data, etag } = await this.send("GET", path, options);
    return { config: data, etag };
  }
  /**
   * Reports how many sampled entities of each collection a guest and a new user can read, update
   * and delete. The warnings name rules that expose the children of unreadable entities.
   */
  async accessReport(organization, application, options) {
    const path = applicationPath(organization, application) + "/access-report";
    const { data, warnings } = await this.send("GET", path, options);
    return { access: data, warnings };
  }
  /** Deploys a configuration, waits for its build, and returns the changes. See `Deployments`. */
  async applyConfig(organization, application, config, options) {
    const deployments = this.deployments(organization, application);
    return deployments.wait(await deployments.create({ config }, options), options);
  }
  /**
   * Permanently deletes a collection with its entities, files and settings. Users lose access
   * immediately, and the server deletes the data in the background. Throws a `ConflictError` if a
   * webhook or another collection's reference names the collection.
   */
  async dropCollection(organization, application, name, options) {
    const path = `${applicationPath(organization, application)}/collections/${encodeURIComponent(name)}`;
    await this.send("DELETE", path, { ...options, query: { confirm: name } });
  }
  /** Downloads a snapshot of a collection as a table or JSON Lines, with hidden properties. */
  exportRows(organization, application, collection, { signal, ...options }) {
    const query = { ...options, collection };
    return this.app(organization, application).send("GET", "/export", { query, signal, as: "file" });
  }
  /**
   * Imports a CSV, .xlsx or JSON file, and waits for the job. Invalid rows are skipped, so check
   * `failed`. If the job fails, it throws a `ConflictError` whose `data` is the result.
   */
  importRows(organization, application, collection, file, options) {
    const path = applicationPath(organization, application) + "/imports";
    const blob = file instanceof Blob ? file : new Blob([file]);
    return runImport(this, path, collection, blob, options);
  }
  /** Returns an application's inefficient queries, and the nodes whose queries are missing. */
  async getAdvice(organization, application, options) {
    const path = applicationPath(organization, application) + "/advice";
    const { data, missing } = await this.send("GET", path, options);
    return { queries: data, unreachable: missing.map((m) => m.node) };
  }
  /** Returns the storage quotas and usage of an application. */
  async getQuota(organization, application, options) {
    return (await this.send("GET", applicationPath(organization, application) + "/quota", options)).data;
  }
  /**
   * Changes the given storage quotas of an application. The value 0 removes a quota. Only the
   * superuser can set `bytes`.
   */
  async setQuota(organization, application, quotas, options) {
    const path = applicationPath(organization, application) + "/quota";
    return (await this.send("PUT", path, { ...options, body: quotas })).data;
  }
  /** Returns the bytes that count against the quota of a user, given a name or a UUID. */
  async getUserUsage(organization, application, user, options) {
    const path = `${applicationPath(organization, application)}/quota/users/${encodeURIComponent(user)}`;
    return (await this.send("GET", path, options)).data.used;
  }
  /** Returns the deployments of an application, which change its settings, functions and site. */
  deployments(organization, application) {
    return new Deployments(this, applicationPath(organization, application) + "/deployments");
  }
  /** Returns the code, logs, queued calls and secrets of an application's functions. */
  functions(organization, application) {
    const path = applicationPath(organization, application) + "/functions";
    return new Functions(this, path, this.deployments(organization, application));
  }
  /** Returns the releases of an application's static site. */
  site(organization, application) {
    return new Site(this, applicationPath(organization, application) + "/site");
  }
  /** Returns the unfinished resumable uploads of an application. */
  uploads(organization, application) {
    return new Uploads(this, applicationPath(organization, application) + "/uploads");
  }
  /** Returns an application client that uses the administrator's token and has full access. */
  app(organization, application) {
    return new App(
      `${this.server}/${encodeURIComponent(organization)}/${encodeURIComponent(application)}`,
      {
        ...this.options,
        store: memoryStore(),
        parent: this.session
      }
    );
  }
  /**
   * Replaces the given settings of a collection, such as its rules, and returns all settings.
   * `null` removes a setting. In an `owner` application, a missing rule becomes `false`, except
   * that a missing `create` rule copies `update`.
   *
   * It waits for a build like `Deployments.wait`. Unlike a deployment, it permits every change
   * unless `allowDestructive` or `allowWidening` is given. It then permits only what they allow.
   */
  async configure(organization, application, collection, settings, options = {}) {
    const app = this.app(organization, application);
    const path = `/${encodeURIComponent(collection)}/_settings`;
    const query = {
      allowDestructive: options.allowDestructive?.toString(),
      allowWidening: options.allowWidening?.toString()
    };
    const { data } = await app.send("PUT", path, { ...options, query, body: settings });
    const id = data?.status?.deployment;
    if (!id) return data;
    const deployments = this.deployments(organization, application);
    await deployments.wait(await deployments.get(id, options), options);
    return (await app.send("GET", path, options)).data;
  }
};
function applicationPath(organization, application) {
  return `/orgs/${encodeURIComponent(organization)}/apps/${encodeURIComponent(application)}`;
}

// src/media.ts
var outageRetryDelay = 5e3;
var decodeErrorCode = 3;
function playFile(media, collection, id, { ttl, onError = reportCallbackError } = {}) {
  let renewAt = 0;
  let failedAt;
  let isPlaying = false;
  let isSigning = false;
  let isStopped = false;
  let timer;
  const rememberPlaying = () => {
    if (!media.error) isPlaying = !media.paused;
  };
  const load = (url) => {
    const { currentTime, playbackRate } = media;
    rememberPlaying();
    media.src = url;
    media.playbackRate = playbackRate;
    if (isPlaying) media.play().catch(() => {
    });
    if (!renewAt) return;
    media.currentTime = currentTime;
    if (!isPlaying) media.pause();
  };
  const renew = async () => {
    if (isSigning) return;
    isSigning = true;
    clearTimeout(timer);
    try {
      const { url, expires } = await collection.signFileUrl(id, { ttl });
      if (isStopped) return;
      load(url);
      renewAt = Date.now() + 0.9 * (expires - Date.now());
    } catch (error) {
      if (isStopped) return;
      const isOutage = error instanceof UnavailableError || error instanceof TooManyRequestsError;
      if (isOutage) timer = setTimeout(renew, outageRetryDelay);
      onError(error);
    } finally {
      isSigning = false;
    }
  };
  const renewIfExpiring = () => {
    if (Date.now() > renewAt) renew();
  };
  const recover = () => {
    const mayRecover = media.currentTime !== failedAt || Date.now() > renewAt;
    failedAt = media.currentTime;
    if (mayRecover && media.error?.code !== decodeErrorCode) renew();
    else onError(new Error("The browser cannot play the file: " + media.error?.message));
  };
  const listeners = Object.entries({
    play: rememberPlaying,
    pause: rememberPlaying,
    seeking: renewIfExpiring,
    waiting: renewIfExpiring,
    error: recover
  });
  for (const [type, listener] of listeners) media.addEventListener(type, listener);
  renew();
  return () => {
    isStopped = true;
    clearTimeout(timer);
    for (const [type, listener] of listeners) media.removeEventListener(type, listener);
    media.removeAttribute("src");
    media.load();
  };
}
export {
  App,
  ChangedError,
  ConflictError,
  DuplicateError,
  FunctionFailedError,
  InvalidError,
  Management,
  MfaRequiredError,
  NotActivatedError,
  NotAllowedError,
  NotFoundError,
  PartialWriteError,
  QuotaExceededError,
  RejectedError,
  SignInError,
  SignedOutError,
  TooManyRequestsError,
  TrellisError,
  UnavailableError,
  pattern,
  playFile,
  property,
  ql,
  vector
};
//# sourceMappingURL=client.js.map
