// @trellisdb/client. Generated from sdk/src. Do not edit.
/*! Includes idb:

ISC License (ISC)
Copyright (c) 2016, Jake Archibald <jaffathecake@gmail.com>

Permission to use, copy, modify, and/or distribute this software for any purpose with or without fee is hereby granted, provided that the above copyright notice and this permission notice appear in all copies.

THE SOFTWARE IS PROVIDED "AS IS" AND THE AUTHOR DISCLAIMS ALL WARRANTIES WITH REGARD TO THIS SOFTWARE INCLUDING ALL IMPLIED WARRANTIES OF MERCHANTABILITY AND FITNESS. IN NO EVENT SHALL THE AUTHOR BE LIABLE FOR ANY SPECIAL, DIRECT, INDIRECT, OR CONSEQUENTIAL DAMAGES OR ANY DAMAGES WHATSOEVER RESULTING FROM LOSS OF USE, DATA OR PROFITS, WHETHER IN AN ACTION OF CONTRACT, NEGLIGENCE OR OTHER TORTIOUS ACTION, ARISING OUT OF OR IN CONNECTION WITH THE USE OR PERFORMANCE OF THIS SOFTWARE.
*/
var __defProp = Object.defineProperty;
var __defNormalProp = (obj, key, value) => key in obj ? __defProp(obj, key, { enumerable: true, configurable: true, writable: true, value }) : obj[key] = value;
var __publicField = (obj, key, value) => __defNormalProp(obj, typeof key !== "symbol" ? key + "" : key, value);

// src/offline.ts
import { SignedOutError as SignedOutError2 } from "./client.js";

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

// src/transport.ts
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

