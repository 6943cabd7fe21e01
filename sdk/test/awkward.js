// Collection names, properties and schemas that are hard for code generators.

const text = { type: 'string' }
const address = { type: 'object', properties: { city: text }, required: ['city'] }
const draft7 = 'http://json-schema.org/draft-07/schema#'

export const collectionNames = [
  ...['classes', 'functions', 'constructors', '__proto__s', '2fa-codes', '1s'], // not identifiers
  ...['line-items', 'line_items', 'line.items', 'lineitems', 'line items', 'line_20items'], // collide
  ...['records', 'dates', 'arrays', 'objects', 'promises', 'collections', '-entities'], // type names
  ...['cafés', '注文', '顧客', '📦', "o'briens", 'a"b*s', '$refs', '100%', 'x'.repeat(200)],
]

export const properties = JSON.parse(String.raw`{
  "class": 1, "constructor": "a", "toString": 2, "__proto__": {"a": 1}, "1st": true, "a-b": 1, "a_b": "x",
  "a b": [], "größe": {}, "名前": "x", "it's": 1, "a\"b\\c": 1, "*/": 1, "a/b~c": [1, "a", null, {"b": []}],
  "line\u2028break": 1, "$ref": "#/nowhere", "$id": "x", "properties": {"type": 1, "$ref": "y"},
  "discriminator": {"propertyName": "x"}, "vat %": {"%": 1}, "a#/b": 1, "enum": [1], "default": null, "nested": {"": 1, "new": 2}
}`)

/** Each schema has an entity that conforms to it. In all of them, `to.city` is a string. */
export const schemas = {
  orders: { schema: { properties: { to: { $ref: '#/$defs/address' } }, $defs: { address } } },
  threads: {
    schema: {
      type: 'object',
      properties: {
        to: address,
        replies: { type: 'array', items: { $ref: '#' } },
        parent: { anyOf: [{ $ref: '#' }, { type: 'null' }] },
      },
    },
    entity: { replies: [{ replies: [{ parent: null }] }] },
  },
  // The root is a reference to a closed object, and other references point into its properties.
  invoices: {
    schema: {
      $schema: draft7,
      $ref: '#/definitions/Invoice',
      definitions: {
        Invoice: {
          type: 'object',
          properties: {
            from: { ...address, additionalProperties: false },
            to: { $ref: '#/definitions/Invoice/properties/from', type: 'number' },
            pair: { type: 'array', items: [text, { type: 'number' }], additionalItems: false },
            note: { type: ['string', 'null'] },
            tags: { type: 'object', additionalProperties: { type: 'number' } },
          },
          required: ['to', 'note'],
          dependencies: { from: ['to'], pair: { required: ['tags'] } },
          additionalProperties: false,
        },
      },
    },
    entity: { pair: ['a', 1], tags: { a: 1 } },
  },
  // Optional values are unions with null, and unions have a discriminator.
  pets: {
    schema: {
      title: 'Pet',
      type: 'object',
      properties: {
        to: { anyOf: [{ $ref: '#/$defs/Address' }, { type: 'null' }], default: null },
        size: { allOf: [{ $ref: '#/$defs/Size' }], default: 's', description: 'a */ b' },
        animal: {
          oneOf: [{ $ref: '#/$defs/Cat' }, { $ref: '#/$defs/Page%5BDog%5D' }],
          discriminator: { propertyName: 'kind', mapping: { cat: '#/$defs/Cat' } },
        },
        point: { type: 'array', prefixItems: [text, text], minItems: 2, maxItems: 2 },
        extra: { type: 'object' },
      },
      $defs: {
        Address: address,
        Size: { type: 'string', enum: ['s', 'l', 3] },
        Cat: { properties: { kind: { const: 'cat' } }, required: ['kind'] },
        'Page[Dog]': { properties: { kind: { const: 'dog' } }, required: ['kind'] },
        Unused: { properties: { next: { $ref: '#/$defs/Unused' }, root: { $ref: '#' } } },
      },
    },
    entity: { size: 'l', animal: { kind: 'dog' }, point: ['a', 'b'], extra: { a: 1 } },
  },
  // Types are identified by relative IDs.
  parcels: {
    schema: {
      $id: 'Parcel',
      type: 'object',
      properties: {
        from: { $id: 'Address', ...address },
        to: { $ref: 'Address' },
        counts: { type: 'object', patternProperties: { '^(.*)$': { type: 'number' } } },
      },
    },
  },
  letters: {
    schema: {
      $id: 'https://example.org/letter.json',
      properties: { to: { $ref: 'parts/address.json' }, stamp: { $ref: '#stamp' } },
      $defs: {
        city: { $anchor: 'stamp', type: 'number' },
        address: {
          $id: 'parts/address.json',
          type: 'object',
          properties: { city: { $ref: '#/$defs/city' } },
          required: ['city'],
          $defs: { city: text },
        },
      },
    },
    entity: { stamp: 1 },
  },
  crates: {
    schema: {
      $schema: 'http://json-schema.org/draft-04/schema#',
      properties: {
        to: { $ref: '#place' },
        weight: { type: 'number', minimum: 0, exclusiveMinimum: true, nullable: true },
      },
      definitions: { 'a/b~c': { id: '#place', ...address } },
    },
  },
  shipments: {
    schema: {
      allOf: [{ $ref: '#/$defs/base' }, { required: ['to'] }],
      oneOf: [
        { properties: { by: { const: 'air' }, flight: text }, required: ['by', 'flight'] },
        { properties: { by: { const: 'sea' } }, required: ['by'] },
      ],
      unevaluatedProperties: false,
      $defs: { base: { properties: { to: address, created: text } } },
    },
    entity: { by: 'sea' },
  },
  oddities: {
    schema: {
      type: 'object',
      additionalProperties: text,
      properties: {
        to: { $ref: '#/$defs/a~1b', required: ['zip'], properties: { zip: true } },
        anything: true,
        nothing: false,
        alias: { $ref: '#/$defs/yes' },
        list: { type: 'array' },
        mixed: { anyOf: [true, false, { type: 'array', items: false }] },
        value: { enum: [{ a: 1 }, [1], null, -1.5, 'a\n"b'] },
        link: { const: { $ref: '#/x' }, default: { $ref: '#/y' }, examples: [{ $ref: 'z.json' }] },
        $ref: text,
        choice: { type: ['object', 'string'], enum: ['a', { b: 1 }] },
        mistyped: { type: 'string', const: 1, items: text, properties: { a: text } },
        '% off': { type: 'array', items: { properties: { '5%': text } } },
        'a b': { type: ['object', 'array', 'null'], required: ['c'] },
      },
      $defs: { 'a/b': address, yes: true },
    },
    defaults: { link: { $ref: '#/x' }, 'tax%': 'low' },
    entity: { to: { city: 'Oslo', zip: 1 } },
  },
}
