package tables

import (
	"fmt"
	"reflect"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

// scope specifies the partitions and applications in which a table exists.
type scope byte

const (
	systemScope    scope = iota // entity.NoApp in the system partition
	partitionScope              // entity.NoApp in every partition
	registryScope               // entity.Management in the system partition
	appScope                    // every application, including entity.Management
)

func (s scope) isInSystemPartition() bool { return s == systemScope || s == registryScope }

func (s scope) includes(p entity.Partition, app entity.AppID) bool {
	switch {
	case s.isInSystemPartition() && p != entity.System:
		return false
	case s == registryScope:
		return app == entity.Management
	}
	return (s == appScope) == (app != entity.NoApp)
}

// Schema describes a declared table without type parameters. Its address identifies the table.
type Schema struct {
	prefix            string // start of every key, after the partition and the application
	name              string // name of the record type, for error messages
	scope             scope
	group, key, value reflect.Type
	// keyOf returns a pointer to the key that a value contains. It is nil for most tables.
	keyOf func(value any) any

	groupSize, keySize int // encoded sizes, in bytes; a string counts as 0
}

// declared lists the schemas by the first byte of their prefix. It is constant once the package has
// been initialized. TestTablesDoNotCollide checks that a key belongs to only one table.
var declared [256][]*Schema

// Find returns the schema of the table that a stored key belongs to, or nil if there is none.
// Tables that share a prefix differ in the length of their keys, or else the longest prefix wins.
func Find(key []byte) (found *Schema) {
	for _, s := range declared[keys.KindOf(key)] {
		if s.matches(key) && (found == nil || len(s.prefix) > len(found.prefix)) {
			found = s
		}
	}
	return found
}

func (s *Schema) matches(key []byte) bool {
	p, _ := keys.PartitionOf(key)
	app, _ := keys.AppOf(key)
	rest := key[keys.AppPrefixLen:]
	extra := len(rest) - len(s.prefix) - s.groupSize - s.keySize
	fits := extra == 0
	if s.key.Kind() == reflect.String { // Outside a group, the empty string is left to another table.
		fits = extra > 0 || (fits && s.groupSize > 0)
	}
	return fits && s.scope.includes(p, app) && string(rest[:len(s.prefix)]) == s.prefix
}

// In returns the span of a [PerApp] table in one application.
func (s *Schema) In(app entity.AppID) Span { return Span{Schema: s, app: app} }

// Entry is a decoded record of any table. Its fields point to values of the declared types.
type Entry struct{ Group, Key, Value any }

// Decode decodes a stored record of the table. It returns a Corrupt error if the record is
// malformed. The result may alias value.
func (s *Schema) Decode(key, value []byte) (Entry, error) {
	e := Entry{reflect.New(s.group).Interface(), reflect.New(s.key).Interface(), reflect.New(s.value).Interface()}
	return e, s.decode(key, value, e.Group, e.Key, e.Value)
}

// handle is the constraint that [Row], [Table] and [Groups] satisfy.
type handle interface{ ~struct{ Span } }

// row declares a single record of type V.
func row[V any](prefix, name string) Row[V] {
	return Row[V]{declare(prefix, name, new(struct{}), new(struct{}), new(V))}
}

// table declares a table. See keyFields and valueFields for the supported types.
func table[K, V any](prefix, name string) Table[K, V] {
	return Table[K, V]{declare(prefix, name, new(struct{}), new(K), new(V))}
}

// keyedTable declares a table whose values contain their keys. Reads report a mismatch as
// corruption.
func keyedTable[K, V any](prefix, name string, keyOf func(*V) K) Table[K, V] {
	t := table[K, V](prefix, name)
	t.Schema.keyOf = func(value any) any { return new(keyOf(value.(*V))) }
	return t
}

// groups declares one table for each value of type G.
func groups[G, K, V any](prefix, name string) Groups[G, K, V] {
	return Groups[G, K, V]{declare(prefix, name, new(G), new(K), new(V))}
}

// system places a declaration in the metadata of the system partition.
func system[T handle](t T) T { return T{place(struct{ Span }(t).Span, systemScope)} }

// perPartition places a declaration in the metadata of every partition.
func perPartition[T handle](t T) T { return T{place(struct{ Span }(t).Span, partitionScope)} }

// registry places a declaration in the management application.
func registry[T handle](t T) T { return T{place(struct{ Span }(t).Span, registryScope)} }

// perApp places a declaration in every application.
func perApp[T handle](t T) PerApp[T] {
	return PerApp[T]{place(struct{ Span }(t).Span, appScope).Schema}
}

func place(s Span, in scope) Span {
	s.Schema.scope = in
	if in == registryScope {
		s.app = entity.Management
	}
	return s
}

// declare registers a schema. The last three arguments point to zero values of its types.
func declare(prefix, name string, group, key, value any) Span {
	s := &Schema{
		prefix: prefix, name: name, groupSize: encodedSize(group), keySize: encodedSize(key),
		group: reflect.TypeOf(group).Elem(), key: reflect.TypeOf(key).Elem(), value: reflect.TypeOf(value).Elem(),
	}
	if s.groupSize > maxGroupSize || s.group.Kind() == reflect.String {
		panic(fmt.Sprintf("tables: group of table %q must have a fixed size of at most %d bytes", name, maxGroupSize))
	}
	declared[prefix[0]] = append(declared[prefix[0]], s)
	return Span{Schema: s}
}

func encodedSize(key any) int {
	c := record.Writer(nil)
	keyFields(&c, key)
	return len(c.Written())
}