// src/ql.ts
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
var objectsAt = (object, path) => valuesAt(object, path).filter((value) => typeof value === "object").map((value) => isPoint(value) ? {} : value);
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
function distance(location, lat, lng) {
  const [type] = valuesAt(location, "type");
  const position = typeof type === "string" && fold(type) === "point" ? valuesAt(location, "coordinates") : [];
  const [y, x] = [
    ["latitude", "lat"],
    ["longitude", "lon", "lng"]
  ].map(
    (names, i) => Number(names.flatMap((name) => valuesAt(location, name))[0] ?? position[1 - i])
  );
  const radians = Math.PI / 180;
  const haversine = (degrees) => Math.sin(degrees * radians / 2) ** 2;
  const result = haversine(y - lat) + Math.cos(y * radians) * Math.cos(lat * radians) * haversine(x - lng);
  return Number.isNaN(result) ? void 0 : result;
}
var property = String.raw`("(?:\\.|[^"\\])*"|[^\s,()]+)`;
var pathOf = (name) => fold(unquote(name));
function sortKeys(query) {
  const { body, syntax, order } = clausesOf(query);
  const within = new RegExp(
    String.raw`(?<!\bnot[\s(]+|[^\s(])${property}\s+within\s+\S+\s+of\s+([^\s,]+)\s*,\s*([^\s)]+)`,
    "gi"
  );
  const circles = [...syntax.matchAll(within)].map(({ index, 1: name, 2: lat, 3: lng }) => ({
    path: pathOf(body.slice(index, index + name.length)),
    center: [Number(lat), Number(lng)],
    sign: 1
  }));
  const byRelevance = !order && !circles.length && /(?<![\w.-])search\s*\(/i.test(syntax);
  if (byRelevance || /\s(collate|near)\s*_/i.test(syntax)) return void 0;
  return order ? [...order.matchAll(new RegExp(property + String.raw`(?:\s+(asc|desc)\b)?`, "gi"))].map(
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

// src/offline/condition.ts
var unknown = () => void 0;
var tokenPattern = new RegExp(
  [
    /[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}(?![\w.-])/,
    /[\p{L}_][\p{L}\p{Nd}_.-]*/u,
    /-?(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?/,
    /'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"/,
    /[<>!=]=|&&|\|\||\S/
  ].map(({ source }) => source).join("|"),
  "giu"
);
var aliases = new Map(
  Object.entries({ eq: "=", lt: "<", lte: "<=", gt: ">", gte: ">=", "&&": "and", "||": "or" })
);
function compile(condition) {
  const parser = new Parser(condition.match(tokenPattern) ?? ["true"]);
  try {
    const test = parser.disjunction();
    parser.expect("");
    return { test, paths: parser.paths };
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    return { test: unknown, paths: [] };
  }
}
var Parser = class {
  constructor(tokens) {
    __publicField(this, "tokens", tokens);
    __publicField(this, "paths", []);
    __publicField(this, "position", 0);
    /** The number of `any` operators that enclose the current token. */
    __publicField(this, "level", 0);
  }
  /** Returns the canonical form of the current token, which is empty at the end. */
  peek() {
    const token = fold(this.tokens[this.position] ?? "");
    return aliases.get(token) ?? token;
  }
  take() {
    const token = this.tokens[this.position++];
    if (!token) throw new SyntaxError("Incomplete condition");
    return token;
  }
  accept(token) {
    const isNext = this.peek() === token;
    if (isNext) this.position++;
    return isNext;
  }
  expect(token) {
    if (!this.accept(token)) throw new SyntaxError(`Unexpected "${this.peek()}"`);
  }
  list(separator, parse) {
    const items = [parse()];
    while (this.accept(separator)) items.push(parse());
    return items;
  }
  disjunction() {
    const conjunction = () => not(anyOf(this.list("and", () => not(this.primary()))));
    return anyOf(this.list("or", conjunction));
  }
  primary() {
    if (this.accept("not")) return not(this.primary());
    if (this.accept("true")) return () => true;
    if (this.accept("false")) return () => false;
    if (this.accept("(")) {
      const test2 = this.disjunction();
      this.expect(")");
      return test2;
    }
    const name = this.take();
    if (!/^["\p{L}_]/u.test(name)) throw new SyntaxError(`Invalid property ${name}`);
    const path = fold(unquote(name));
    if (path === "search" && this.accept("(")) return this.skipGroup();
    const test = this.predicate(path);
    if (this.level) return test;
    if (test === unknown || rootOf(path) === "metadata") return unknown;
    this.paths.push(path);
    return (entity) => mayFollowReference(entity, path) || path === "type" && !entity.type ? void 0 : test(entity);
  }
  predicate(path) {
    const operator = this.peek();
    this.take();
    switch (operator) {
      case "=":
      case "==":
      case "<":
      case "<=":
      case ">":
      case ">=":
        return comparison(path, operator, this.value());
      case "!=":
        return not(comparison(path, "=", this.value()));
      case "in":
        return this.membership(path);
      case "not":
        this.expect("in");
        return not(this.membership(path));
      case "is": {
        const isNull = (entity) => !valuesAt(entity, path, true).length;
        const isNegated = this.accept("not");
        this.expect("null");
        return isNegated ? not(isNull) : isNull;
      }
      case "any":
        return this.element(path);
      case "contains":
        this.value();
        return unknown;
      case "near":
        this.value();
        this.accept("approximately");
        return unknown;
      case "within":
        this.value();
        this.expect("of");
        this.list(",", () => this.value());
        return unknown;
    }
    throw new SyntaxError(`Invalid operator ${operator}`);
  }
  element(path) {
    if (++this.level > 2) throw new SyntaxError("Too many levels of any");
    this.expect("(");
    const test = this.disjunction();
    this.expect(")");
    this.level--;
    return (entity) => someOf(objectsAt(entity, path).map(test));
  }
  membership(path) {
    this.expect("(");
    if (this.accept("select")) return this.skipGroup();
    if (this.accept(")")) return () => false;
    const tests = this.list(",", () => comparison(path, "in", this.value()));
    this.expect(")");
    return anyOf(tests);
  }
  /** Skips the rest of a search or a subquery, including its closing parenthesis. */
  skipGroup() {
    while (!this.accept(")")) if (this.take() === "(") this.skipGroup();
    return unknown;
  }
  value() {
    if (this.accept("true")) return { value: true };
    if (this.accept("false")) return { value: false };
    const token = this.take();
    if (/^'./s.test(token)) return { value: wellFormed(unquote(token)), isQuoted: true };
    if (isUuid(token)) return { value: token };
    if (Number.isFinite(Number(token))) return { value: Number(token) };
    throw new SyntaxError(`Invalid value ${token}`);
  }
};
function not(test) {
  return (entity) => {
    const result = test(entity);
    return result === void 0 ? void 0 : !result;
  };
}
function someOf(results) {
  return results.includes(true) || (results.includes(void 0) ? void 0 : false);
}
function anyOf(tests) {
  return (entity) => someOf(tests.map((test) => test(entity)));
}
function mayBeConverted(value) {
  return typeof value === "string" && /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/i.test(value) && !/T\d\d:\d\d:[0-5]\d\.\d{3}Z$/.test(value);
}
function comparison(path, operator, { value: operand, isQuoted }) {
  const keyOf = (value) => typeof value === "string" ? foldedBytes(value) : value;
  const right = keyOf(operand);
  const isPattern = operator === "=" && String(operand).includes("*");
  const matches = isPattern && compilePattern(fold(String(operand)));
  const satisfies = (value) => {
    if (typeof value !== typeof operand) return false;
    if (mayBeConverted(operand) || mayBeConverted(value)) return void 0;
    if (matches) return matches(fold(wellFormed(value)));
    if (operator === "==" && isQuoted) return wellFormed(value) === operand;
    const left = keyOf(value);
    if (left !== right) return operator[0] === (left < right ? "<" : ">");
    if (typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER) return void 0;
    return operator !== "<" && operator !== ">";
  };
  return (entity) => someOf(valuesAt(entity, path).map(satisfies));
}
function compilePattern(pattern) {
  const source = pattern.replace(/[$()+./[\\\]^{|}]/g, "\\$&").replace(/\?/g, ".");
  const parts = `^${source}$`.split("*").map((part) => new RegExp(part, "gsu"));
  return (text) => {
    let position = 0;
    return parts.every((part) => {
      part.lastIndex = position;
      const isFound = part.test(text);
      position = part.lastIndex;
      return isFound;
    });
  };
}

// node_modules/idb/build/index.js
var instanceOfAny = (object, constructors) => constructors.some((c) => object instanceof c);
var idbProxyableTypes;
var cursorAdvanceMethods;
function getIdbProxyableTypes() {
  return idbProxyableTypes || (idbProxyableTypes = [
    IDBIndex,
    IDBObjectStore,
    IDBCursor,
    IDBDatabase,
    IDBTransaction
  ]);
}
function getCursorAdvanceMethods() {
  return cursorAdvanceMethods || (cursorAdvanceMethods = ["advance", "continue", "continuePrimaryKey"].map((method) => IDBCursor.prototype[method]));
}
var transactionDoneMap = /* @__PURE__ */ new WeakMap();
var transformCache = /* @__PURE__ */ new WeakMap();
var reverseTransformCache = /* @__PURE__ */ new WeakMap();
function promisifyRequest(request) {
  const promise = new Promise((resolve, reject) => {
    const unlisten = () => {
      request.removeEventListener("success", success);
      request.removeEventListener("error", error);
    };
    const success = () => {
      resolve(wrap(request.result));
      unlisten();
    };
    const error = () => {
      reject(request.error);
      unlisten();
    };
    request.addEventListener("success", success);
    request.addEventListener("error", error);
  });
  reverseTransformCache.set(promise, request);
  return promise;
}
function cacheDonePromiseForTransaction(tx) {
  if (transactionDoneMap.has(tx))
    return;
  const done = new Promise((resolve, reject) => {
    const unlisten = () => {
      tx.removeEventListener("complete", complete);
      tx.removeEventListener("error", error);
      tx.removeEventListener("abort", error);
    };
    const complete = () => {
      resolve();
      unlisten();
    };
    const error = () => {
      reject(tx.error || new DOMException("AbortError", "AbortError"));
      unlisten();
    };
    tx.addEventListener("complete", complete);
    tx.addEventListener("error", error);
    tx.addEventListener("abort", error);
  });
  transactionDoneMap.set(tx, done);
}
var idbProxyTraps = {
  get(target, prop, receiver) {
    if (target instanceof IDBTransaction) {
      if (prop === "done")
        return transactionDoneMap.get(target);
      if (prop === "store") {
        return receiver.objectStoreNames[1] ? void 0 : receiver.objectStore(receiver.objectStoreNames[0]);
      }
    }
    return wrap(target[prop]);
  },
  set(target, prop, value) {
    target[prop] = value;
    return true;
  },
  has(target, prop) {
    if (target instanceof IDBTransaction && (prop === "done" || prop === "store")) {
      return true;
    }
    return prop in target;
  }
};
function replaceTraps(callback) {
  idbProxyTraps = callback(idbProxyTraps);
}
function wrapFunction(func) {
  if (getCursorAdvanceMethods().includes(func)) {
    return function(...args) {
      func.apply(unwrap(this), args);
      return wrap(this.request);
    };
  }
  return function(...args) {
    return wrap(func.apply(unwrap(this), args));
  };
}
function transformCachableValue(value) {
  if (typeof value === "function")
    return wrapFunction(value);
  if (value instanceof IDBTransaction)
    cacheDonePromiseForTransaction(value);
  if (instanceOfAny(value, getIdbProxyableTypes()))
    return new Proxy(value, idbProxyTraps);
  return value;
}
function wrap(value) {
  if (value instanceof IDBRequest)
    return promisifyRequest(value);
  if (transformCache.has(value))
    return transformCache.get(value);
  const newValue = transformCachableValue(value);
  if (!Object.is(newValue, value)) {
    transformCache.set(value, newValue);
    reverseTransformCache.set(newValue, value);
  }
  return newValue;
}
var unwrap = (value) => reverseTransformCache.get(value);
function openDB(name, version, { blocked, upgrade, blocking, terminated } = {}) {
  const request = indexedDB.open(name, version);
  const openPromise = wrap(request);
  if (upgrade) {
    request.addEventListener("upgradeneeded", (event) => {
      upgrade(wrap(request.result), event.oldVersion, event.newVersion, wrap(request.transaction), event);
    });
  }
  if (blocked) {
    request.addEventListener("blocked", (event) => blocked(
      // Casting due to https://github.com/microsoft/TypeScript-DOM-lib-generator/pull/1405
      event.oldVersion,
      event.newVersion,
      event
    ));
  }
  openPromise.then((db) => {
    if (terminated)
      db.addEventListener("close", () => terminated());
    if (blocking) {
      db.addEventListener("versionchange", (event) => blocking(event.oldVersion, event.newVersion, event));
    }
  }).catch(() => {
  });
  return openPromise;
}
var readMethods = ["get", "getKey", "getAll", "getAllKeys", "count"];
var writeMethods = ["put", "add", "delete", "clear"];
var cachedMethods = {};
function getMethod(target, prop) {
  if (!(target instanceof IDBDatabase && !(prop in target) && typeof prop === "string")) {
    return;
  }
  if (cachedMethods[prop])
    return cachedMethods[prop];
  const targetFuncName = prop.replace(/FromIndex$/, "");
  const useIndex = prop !== targetFuncName;
  const isWrite = writeMethods.includes(targetFuncName);
  if (
    // Bail if the target doesn't exist on the target. Eg, getAll isn't in Edge.
    !(targetFuncName in (useIndex ? IDBIndex : IDBObjectStore).prototype) || !(isWrite || readMethods.includes(targetFuncName))
  ) {
    return;
  }
  const method = async function(storeName, ...args) {
    const tx = this.transaction(storeName, isWrite ? "readwrite" : "readonly");
    let target2 = tx.store;
    if (useIndex)
      target2 = target2.index(args.shift());
    return (await Promise.all([
      target2[targetFuncName](...args),
      isWrite && tx.done
    ]))[0];
  };
  return cachedMethods[prop] = method;
}
replaceTraps((oldTraps) => ({
  ...oldTraps,
  get: (target, prop, receiver) => getMethod(target, prop) || oldTraps.get(target, prop, receiver),
  has: (target, prop) => !!getMethod(target, prop) || oldTraps.has(target, prop)
}));
var advanceMethodProps = ["advance", "continue", "continuePrimaryKey"];
var methodMap = {};
var advanceResults = /* @__PURE__ */ new WeakMap();
var ittrProxiedCursorToOriginalProxy = /* @__PURE__ */ new WeakMap();
var cursorIteratorTraps = {
  get(target, prop) {
    if (!advanceMethodProps.includes(prop))
      return target[prop];
    let cachedFunc = methodMap[prop];
    if (!cachedFunc) {
      cachedFunc = methodMap[prop] = function(...args) {
        advanceResults.set(this, ittrProxiedCursorToOriginalProxy.get(this)[prop](...args));
      };
    }
    return cachedFunc;
  }
};
async function* iterate(...args) {
  let cursor = this;
  if (!(cursor instanceof IDBCursor)) {
    cursor = await cursor.openCursor(...args);
  }
  if (!cursor)
    return;
  cursor = cursor;
  const proxiedCursor = new Proxy(cursor, cursorIteratorTraps);
  ittrProxiedCursorToOriginalProxy.set(proxiedCursor, cursor);
  reverseTransformCache.set(proxiedCursor, unwrap(cursor));
  while (cursor) {
    yield proxiedCursor;
    cursor = await (advanceResults.get(proxiedCursor) || cursor.continue());
    advanceResults.delete(proxiedCursor);
  }
}
function isIteratorProp(target, prop) {
  return prop === Symbol.asyncIterator && instanceOfAny(target, [IDBIndex, IDBObjectStore, IDBCursor]) || prop === "iterate" && instanceOfAny(target, [IDBIndex, IDBObjectStore]);
}
replaceTraps((oldTraps) => ({
  ...oldTraps,
  get(target, prop, receiver) {
    if (isIteratorProp(target, prop))
      return iterate;
    return oldTraps.get(target, prop, receiver);
  },
  has(target, prop) {
    return isIteratorProp(target, prop) || oldTraps.has(target, prop);
  }
}));

// src/offline/types.ts
var StorageError = class extends Error {
  constructor(cause) {
    super(`Offline storage failed: ${cause?.message || cause}`, { cause });
    __publicField(this, "name", "StorageError");
  }
};

// src/offline/storage.ts
var lockTails = /* @__PURE__ */ new Map();
async function withLock(name, task) {
  if (globalThis.navigator?.locks) {
    let isGranted = false;
    try {
      return await navigator.locks.request(name, () => (isGranted = true, task()));
    } catch (error) {
      throw isGranted ? error : new StorageError(error);
    }
  }
  const result = (lockTails.get(name) ?? Promise.resolve()).then(task, task);
  lockTails.set(name, result);
  return result;
}
var maxResults = 200;
var maxResultsLength = 4e6;
function replaceResult({ entities, results }, key, result) {
  if (result) results[key] = result;
  else delete results[key];
  const listed = new Set(Object.values(results).flatMap(({ rows }) => rows.map(({ uuid }) => uuid)));
  for (const uuid of Object.keys(entities)) if (!listed.has(uuid)) delete entities[uuid];
}
var Database = class {
  constructor(name, store) {
    __publicField(this, "name", name);
    __publicField(this, "store", store);
    __publicField(this, "connection");
  }
  locked(task) {
    return withLock(this.name, task);
  }
  async open() {
    if (!globalThis.indexedDB || !globalThis.navigator?.locks)
      throw new Error("IndexedDB or Web Locks are missing; a web page must use HTTPS");
    return this.connection ?? (this.connection = await openDB(this.name, 1, {
      upgrade: (db) => void db.createObjectStore("items"),
      blocking: () => this.disconnect(),
      terminated: () => this.disconnect()
    }));
  }
  /** Closes the connection. The next operation opens another one. */
  disconnect() {
    this.connection?.close();
    this.connection = void 0;
  }
  async get(key) {
    try {
      const text = this.store ? await this.store.getItem(`${this.name}:${key}`) : await (await this.open()).get("items", key);
      return text ? JSON.parse(text) : void 0;
    } catch (error) {
      this.disconnect();
      throw new StorageError(error);
    }
  }
  /** Stores a string, or removes the key if there is none. */
  async write(key, text, durability) {
    try {
      if (this.store) {
        const name = `${this.name}:${key}`;
        await (text ? this.store.setItem(name, text) : this.store.removeItem(name));
      } else {
        const { store, done } = (await this.open()).transaction("items", "readwrite", {
          durability
        });
        await Promise.all([text ? store.put(text, key) : store.delete(key), done]);
      }
    } catch (error) {
      this.disconnect();
      throw new StorageError(error);
    }
  }
  remove(key) {
    return this.write(key);
  }
  /** Stores a value that is never evicted. */
  set(key, value) {
    return this.withEviction(() => this.write(key, JSON.stringify(value), "strict"));
  }
  /** Evicts results until a task succeeds. Stores have no common error for being full. */
  async withEviction(task, keep = 0) {
    for (; ; ) {
      try {
        return await task();
      } catch (error) {
        const index = await this.resultIndex();
        if (index.length <= keep) throw error;
        await this.evict(index, 1);
      }
    }
  }
  /** Lists the stored results, least recently used first. */
  async resultIndex() {
    return await this.get("results") ?? [];
  }
  async indexWithout(record, key) {
    return (await this.resultIndex()).filter((entry) => entry[0] !== record || entry[2] !== key);
  }
  /** Removes the first `count` results, and then stores the rest of the index. */
  async evict(index, count) {
    for (const [record, , key] of index.splice(0, count)) {
      const isShared = key && index.some(([other]) => other === record);
      const data = isShared ? await this.get(record) : void 0;
      if (data) replaceResult(data, key, void 0);
      await this.write(record, JSON.stringify(data)).catch(() => this.remove(record));
    }
    await this.write("results", index.length ? JSON.stringify(index) : void 0);
  }
  /** Marks a result as the most recently used one, and enforces the limits. */
  async touchResult(entry) {
    const index = [...await this.indexWithout(entry[0], entry[2]), entry];
    let total = index.reduce((sum, [, length]) => sum + length, 0);
    let count = 0;
    while (total > maxResultsLength || index.length - count > maxResults)
      total -= index[count++][1];
    await this.evict(index, count);
  }
  /** Stores a result. `build` returns its record, and runs again after each eviction. */
  async setResult(entry, build) {
    const [record, length, key] = entry;
    if (length > maxResultsLength) {
      await this.removeResult(record, key);
      throw new StorageError(new Error(`a result exceeds ${maxResultsLength} characters`));
    }
    await this.withEviction(() => this.touchResult(entry));
    await this.withEviction(async () => this.write(record, JSON.stringify(await build())), 1);
  }
  async removeResult(record, key) {
    await this.evict([[record, 0, key], ...await this.indexWithout(record, key)], 1);
  }
  async clearResults() {
    await this.evict(await this.resultIndex(), Infinity);
  }
};

// src/offline/cache.ts
function resultKey({ path, text, expansions }) {
  return "result:" + JSON.stringify([path, text, expansions]);
}
function queryOf(key) {
  const [path, text, expansions] = JSON.parse(key.slice("result:".length));
  return { path, text, expansions };
}
var CollectionCache = class {
  constructor(db, path) {
    __publicField(this, "db", db);
    __publicField(this, "data", { entities: {}, results: {} });
    /** The results that `data` includes, but the store does not, oldest first. */
    __publicField(this, "unsaved", /* @__PURE__ */ new Map());
    __publicField(this, "key");
    this.key = "collection:" + path;
  }
  /** Adds a result from the server to the copy. All other methods require the database's lock. */
  add(key, snapshot) {
    this.unsaved.delete(key);
    this.unsaved.set(key, snapshot);
    merge(this.data, key, snapshot);
  }
  async read() {
    return await this.db.get(this.key) ?? { entities: {}, results: {} };
  }
  adopt(data) {
    for (const [key, snapshot] of this.unsaved) merge(data, key, snapshot);
    this.data = data;
  }
  /** Updates the copy. `used` is the key of a result to mark as recently used. */
  async load(used) {
    try {
      for (const [record, length, key] of await this.db.resultIndex()) {
        if (key && key === used) await this.db.touchResult([record, length, key]);
      }
    } finally {
      this.adopt(await this.read());
    }
  }
  /** Stores the added results. */
  async save() {
    for (const [key, snapshot] of [...this.unsaved]) {
      if (this.unsaved.get(key) === snapshot) this.unsaved.delete(key);
      await this.store(key, snapshot);
    }
  }
  async store(key, snapshot) {
    let { data } = this;
    await this.db.setResult([this.key, JSON.stringify(snapshot).length, key], async () => {
      data = await this.read();
      merge(data, key, snapshot);
      return data;
    });
    this.adopt(data);
  }
  async remove(key) {
    this.unsaved.delete(key);
    replaceResult(this.data, key, void 0);
    await this.db.removeResult(this.key, key);
  }
};
function merge(data, key, { rows, through }) {
  const { text } = queryOf(key);
  removeOmitted(data, text, rows);
  const isSelection = !!clausesOf(text).columns;
  const members = rows.map((row) => {
    if (isSelection) return row;
    const { uuid, modified } = row;
    const { expand, distance: distance2, ...metadata } = row.metadata;
    const stored = data.entities[uuid];
    if (!metadata.truncated || !stored || stored.entity.modified < modified)
      data.entities[uuid] = {
        entity: { ...row, metadata },
        through: Math.max(through, stored?.entity.modified === modified ? stored.through : 0)
      };
    const own = { ...expand && { expand }, ...distance2 !== void 0 && { distance: distance2 } };
    return { uuid, modified, metadata: own };
  });
  replaceResult(data, key, { rows: members, through });
}
function removeOmitted({ entities, results }, text, rows) {
  const { condition, limit = Infinity } = clausesOf(text);
  const { test } = compile(condition);
  const order = comparator(text, rows);
  const listed = new Set(rows.map(({ uuid }) => uuid));
  const omitted = /* @__PURE__ */ new Set();
  for (const [uuid, { entity }] of Object.entries(entities)) {
    if (listed.has(uuid) || !test(entity)) continue;
    if (rows.length < limit || order && order(entity, rows[limit - 1]) < 0) omitted.add(uuid);
  }
  for (const uuid of omitted) delete entities[uuid];
  for (const result of omitted.size ? Object.values(results) : [])
    result.rows = result.rows.map(
      (row) => omitted.has(row.uuid) ? { uuid: row.uuid } : row
    );
}

// src/offline/log.ts
var maxSaved = 100;
var maxSavedInMemory = 5e3;
var reserveLength = 1e3;
function emptyHeader() {
  return { finished: 0, last: 0, saved: [], rejected: [], uncreated: [], garbage: [] };
}
function pendingIds({ finished, last }) {
  return Array.from({ length: last - finished }, (_, i) => finished + 1 + i);
}
function referencedIds(header) {
  return [...header.saved, ...header.rejected].map(({ id }) => id).concat(pendingIds(header));
}
var WriteLog = class {
  /** `announce` asks the other tabs to call `load`. `onChange` reports a change of the copy. */
  constructor(db, announce = () => {
  }, onChange = () => {
  }) {
    __publicField(this, "db", db);
    __publicField(this, "announce", announce);
    __publicField(this, "onChange", onChange);
    __publicField(this, "header", emptyHeader());
    __publicField(this, "loaded", false);
    __publicField(this, "records", /* @__PURE__ */ new Map());
    __publicField(this, "saved", []);
  }
  get pending() {
    return pendingIds(this.header).map((id) => this.records.get(id));
  }
  get rejected() {
    return this.header.rejected.map((failure2) => ({ ...this.records.get(failure2.id), ...failure2 }));
  }
  /** Returns the acknowledged writes after the given ID. */
  savedAfter(id) {
    return this.saved.filter((write) => write.id > id);
  }
  load(onLocked) {
    return this.db.locked(async () => {
      onLocked?.();
      await this.adopt(await this.readHeader());
    });
  }
  async readHeader() {
    return await this.db.get("queue") ?? emptyHeader();
  }
  async adopt(header, added) {
    if (this.loaded && JSON.stringify(header) === JSON.stringify(this.header)) return;
    const known = header.epoch === this.header.epoch ? this.records : void 0;
    const records = /* @__PURE__ */ new Map();
    for (const id of referencedIds(header)) {
      const write = id === added?.id ? added : known?.get(id) ?? await this.db.get("write:" + id);
      records.set(id, write ?? { id, method: "", path: "", effects: [] });
    }
    const saved = known ? this.saved : [];
    for (const { id } of header.saved)
      if (!known || id > this.header.finished) saved.push(records.get(id));
    this.saved = saved.slice(-maxSavedInMemory);
    Object.assign(this, { header, records, loaded: true });
    this.onChange();
  }
  /** Changes the header atomically. If `edit` returns a write, that record is stored first. */
  change(edit) {
    return this.db.locked(async () => {
      await this.adopt(await this.readHeader());
      try {
        await this.commit(edit);
      } catch (error) {
        const isUnchanged = JSON.stringify(await this.readHeader()) === JSON.stringify(this.header);
        if (!isUnchanged || !this.header.saved.length) throw error;
        await this.commit((header) => void (header.saved = []));
        await this.commit(edit);
      }
    });
  }
  async commit(edit) {
    const header = JSON.parse(JSON.stringify(this.header));
    await this.collectGarbage();
    const added = edit(header) ?? void 0;
    const kept = new Set(referencedIds(header));
    header.garbage = referencedIds(this.header).filter((id) => !kept.has(id));
    header.epoch ?? (header.epoch = randomHex());
    if (header.finished === header.last && !header.rejected.length) header.uncreated = [];
    header.reserve = added && " ".repeat(reserveLength);
    if (added) await this.db.set("write:" + added.id, added);
    this.announce();
    try {
      await this.db.set("queue", header);
    } catch (error) {
      if (!added) throw error;
      if ((await this.readHeader()).last < added.id) {
        await this.db.remove("write:" + added.id);
        throw error;
      }
    }
    await this.adopt(header, added);
    await this.collectGarbage().catch(() => {
    });
  }
  async collectGarbage() {
    for (const id of this.header.garbage) await this.db.remove("write:" + id);
  }
  append(write) {
    return this.change((header) => ({ ...write, id: ++header.last }));
  }
  isFirst({ id, idempotencyKey }) {
    return id === this.header.finished + 1 && id <= this.header.last && idempotencyKey === this.records.get(id)?.idempotencyKey;
  }
  setStartedAt(write, time) {
    return this.change((header) => {
      if (this.isFirst(write)) header.startedAt = time;
    });
  }
  /** Removes the first write from the queue, unless it has been discarded. */
  finish(write, result) {
    return this.change((header) => {
      if (!this.isFirst(write)) return;
      const id = ++header.finished;
      header.startedAt = void 0;
      if ("error" in result) {
        header.rejected.push({ id, ...result });
        for (const { kind, uuid } of write.effects)
          if (kind === "create" && result.outcome === "rejected") header.uncreated.push(uuid);
      } else if (write.effects.length) {
        header.saved = [...header.saved, { id, ...result }].slice(-maxSaved);
      }
    });
  }
  dismiss(id) {
    return this.change((header) => {
      header.rejected = header.rejected.filter((write) => write.id !== id);
    });
  }
  discard() {
    return this.change((header) => {
      Object.assign(header, { finished: header.last, startedAt: void 0, rejected: [] });
    });
  }
  /** Deletes everything that the server also has. */
  async purge() {
    await this.db.locked(() => this.db.clearResults());
    await this.change((header) => void (header.saved = []));
    this.db.disconnect();
  }
};

// src/offline/query.ts
var nameProperties = { "/users": "username", "/groups": "path" };
var LocalQuery = class {
  constructor(query, log, cache) {
    __publicField(this, "query", query);
    __publicField(this, "log", log);
    __publicField(this, "cache", cache);
    __publicField(this, "clauses");
    __publicField(this, "test");
    /** The entities with unconfirmed writes, which can be evicted while they move between results. */
    __publicField(this, "retained", /* @__PURE__ */ new Map());
    this.clauses = clausesOf(query.text);
    this.test = compile(this.clauses.condition).test;
  }
  get stored() {
    return this.cache.data.results[resultKey(this.query)];
  }
  /**
   * Applies the writes that a result from the server does not include. Only their entities are
   * evaluated. If the result is one of several pages, the other pages keep their entities.
   */
  overlay(result, isPage = false) {
    const { rows, through } = result;
    if (!this.effectsAfter(through).length) {
      this.retained.clear();
      return { rows, partial: false };
    }
    const candidates = new Map(rows.map((entity) => [entity.uuid, { entity, through }]));
    for (const [uuid, stored] of [...Object.entries(this.cache.data.entities), ...this.retained])
      if (!candidates.has(uuid) && !(isPage && this.test(stored.entity)))
        candidates.set(uuid, stored);
    return this.evaluate(candidates, result, true);
  }
  /** Evaluates all stored entities. `finished` is the ID of the last write before the read started. */
  run(finished = this.log.header.finished) {
    const { entities, results } = this.cache.data;
    const positions = Object.values(results).map(({ through: through2 }) => through2);
    const through = positions.length ? Math.min(finished, Math.max(...positions)) : finished;
    const result = this.stored ?? { rows: [], through };
    const candidates = /* @__PURE__ */ new Map();
    for (const row of result.rows) {
      const stored = entities[row.uuid];
      if (this.clauses.columns && row.modified > (stored?.entity.modified ?? 0)) {
        candidates.set(row.uuid, { entity: row, through: result.through });
      } else if (stored) {
        const metadata = { ...row.metadata, ...stored.entity.metadata };
        candidates.set(row.uuid, { ...stored, entity: { ...stored.entity, metadata } });
      }
    }
    for (const [uuid, stored] of Object.entries(entities))
      if (!candidates.has(uuid)) candidates.set(uuid, stored);
    const { rows, partial } = this.evaluate(candidates, result, false);
    return { rows, partial: partial || !this.stored };
  }
  /** Returns an entity in a list, which is empty if it was deleted, or `undefined` if it is unknown. */
  get(id) {
    const { rows } = this.run();
    const stored = Object.values(this.cache.data.entities).map(({ entity: entity2 }) => entity2);
    const uuid = isUuid(id) ? fold(id) : this.namesOf(rows).get(fold(id));
    const entity = rows.find((row) => row.uuid === uuid);
    if (!entity) return stored.some((other) => other.uuid === uuid) ? [] : void 0;
    const lacksExpansions = this.query.expansions && !Object.keys(entity.metadata.expand).length;
    return lacksExpansions ? void 0 : [entity];
  }
  evaluate(candidates, result, isCurrent) {
    const { text, expansions } = this.query;
    const { limit = Infinity } = this.clauses;
    const members = new Map(result.rows.map((row) => [row.uuid, row]));
    const { entities, written, createdHere } = this.applyWrites(candidates, result);
    this.retained = new Map([...candidates].filter(([uuid]) => written.has(uuid)));
    const isUnchanged = ({ uuid, modified }) => !written.has(uuid) && members.get(uuid)?.modified === modified;
    let partial = false;
    const matches = entities.filter((entity) => {
      const { uuid } = entity;
      if (isCurrent && !written.has(uuid)) return members.has(uuid);
      if (!candidates.has(uuid) && !isCurrent && this.isDeleted(entity, written.get(uuid)))
        return false;
      const verdict = this.test(entity);
      partial || (partial = verdict === void 0 || !isUuid(uuid));
      return isUnchanged(entity) || (verdict ?? (members.has(uuid) || createdHere.has(uuid)));
    });
    const order = comparator(text, matches);
    const isSorted = matches.every(isUnchanged);
    const rows = (order && !isSorted ? matches.sort(order) : matches).slice(0, limit);
    partial || (partial = !order && !isSorted);
    if (result.rows.length >= limit) {
      const end = result.rows[limit - 1];
      const boundary = candidates.get(end.uuid)?.entity;
      const last = rows[limit - 1];
      const isBoundaryKnown = order && boundary && boundary.modified === end.modified;
      partial || (partial = !last || !(isUnchanged(last) || isBoundaryKnown && order(last, boundary) <= 0));
    }
    const related = expansions ? this.storedExpansions() : void 0;
    const expanded = rows.map((row) => {
      if (!related || row.metadata.expand) return row;
      partial || (partial = !related.has(row.uuid));
      return { ...row, metadata: { ...row.metadata, expand: related.get(row.uuid) ?? {} } };
    });
    return { rows: expanded, partial };
  }
  effectsAfter(through) {
    const { log, query } = this;
    return [...log.savedAfter(through), ...log.pending].flatMap(({ id, effects }) => effects.map((effect) => ({ id, effect }))).filter(
      ({ effect: { path, uuid } }) => path === query.path && !log.header.uncreated.includes(uuid)
    );
  }
  /** Applies to each candidate the writes that its version does not include. */
  applyWrites(candidates, result) {
    const before = [...candidates.values()].map(({ entity }) => entity);
    const names = this.namesOf(before, result.rows);
    const effects = [];
    const written = /* @__PURE__ */ new Map();
    const createdHere = /* @__PURE__ */ new Set();
    for (const { id, effect } of this.effectsAfter(0)) {
      const known = isUuid(effect.uuid) ? effect.uuid : names.get(effect.uuid);
      if (!known && !effect.name) continue;
      const uuid = known ?? effect.uuid;
      const isAfter = (through) => id > Math.min(through, this.log.header.finished);
      const kind = effect.kind === "upsert" ? "create" : effect.kind;
      if (isAfter(result.through)) {
        written.set(uuid, id);
        if (kind === "create" && effect.condition === this.clauses.condition) createdHere.add(uuid);
      }
      if (!isAfter((candidates.get(uuid) ?? result).through)) continue;
      const properties = known ? effect.properties : { [this.nameProperty]: effect.name, ...effect.properties };
      effects.push({ ...effect, kind, uuid, properties });
      const name = this.nameOf(properties);
      if (name) names.set(name, uuid);
    }
    return { entities: this.query.app.applyWrites(before, effects), written, createdHere };
  }
  get nameProperty() {
    return nameProperties[this.query.path] ?? "name";
  }
  nameOf(properties) {
    const name = properties[this.nameProperty];
    return typeof name === "string" ? fold(name) : void 0;
  }
  /**
   * Maps names to UUIDs. Names can be unique per owner, so another user's entity counts only if it
   * is among `members` and the user has none with that name.
   */
  namesOf(entities, members = []) {
    const user = this.query.app.user?.uuid;
    const listed = new Set(members.map(({ uuid }) => uuid));
    const named = [
      ...entities.filter(({ uuid, owner }) => !owner || listed.has(uuid)),
      ...entities.filter(({ owner }) => owner === user)
    ];
    const names = new Map(named.map((entity) => [this.nameOf(entity), entity.uuid]));
    return user && this.query.path === "/users" ? names.set("me", user) : names;
  }
  /** Reports whether a result that includes a placeholder's last write should list it, but does not. */
  isDeleted(placeholder, write) {
    return Object.entries(this.cache.data.results).some(([key, { rows, through }]) => {
      if (Math.min(through, this.log.header.finished) < write) return false;
      const { condition, limit = Infinity } = clausesOf(queryOf(key).text);
      const isListed = rows.some(({ uuid, modified }) => modified && uuid === placeholder.uuid);
      return !isListed && rows.length < limit && compile(condition).test(placeholder);
    });
  }
  /** Returns the related entities from all results with the query's expansions, by UUID. */
  storedExpansions() {
    const rows = Object.entries(this.cache.data.results).flatMap(([key, { rows: rows2 }]) => queryOf(key).expansions === this.query.expansions ? rows2 : []).filter(({ metadata }) => metadata?.expand);
    return new Map(rows.map(({ uuid, metadata }) => [uuid, metadata.expand]));
  }
};

// src/offline/sender.ts
import { NotFoundError, SignedOutError, TrellisError, UnavailableError } from "./client.js";
var keyLifetime = 23 * 36e5;
function isTransient(error) {
  return !(error instanceof TrellisError) || error instanceof SignedOutError || error instanceof UnavailableError && error.status !== 500 || [408, 429].includes(error.status) || error.code === "mfa_enrollment_required" || // The response came from a proxy or a captive portal. Only a request's size cannot change.
  /^http_(?!41[34])/.test(error.code);
}
function ownerOf({ session }) {
  return (session.current ?? session.expired)?.user.uuid ?? "guest";
}
function failure(outcome, code, message) {
  return { outcome, error: { code, message, status: 0 } };
}
var Sender = class {
  constructor(app, owner, log, signal, isResponding) {
    __publicField(this, "app", app);
    __publicField(this, "owner", owner);
    __publicField(this, "log", log);
    __publicField(this, "signal", signal);
    __publicField(this, "isResponding", isResponding);
    /** The key and error code of the last attempt, if a proxy denied it but then passed a probe. */
    __publicField(this, "lastDenial");
  }
  /** Sends a request with the owner's token, and never with another one. */
  async request(method, path, message = {}) {
    const check = (isValid) => {
      if (!isValid) throw new Error("The session has changed");
    };
    const response = await this.app.send(method, path, {
      ...message,
      signal: this.signal,
      onToken: (token) => check(token === this.app.session.current?.token),
      onAttempt: () => {
        check(ownerOf(this.app) === this.owner && !this.app.session.expired);
        message.onAttempt?.();
      }
    });
    if (!response.timestamp) throw new Error("The response did not come from the server");
    return response;
  }
  /** Resolves if the server responds, even if it denies the request. */
  async probe() {
    await this.request("GET", "/users/me").catch((error) => {
      if (isTransient(error)) throw error;
    });
  }
  /** Sends the first pending write, if there is one, and stores its outcome. */
  sendFirst() {
    const { log } = this;
    return withLock(log.db.name + ":send", async () => {
      if (this.signal.aborted) return;
      await log.load();
      const [write] = log.pending;
      if (write) await log.finish(write, await this.deliver(write));
    });
  }
  async deliver(write) {
    const { log } = this;
    const { method, path, effects } = write;
    if (write.failure) return write.failure;
    if (!method) return failure("unknown", "write_lost", "The write is missing from the store");
    if (effects.some(({ uuid }) => log.header.uncreated.includes(uuid)))
      return failure("rejected", "create_rejected", "The creation of the entity was rejected");
    const isKeyExpired = () => Math.abs(Date.now() - log.header.startedAt) > keyLifetime;
    let isNew = log.header.startedAt === void 0;
    if (!isNew && isKeyExpired()) {
      const unknown2 = failure("unknown", "key_expired", "The write got no response for 23 hours");
      if (method !== "PUT" || effects[0]?.kind !== "create") return unknown2;
      try {
        await this.request("GET", path);
        return {};
      } catch (error) {
        if (isTransient(error)) throw error;
        if (!(error instanceof NotFoundError)) return unknown2;
        isNew = true;
      }
    }
    if (isNew) {
      if (!this.isResponding()) await this.probe();
      await log.setStartedAt(write, Date.now());
    }
    const { lastDenial } = this;
    this.lastDenial = void 0;
    let attempts = 0;
    const onFailure = ({ status }) => {
      if (status >= 400 && status < 500 && status !== 408) attempts--;
    };
    const onAttempt = () => {
      if (!log.isFirst(write) || isKeyExpired()) throw new Error("The write must not be retried");
      attempts++;
    };
    try {
      const response = await this.request(method, path, { ...write, onAttempt, onFailure });
      const entity = method === "PUT" && !response.truncated && response.entities?.[0];
      return entity ? { version: { uuid: entity.uuid, etag: entity.metadata?.etag } } : {};
    } catch (cause) {
      const error = cause;
      const mayBeApplied = !isNew || attempts > 0;
      const denial = /^http_4(?!08|29)/.test(error?.code) && write.idempotencyKey + error.code;
      if (isTransient(error) && denial !== lastDenial) {
        if (!mayBeApplied) await log.setStartedAt(write, void 0);
        if (denial) {
          await this.probe();
          this.lastDenial = denial;
        }
        throw error;
      }
      const isUnknown = cause instanceof UnavailableError || denial && mayBeApplied;
      const outcome = isUnknown ? "unknown" : "rejected";
      return { outcome, error: { ...error, message: error.message } };
    }
  }
};

// src/offline/account.ts
var responseLifetime = 2e3;
var accounts = /* @__PURE__ */ new Set();
var Account = class {
  constructor(app, options, onChange, renderViews) {
    __publicField(this, "app", app);
    __publicField(this, "options", options);
    __publicField(this, "onChange", onChange);
    __publicField(this, "renderViews", renderViews);
    __publicField(this, "owner");
    __publicField(this, "log");
    __publicField(this, "ready");
    __publicField(this, "connection", "connecting");
    /** Whether requests get no response at all. An error response, as in an election, is retried. */
    __publicField(this, "isDisconnected", false);
    __publicField(this, "error");
    __publicField(this, "caches", /* @__PURE__ */ new Map());
    __publicField(this, "respondedAt", 0);
    __publicField(this, "needsLoad", true);
    __publicField(this, "needsProbe", true);
    __publicField(this, "isRunning", false);
    __publicField(this, "isLoadQueued", false);
    __publicField(this, "isAnonymous", false);
    __publicField(this, "backoff");
    __publicField(this, "lifetime", new AbortController());
    __publicField(this, "sender");
    __publicField(this, "channel");
    /** Reads the session, because another tab can change it before this tab receives an event. */
    __publicField(this, "isCurrent", () => !this.lifetime.signal.aborted && ownerOf(this.app) === this.owner);
    __publicField(this, "onStorageError", (error) => {
      if (this.error?.message === error.message) return;
      this.error = error;
      this.onChange();
      guard(() => (this.options.onError ?? console.error)(error));
    });
    this.owner = ownerOf(app);
    const db = this.database(this.owner);
    if (globalThis.document && globalThis.BroadcastChannel) {
      this.channel = new BroadcastChannel(db.name);
      this.channel.onmessage = ({ data }) => data === "probe" ? this.probe() : this.reload();
    }
    const announce = () => {
      if (!this.channel) {
        for (const other of accounts)
          if (other !== this && other.log.db.name === db.name) other.reload();
      } else if (this.lifetime.signal.aborted) {
        const channel = new BroadcastChannel(db.name);
        channel.postMessage("load");
        channel.close();
      } else {
        this.channel.postMessage("load");
      }
    };
    this.log = new WriteLog(db, announce, () => {
      this.error = void 0;
      onChange();
      void this.run();
    });
    const isResponding = () => this.connection === "online" && Math.abs(Date.now() - this.respondedAt) < responseLifetime;
    this.sender = new Sender(app, this.owner, this.log, this.lifetime.signal, isResponding);
    accounts.add(this);
    this.ready = Promise.all(
      [this.log.load(), this.purgePrevious()].map((task) => task.catch(this.onStorageError))
    ).then(() => void this.run());
  }
  localQuery(query) {
    const cache = this.caches.get(query.path) ?? new CollectionCache(this.log.db, query.path);
    this.caches.set(query.path, cache);
    return new LocalQuery(query.widen(), this.log, cache);
  }
  database(name) {
    return new Database(`${this.app.session.key}:${name}`, this.options.store);
  }
  /** Deletes the previous user's results, in case the page was closed during the sign-out. */
  purgePrevious() {
    const device = this.database("device");
    return device.locked(async () => {
      const previous = await device.get("owner");
      if (previous !== this.owner && this.isCurrent()) {
        if (previous) await new WriteLog(this.database(previous)).purge();
        await device.set("owner", this.owner);
      }
      await this.reportOrphans(device);
      device.disconnect();
    });
  }
  /**
   * Reports that an earlier anonymous user, who cannot sign in again, has left unsent writes. The
   * report omits their contents. If the store is full, the next start repeats the attempt.
   */
  async reportOrphans(device) {
    const previous = await device.get("anonymous");
    const { current } = this.app.session;
    if (!current || !this.isCurrent()) return;
    if (previous && previous !== this.owner) {
      const log = new WriteLog(this.database(previous));
      await log.load();
      log.db.disconnect();
      if (log.pending.length) {
        const outcome = log.header.startedAt ? "unknown" : "rejected";
        const result = failure(outcome, "session_expired", "An anonymous user left unsent writes");
        await this.log.append({ method: "", path: "", effects: [], failure: result });
      }
    }
    if (current.anonymous && previous !== this.owner) await device.set("anonymous", this.owner);
    else if (!current.anonymous && previous) await device.remove("anonymous");
  }
  /** Handles a change of the session. The writes of an upgraded user can no longer be orphaned. */
  onAuthChange() {
    const { current } = this.app.session;
    if (current && this.isAnonymous && !current.anonymous) {
      const device = this.database("device");
      const forget = async () => {
        if (await device.get("anonymous") === this.owner) await device.remove("anonymous");
        device.disconnect();
      };
      device.locked(forget).catch(this.onStorageError);
    }
    this.isAnonymous = !!current?.anonymous;
    this.probe();
  }
  /** Reads the changes of other tabs. */
  reload() {
    if (this.isLoadQueued) return;
    this.isLoadQueued = true;
    this.log.load(() => this.isLoadQueued = false).catch(() => {
      this.isLoadQueued = false;
      this.needsLoad = true;
      void this.run();
    });
  }
  setReachable(isReachable, status = 0) {
    this.isDisconnected = !isReachable && !status;
    if (isReachable) this.respondedAt = Date.now();
    const connection = isReachable ? "online" : "offline";
    if (connection === this.connection) return;
    this.connection = connection;
    if (!isReachable) this.channel?.postMessage("probe");
    this.onChange();
    void this.run();
  }
  /** Checks the connection and resumes sending, without waiting for the backoff. */
  probe() {
    this.needsProbe = true;
    this.backoff?.abort();
    void this.run();
  }
  /** Sends writes until none is left and the server responds, or until the session ends. */
  async run() {
    if (this.isRunning) return;
    this.isRunning = true;
    let failures = 0;
    while (this.isCurrent() && !this.app.session.hasEnded) {
      try {
        if (this.needsLoad) {
          await this.log.load();
          this.needsLoad = false;
        } else if (this.needsProbe || this.connection !== "online") {
          await this.sender.probe();
          this.needsProbe = false;
          if (this.isCurrent()) this.setReachable(true);
        } else if (this.log.pending.length) {
          await this.sender.sendFirst();
          failures = 0;
        } else {
          break;
        }
      } catch (error) {
        if (!this.isCurrent()) break;
        if (error instanceof StorageError) this.onStorageError(error);
        const delay = Math.min(5e3, 100 * 2 ** failures++) * (0.5 + Math.random() / 2);
        const retryAfter = error?.retryAfter * 1e3 || 0;
        await sleep(Math.max(delay, retryAfter), (this.backoff = new AbortController()).signal);
      }
    }
    this.isRunning = false;
  }
  close() {
    accounts.delete(this);
    this.lifetime.abort();
    this.backoff?.abort();
    this.channel?.close();
    this.log.db.disconnect();
  }
};
function guard(callback) {
  try {
    callback();
  } catch (error) {
    console.error(error);
  }
}

// src/offline/read.ts
import { InvalidError, UnavailableError as UnavailableError2 } from "./client.js";
var cursorPrefix = "device:";
var disconnected = new UnavailableError2("no_answer", "The device is offline");
async function sendRead(account, path, message, read) {
  const { app } = account;
  const cursor = String(message.query?.cursor ?? "");
  if (cursor.startsWith(cursorPrefix)) {
    const query = { ...message.query, offset: cursor.slice(cursorPrefix.length) };
    const response = await respond(account, query, read);
    if (response) return response;
    throw new InvalidError(
      "illegal_argument",
      "The cursor has expired; load the first page again",
      400
    );
  }
  if (cursor || read.query.path.lastIndexOf("/") > 0) return app.send("GET", path, message);
  const onAttempt = () => {
    if (account.isDisconnected && !app.session.hasEnded) throw disconnected;
  };
  try {
    return await app.send("GET", path, { ...message, onAttempt });
  } catch (error) {
    if (!(error instanceof UnavailableError2) || error.status === 500) throw error;
    const response = await respond(account, message.query, read).catch(account.onStorageError);
    if (response) return response;
    if (error !== disconnected) throw error;
    return app.send("GET", path, message);
  }
}
async function respond(account, parameters = {}, { query, id, hidesStatus }) {
  const { db } = account.log;
  const isAllowed = () => account.isCurrent() && !account.app.session.expired;
  await account.ready;
  if ("rows" in query) {
    const key = resultKey({ ...query, expansions: "" });
    const stored = await db.locked(() => db.get(key));
    return isAllowed() ? stored : void 0;
  }
  if (clausesOf(query.text).isAggregate) return { rows: [] };
  const local = account.localQuery(query);
  await db.locked(() => local.cache.load());
  if (!isAllowed()) return void 0;
  if (id !== void 0) {
    const entities = local.get(id);
    return entities && { entities: copyOf(entities) };
  }
  const { rows, partial } = local.run();
  if (hidesStatus && partial && !rows.length) return void 0;
  const start = Number(parameters.offset ?? 0);
  const end = start + Number(parameters.limit);
  return {
    entities: copyOf(query.projection()(rows.slice(start, end))),
    cursor: end < rows.length ? cursorPrefix + end : void 0,
    total: parameters.total && rows.length,
    local: { stale: true, partial }
  };
}
var copyOf = (value) => JSON.parse(JSON.stringify(value));

// src/offline/view.ts
import { UnavailableError as UnavailableError3 } from "./client.js";
var refreshDelay = 1e3;
var resumeDelay = 5e3;
var View = class {
  constructor(subscriber, context) {
    __publicField(this, "subscriber", subscriber);
    __publicField(this, "context", context);
    /** The last result that the subscriber received. */
    __publicField(this, "delivered");
    __publicField(this, "local");
    /** The ID of the last write whose entities were looked up in the store. */
    __publicField(this, "loadedThrough", 0);
    __publicField(this, "snapshot");
    /** The ID of the last write that finished before the view was opened. */
    __publicField(this, "openedAfter", 0);
    __publicField(this, "stale", true);
    __publicField(this, "isLoaded", false);
    __publicField(this, "isClosed", false);
    __publicField(this, "isSaveQueued", false);
    /** The ID of the last finished write at the time of the outstanding request for a result. */
    __publicField(this, "requested");
    __publicField(this, "unsubscribe");
    __publicField(this, "resumeTimer");
    __publicField(this, "timer");
    this.local = subscriber.query && context.localQuery(subscriber.query);
    this.resume();
    void this.load();
  }
  /** Subscribes, unless the view is already subscribed. */
  resume() {
    if (this.unsubscribe || this.isClosed) return;
    this.unsubscribe = this.subscriber.listen(
      (rows) => this.receive(rows),
      (error) => this.fail(error)
    );
    this.refresh();
  }
  refresh() {
    this.requested = this.context.log.header.finished;
    this.unsubscribe?.refresh();
  }
  async load() {
    const { app, log, ready, onStorageError } = this.context;
    const { key } = this.subscriber;
    await ready;
    this.openedAfter = log.header.finished;
    if (!this.isClosed && (this.requested ?? this.snapshot?.through) !== log.header.finished) {
      this.stale = true;
      this.refresh();
    }
    await log.db.locked(async () => {
      if (app.session.expired) return;
      this.loadedThrough = log.header.last;
      if (this.local) return this.local.cache.load(key);
      const stored = await log.db.get(key);
      this.snapshot ?? (this.snapshot = stored);
      if (stored) await log.db.touchResult([key, JSON.stringify(stored).length]);
    }).catch(onStorageError);
    this.isLoaded = true;
    this.render();
  }
  receive(rows) {
    if (!this.context.isCurrent()) return;
    this.snapshot = { rows, through: this.requested ?? this.snapshot?.through ?? 0 };
    this.requested = void 0;
    this.stale = false;
    this.render();
    this.local?.cache.add(this.subscriber.key, this.snapshot);
    this.save();
  }
  fail(error) {
    if (!this.context.isCurrent()) return;
    if (!(error instanceof UnavailableError3)) {
      clearTimeout(this.resumeTimer);
      if (!this.context.app.session.expired)
        this.resumeTimer = setTimeout(() => this.resume(), resumeDelay);
      this.unsubscribe?.();
      this.unsubscribe = void 0;
    }
    if (isTransient(error)) {
      this.stale = true;
      this.render();
    } else {
      this.close();
      this.snapshot = void 0;
      const { db } = this.context.log;
      const { key } = this.subscriber;
      const remove = () => this.local?.cache.remove(key) ?? db.removeResult(key);
      db.locked(remove).then(this.context.renderViews, this.context.onStorageError);
    }
    this.subscriber.onError(error);
  }
  /** Stores the latest result. Calls are coalesced while the store is busy. */
  save() {
    if (this.isSaveQueued) return;
    this.isSaveQueued = true;
    const { log, ready, isCurrent, onStorageError } = this.context;
    const store = async () => {
      this.isSaveQueued = false;
      const { snapshot, local, subscriber } = this;
      if (!snapshot || !isCurrent()) return;
      if (local) return local.cache.save();
      await log.db.setResult([subscriber.key, JSON.stringify(snapshot).length], () => snapshot);
    };
    ready.then(() => log.db.locked(store)).then(this.context.renderViews, onStorageError);
  }
  /** Reads the store again if a new write changes an entity that only another tab has received. */
  loadWritten({ path }, { cache }) {
    const { log, renderViews, onStorageError } = this.context;
    const effects = log.pending.flatMap(
      ({ id, effects: effects2 }) => id > this.loadedThrough ? effects2 : []
    );
    this.loadedThrough = log.header.last;
    const changes = effects.filter((effect) => effect.path === path && effect.kind !== "create");
    if (changes.some(({ uuid }) => !cache.data.entities[uuid]))
      log.db.locked(() => cache.load()).then(renderViews, onStorageError);
  }
  /** Returns the result to show, or `undefined` if the subscriber should wait for the server. */
  evaluate() {
    const { local, snapshot, stale } = this;
    const { query } = this.subscriber;
    if (!query || !local) return snapshot && { rows: snapshot.rows, partial: false };
    this.loadWritten(query, local);
    if (snapshot && !stale) this.confirmWrites(query, snapshot);
    if (snapshot && (!stale || !local.stored)) return local.overlay(snapshot);
    const result = local.run(this.openedAfter);
    const isInformative = local.stored || this.delivered || result.rows.length;
    return isInformative || this.context.connection === "offline" ? result : void 0;
  }
  /** Delivers the result with the overlay, if it has changed. */
  render() {
    const { app, isCurrent } = this.context;
    if (!this.isLoaded || !isCurrent() || this.isClosed || app.session.expired) return;
    const result = this.evaluate();
    if (!result) return;
    const { rows, partial } = result;
    const { stale, delivered } = this;
    const isSame = (row, i) => row === rows[i] || JSON.stringify(row) === JSON.stringify(rows[i]);
    if (delivered?.stale === stale && delivered.partial === partial) {
      if (delivered.rows.length === rows.length && delivered.rows.every(isSame)) return;
    }
    this.delivered = { rows, stale, partial };
    this.subscriber.callback([...rows], { stale, partial });
  }
  /** Removes acknowledged writes from the overlay, or requests a result that includes them. */
  confirmWrites({ path }, snapshot) {
    const { log } = this.context;
    if (snapshot.through > log.header.finished) snapshot.through = 0;
    for (const { id, version } of log.header.saved) {
      if (id <= snapshot.through || !version?.etag) continue;
      const entity = snapshot.rows.find(({ uuid }) => uuid === version.uuid);
      if (entity?.metadata?.etag === version.etag) snapshot.through = id;
    }
    const isBehind = log.savedAfter(snapshot.through).some(({ effects }) => effects.some((effect) => effect.path === path));
    if (isBehind && this.requested === void 0) {
      this.timer ?? (this.timer = setTimeout(() => {
        this.timer = void 0;
        this.refresh();
      }, refreshDelay));
    } else {
      clearTimeout(this.timer);
      this.timer = void 0;
    }
  }
  close() {
    this.isClosed = true;
    clearTimeout(this.resumeTimer);
    clearTimeout(this.timer);
    this.unsubscribe?.();
  }
};

// src/offline.ts
function offline(app, options = {}) {
  if (app.queue) throw new TypeError("offline was already called for this client");
  if (app.session.source || app.session.credentials)
    throw new TypeError("offline does not support the options token, apiKey and clientCredentials");
  return new OfflineQueue(app, options);
}
var initialState = {
  loading: true,
  connection: "connecting",
  pending: [],
  rejected: [],
  error: void 0
};
var pageEvents = ["online", "offline", "pageshow"];
var OfflineQueue = class {
  /** @internal */
  constructor(app, options) {
    __publicField(this, "app", app);
    __publicField(this, "options", options);
    __publicField(this, "account");
    __publicField(this, "snapshot", initialState);
    __publicField(this, "isClosed", false);
    __publicField(this, "feed");
    __publicField(this, "views", /* @__PURE__ */ new Map());
    __publicField(this, "listeners", /* @__PURE__ */ new Set());
    __publicField(this, "unwatch");
    __publicField(this, "onPageEvent", ({ type }) => {
      const account = this.currentAccount();
      if (type === "offline") return account?.setReachable(false);
      account?.reload();
      account?.probe();
    });
    __publicField(this, "renderViews", () => {
      for (const view of [...this.views.values()]) view?.render();
    });
    const feed = this.feed = app.feed;
    app.queue = this;
    app.session.hasQueue = true;
    app.feed = {
      add: (path, text, isAggregate, callback, onError = console.error, expansions = "") => {
        const written = Object.assign(collectionAt(app, path), { text, expansions });
        const query = written.widen();
        const project = written.projection();
        return this.watch({
          key: resultKey(query),
          query: isAggregate ? void 0 : query,
          empty: /^select count\(\*\)( where |$)/.test(text) ? [{ count: 0 }] : [],
          listen: (receive, fail) => feed.add(path, query.text, isAggregate, receive, fail, expansions),
          callback: (rows, status) => callback(project(rows), status),
          onError
        });
      },
      addList: (path, callback, onError = console.error) => this.watch({
        key: "result:" + path,
        empty: [],
        listen: (receive, fail) => feed.addList(path, receive, fail),
        callback,
        onError
      })
    };
    app.session.transport.onReachable = (...outcome) => this.account?.setReachable(...outcome);
    for (const type of pageEvents) globalThis.addEventListener?.(type, this.onPageEvent);
    this.unwatch = app.onAuthChange(() => {
      this.currentAccount()?.onAuthChange();
      if (!app.session.expired) for (const view of this.views.values()) view?.resume();
      this.publish();
    });
    Object.seal(this);
  }
  /** The connection state, and the current user's pending and rejected writes. */
  get state() {
    return this.account?.isCurrent() ? this.snapshot : initialState;
  }
  /** Calls `callback` immediately and when `state` changes. Returns a function that unsubscribes. */
  subscribe(callback) {
    const listener = () => callback(this.state);
    listener();
    this.listeners.add(listener);
    return () => void this.listeners.delete(listener);
  }
  /**
   * Queues the creation of an entity, and returns a placeholder that has its final UUID. It appears
   * in the queries that it matches, and in `query` if only the server can decide that. Requires `put`
   * permission.
   */
  async create(query, properties, { preview } = {}) {
    const uuid = this.app.newUuid();
    const collection = this.recordingCollection(query, "create", preview);
    const body = collection.encode(properties, uuid);
    await collection.upsert(uuid, body);
    return this.app.applyWrites([], [{ kind: "create", uuid, properties: body, preview }])[0];
  }
  /** Queues `Collection.update` for the collection of `query`. */
  async update(query, id, changes, { ifMatch } = {}) {
    if (typeof changes === "function")
      throw new TypeError("An update with a function cannot be queued; use a batch or a mutation");
    await this.recordingCollection(query, "update").update(id, changes, { ifMatch });
  }
  /** Queues `Collection.upsert` for the collection of `query`. */
  async upsert(query, id, properties) {
    await this.recordingCollection(query, "upsert").upsert(id, properties);
  }
  /** Queues `Collection.delete` for the collection of `query`. */
  async delete(query, id, { ifMatch } = {}) {
    await this.recordingCollection(query, "remove").delete(id, { ifMatch });
  }
  /** Queues a batch. Its creates get their UUIDs from the client, like those of `create`. */
  async send(batch) {
    const uuids = /* @__PURE__ */ new Map();
    for (const { id } of batch.operations)
      if (id) uuids.set(`{${id}}`, this.app.newUuid());
    const resolve = (value) => uuids.get(value) ?? value;
    const operations = JSON.parse(encodeJson(batch.operations), (_, value) => resolve(value));
    const effects = [];
    for (const operation of operations) {
      const { id, method, ifMatch, body } = operation;
      if (id)
        Object.assign(operation, {
          id: void 0,
          method: "PUT",
          path: `${operation.path}/{${id}}`
        });
      const segments = operation.path.split("/").map(resolve);
      operation.path = segments.join("/");
      const kind = id ? "create" : method === "DELETE" ? "remove" : ifMatch ? "update" : "upsert";
      if (segments.length === 3 && method !== "GET")
        effects.push(effectOf(kind, operation.path, body));
    }
    await this.append(
      "POST",
      "/_batch",
      { query: { strict: "true" }, body: { operations } },
      effects
    );
  }
  /** Queues a call of a mutation. Its result is discarded. Do not pass the name of an action. */
  async call(name, args) {
    await this.recordingApp(() => []).call(name, args);
  }
  /**
   * Resolves when the server has acknowledged or rejected all writes that were queued before the
   * call. Throws a `SignedOutError` if the session ends or the queue is closed first.
   */
  async flush() {
    if (!this.app.session.loaded) await this.app.ready;
    this.requireSession();
    const { log, isCurrent } = this.requireAccount();
    await log.load();
    const { last } = log.header;
    while (log.header.finished < Math.min(last, log.header.last)) {
      if (!isCurrent() || this.app.session.expired)
        throw new SignedOutError2("expired_token", "The session ended before the writes were sent");
      await new Promise((resolve) => {
        const listener = () => (this.listeners.delete(listener), resolve());
        this.listeners.add(listener);
      });
    }
  }
  /** Removes a write from `state.rejected`. */
  async dismiss(id) {
    if (!this.app.session.loaded) await this.app.ready;
    await this.requireAccount().log.dismiss(id);
  }
  /** Deletes the user's pending and rejected writes. A write in flight may still be applied. */
  async discard() {
    if (!this.app.session.loaded) await this.app.ready;
    await this.requireAccount().log.discard();
  }
  /** Stops sending, and ends the client's live queries. The stored data remains. */
  close() {
    if (this.isClosed) return;
    this.isClosed = true;
    this.unwatch();
    for (const type of pageEvents) globalThis.removeEventListener?.(type, this.onPageEvent);
    for (const view of this.views.values()) view?.close();
    this.account?.close();
    this.app.feed = this.feed;
    this.app.session.hasQueue = false;
    this.app.queue = this.app.session.transport.onReachable = void 0;
    for (const listener of [...this.listeners]) guard(listener);
  }
  /**
   * The ID of the last write that has left the queue.
   * @internal
   */
  get finished() {
    return this.account?.log.header.finished ?? 0;
  }
  /**
   * Applies the overlay to a page that was requested when `finished` was `through`.
   * @internal
   */
  overlay(query, rows, through) {
    if (!this.account?.isCurrent()) return void 0;
    return this.account.localQuery(query).overlay({ rows, through }, true);
  }
  /**
   * Sends a read, or responds to it on the device.
   * @internal
   */
  async read(path, message, read) {
    if (!this.app.session.loaded) await this.app.ready;
    const account = this.currentAccount();
    return account ? sendRead(account, path, message, read) : this.app.send("GET", path, message);
  }
  /**
   * Returns the paths that the device needs to evaluate a query's condition.
   * @internal
   */
  pathsOf(query) {
    return compile(clausesOf(query).condition).paths;
  }
  /** Returns a client that validates and encodes requests as usual, but queues them. */
  recordingApp(effectsOf) {
    const send = async (method, path, message = {}) => {
      await this.append(method, path, message, effectsOf(path, message.body));
      return { entities: [] };
    };
    return Object.create(this.app, { send: { value: send } });
  }
  recordingCollection(query, kind, preview) {
    if (query.path.lastIndexOf("/") > 0 || query.app.url !== this.app.url)
      throw new TypeError(`${kind} requires a query of one of this application's collections`);
    const { condition } = clausesOf(query.text);
    const app = this.recordingApp((path, body) => [
      { ...effectOf(kind, path, body, condition), preview }
    ]);
    return collectionAt(app, query.path);
  }
  /** Callers must not await before this call, which determines the write's user and position. */
  async append(method, path, { query, headers, body }, effects) {
    if (/[^ -~]/.test(headers?.["If-Match"] ?? ""))
      throw new TypeError("Invalid ifMatch: must be printable ASCII");
    const idempotencyKey = randomHex();
    const write = JSON.parse(
      encodeJson({ method, path, query, headers, body, effects, idempotencyKey })
    );
    if (!this.app.session.loaded) await this.app.ready;
    this.requireSession();
    await this.requireAccount().log.append(write);
  }
  requireSession() {
    if (this.app.sessionExpired)
      throw new SignedOutError2("expired_token", "The session has ended; sign in or sign out");
  }
  requireAccount() {
    const account = this.currentAccount();
    if (!account) throw new TypeError("The offline queue is closed");
    return account;
  }
  /** Returns the account of the current user, after replacing that of the previous user. */
  currentAccount() {
    if (this.isClosed || !this.app.session.loaded) return void 0;
    const previous = this.account;
    if (previous?.owner === ownerOf(this.app)) return previous;
    previous?.close();
    previous?.log.purge().catch(previous.onStorageError);
    const account = new Account(this.app, this.options, () => this.publish(), this.renderViews);
    this.account = account;
    this.snapshot = initialState;
    for (const [subscriber, view] of [...this.views]) {
      if (!this.views.has(subscriber)) continue;
      view?.close();
      try {
        this.views.set(subscriber, new View(subscriber, account));
      } catch (error) {
        guard(() => subscriber.onError(error));
      }
      if (view?.delivered)
        subscriber.callback([...subscriber.empty], { stale: true, partial: true });
    }
    this.publish();
    return account;
  }
  watch(subscriber) {
    const { callback, onError } = subscriber;
    subscriber.callback = (rows, status) => {
      try {
        callback(rows, status);
      } catch (error) {
        guard(() => onError(error));
      }
    };
    const account = this.currentAccount();
    this.views.set(subscriber, account && new View(subscriber, account));
    return () => {
      this.views.get(subscriber)?.close();
      this.views.delete(subscriber);
    };
  }
  publish() {
    const { account, snapshot: previous } = this;
    if (!account?.isCurrent()) return;
    const { pending, rejected, loaded } = account.log;
    const connection = this.app.sessionExpired ? "expired" : account.connection;
    this.snapshot = { loading: !loaded, connection, pending, rejected, error: account.error };
    this.renderViews();
    for (const listener of [...this.listeners]) guard(listener);
    const known = new Set(previous.rejected.map(({ id }) => id));
    for (const write of previous.loading ? [] : rejected)
      if (!known.has(write.id) && account.isCurrent()) guard(() => this.options.onRejected?.(write));
  }
};
function collectionAt(app, path) {
  return app.collection(decodeURIComponent(path.slice(1)));
}
function effectOf(kind, entityPath, properties = {}, condition = "") {
  const [, collection, id] = entityPath.split("/");
  const target = decodeURIComponent(id);
  const name = kind === "upsert" && !isUuid(target) ? target : void 0;
  const uuid = fold(target);
  return { kind, path: "/" + collection, uuid, name, properties, condition, time: Date.now() };
}
export {
  OfflineQueue,
  StorageError,
  offline
};
//# sourceMappingURL=offline.js.map
