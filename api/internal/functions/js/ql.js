// Generated from api/client/src/ql.ts by `make client`. Do not edit.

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
var comparison = /(?<![\p{L}\p{Nd}_.-])([\p{L}_][\p{L}\p{Nd}_.-]*)(?:\s*([<>!]?=|[<>])|\s+(eq|[lg]te?|(?:not\s+)?in))\s*$/iu;
var uuidOrValue = (value) => typeof value?.uuid === "string" ? value.uuid : value;
function appendValue(text, value) {
  if (value instanceof Ql)
    return /^select\s/i.test(value.text) && /\sin\s*$/i.test(text) ? value.appendTo(text + "(") + ")" : value.appendTo(text);
  value = Array.isArray(value) ? value.map(uuidOrValue) : uuidOrValue(value);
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
  if (hasStar || !operator || /^"?(created|modified)"?$/i.test(name)) return text + literal(value);
  const forms = [value].flat().flatMap((v) => v instanceof Date ? [v, v.toJSON()] : [v]);
  if (Array.isArray(value)) return text + literal(forms);
  if (operator.endsWith("in")) throw new TypeError('The operator "in" requires an array');
  const [number, string] = forms.map(literal);
  if (isEquality) {
    const either = `(${name} = ${number} or ${name} = ${string})`;
    return before + (operator === "=" ? either : `(not ${either})`);
  }
  const bound = string.replace("'+", "':") + (/^[>g]/.test(operator) ? ` and ${name} < ':'` : "");
  return `${before}(${name} ${operator} ${number} or ${name} ${operator} ${bound})`;
}
var withoutQuoted = (text) => text.replace(/'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"/gs, (quoted) => "_".repeat(quoted.length));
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
export {
  ql
};
