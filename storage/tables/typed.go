package tables

import "github.com/trellisdb/trellis/storage/entity"

// Keep the methods in this file few and short: every package that uses a table compiles all of
// them. A function is compiled only where it is called.

// PerApp is a [Row], a [Table] or [Groups] of which each application has its own.
type PerApp[T handle] struct{ Schema *Schema }

// In returns the records of one application.
func (p PerApp[T]) In(app entity.AppID) T { return T{p.Schema.In(app)} }

// Row is a single record of type V. Its methods are like those of [Table].
type Row[V any] struct{ Span }

// Get returns the record, or the zero value and false if it does not exist.
func (t Row[V]) Get(r Reader) (value V, found bool, err error) {
	p, err := get(t.Span, r, nil)
	if p != nil {
		value = *p.(*V)
	}
	return value, p != nil, err
}

// Put stores the record.
func (t Row[V]) Put(w Writer, value V) { put(t.Span, w, nil, &value) }

// Delete deletes the record if it exists.
func (t Row[V]) Delete(w Writer) { remove(t.Span, w, nil) }

// Key returns the stored key of the record in partition p.
func (t Row[V]) Key(p entity.Partition) []byte { return appendKey(t.Span, nil, p, nil) }

// Table is a sorted map from keys of type K to records of type V. A string key must not be empty.
// Reads return a Corrupt error for a malformed record.
type Table[K, V any] struct{ Span }

// Get returns a record, or the zero value and false if it does not exist. The caller owns the
// result.
func (t Table[K, V]) Get(r Reader, key K) (value V, found bool, err error) {
	p, err := get(t.Span, r, &key)
	if p != nil {
		value = *p.(*V)
	}
	return value, p != nil, err
}

// Has reports whether a record exists, without decoding it.
func (t Table[K, V]) Has(r Reader, key K) (bool, error) { return has(t.Span, r, &key) }

// Put stores a record.
func (t Table[K, V]) Put(w Writer, key K, value V) { put(t.Span, w, &key, &value) }

// Delete deletes a record if it exists.
func (t Table[K, V]) Delete(w Writer, key K) { remove(t.Span, w, &key) }

// Key returns the stored key of a record in partition p.
func (t Table[K, V]) Key(p entity.Partition, key K) []byte { return appendKey(t.Span, nil, p, &key) }

// Groups holds one [Table] for each value of type G.
type Groups[G, K, V any] struct{ Span }

// Of returns the table of one group.
func (g Groups[G, K, V]) Of(group G) Table[K, V] { return Table[K, V]{groupSpan(g.Span, &group)} }

// Scan calls visit for each record of t whose key is at least from, in ascending order, until visit
// returns false or an error. visit may retain its arguments.
func Scan[K, V any](r Scanner, t Table[K, V], from K, visit func(K, V) (more bool, err error)) error {
	var key K
	var value V
	return scan(t.Span, r, &from, &key, &value, func() (bool, error) { return visit(key, value) })
}

// Each calls visit for every record of t, in ascending order. visit may retain its arguments.
func Each[K, V any](r Scanner, t Table[K, V], visit func(K, V)) error {
	var key K
	var value V
	return scan(t.Span, r, nil, &key, &value, func() (bool, error) {
		visit(key, value)
		return true, nil
	})
}

// Keys returns all keys of t, in ascending order.
func Keys[K, V any](r Scanner, t Table[K, V]) (list []K, err error) {
	err = Each(r, t, func(key K, _ V) { list = append(list, key) })
	return list, err
}

// Values returns all records of t, in the order of their keys.
func Values[K, V any](r Scanner, t Table[K, V]) (list []V, err error) {
	err = Each(r, t, func(_ K, value V) { list = append(list, value) })
	return list, err
}

// Decode decodes a stored key and value of t, for callers that have their own iterator. The result
// may alias v.
func Decode[K, V any](t Table[K, V], k, v []byte) (key K, value V, err error) {
	err = t.Schema.decode(k, v, nil, &key, &value)
	return key, value, err
}

// DecodeGrouped is like [Decode], but also returns the group.
func DecodeGrouped[G, K, V any](g Groups[G, K, V], k, v []byte) (group G, key K, value V, err error) {
	err = g.Schema.decode(k, v, &group, &key, &value)
	return group, key, value, err
}
