package entity

import (
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/storage/record"
)

// Limits on bundles and secrets. Sizes are in bytes.
const (
	MaxFunctions    = 200
	MaxFunctionName = 128
	MaxCode         = 4 << 20
	MaxSourceMap    = 5 << 20
	MaxManifest     = 512 << 10 // maximum size of an encoded [Manifest]
	MaxSecrets      = 100
	MaxSecretName   = 128
	MaxSecret       = 8 << 10
	MaxSealedSecret = MaxSecret + 128 // includes the overhead of sealing
)

// FunctionKind specifies how a function is invoked.
type FunctionKind byte

// Function kinds.
const (
	FunctionQuery FunctionKind = 1 + iota
	FunctionMutation
	FunctionAction
	FunctionEndpoint
	FunctionBefore
	FunctionAfter
	FunctionMigration
)

// Allow specifies who, in addition to administrators, may call a function.
type Allow byte

// Values of [Allow].
const (
	AllowAdmins Allow = iota
	AllowAnyone
	AllowUsers
	AllowRoles
)

// Function describes one export of a bundle.
type Function struct {
	Name       string
	Kind       FunctionKind
	Allow      Allow
	Roles      []string // set only for AllowRoles
	Args       string   // JSON Schema of the arguments, or the changes of a declarative migration; may be empty
	Collection string   // canonical collection name; set only for hooks, triggers and migrations
	Cron       string   // schedule of a mutation or an action; may be empty
	Paths      []string // patterns of the paths that an endpoint serves on the application's site
}

// Manifest lists the functions of a bundle.
type Manifest struct{ Functions []Function }

// Fields encodes or decodes the manifest.
func (m *Manifest) Fields(c *record.Codec) {
	version := byte(1)
	if m.HasPaths() {
		version = 2
	}
	c.Byte(&version)
	for i := range record.List(c, &m.Functions, 7) {
		f := &m.Functions[i]
		c.Byte((*byte)(&f.Kind), (*byte)(&f.Allow))
		c.Text(&f.Name, &f.Args, &f.Collection, &f.Cron)
		c.TextList(&f.Roles)
		if version == 2 {
			c.TextList(&f.Paths)
		}
	}
	c.Check(version == 1 || (version == 2 && m.HasPaths()))
}

// HasPaths reports whether any function has paths.
func (m *Manifest) HasPaths() bool {
	return slices.ContainsFunc(m.Functions, func(f Function) bool { return len(f.Paths) > 0 })
}

// HasMigrations reports whether any function is a migration.
func (m *Manifest) HasMigrations() bool {
	return slices.ContainsFunc(m.Functions, func(f Function) bool { return f.Kind == FunctionMigration })
}

// Function returns the function with the given name, or nil if there is none.
func (m *Manifest) Function(name string) *Function {
	for i := range m.Functions {
		if m.Functions[i].Name == name {
			return &m.Functions[i]
		}
	}
	return nil
}

// Bundle is the header of an application's functions. It remains after the functions are deleted,
// so that numbers are never reused.
type Bundle struct {
	Number uint64 // increases with every replacement and deletion; 0 if there has been none
	Time   int64  // time of the last change, in Unix milliseconds
	Live   bool   // whether the application has code
	// Bindings repeats the manifest's hooks and triggers, so that writes need not read the manifest.
	Bindings []Binding
}

// Binding attaches a hook or a trigger to a collection.
type Binding struct {
	Collection string
	Kind       FunctionKind // FunctionBefore or FunctionAfter
	Function   string
}

// Fields encodes or decodes the header.
func (d *Bundle) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&d.Number)
	c.Varint(&d.Time)
	c.Bool(&d.Live)
	for i := range record.List(c, &d.Bindings, 3) {
		c.Byte((*byte)(&d.Bindings[i].Kind))
		c.Text(&d.Bindings[i].Collection, &d.Bindings[i].Function)
	}
}

// Bound returns the name of a collection's hook or trigger, or "" if it has none.
func (d *Bundle) Bound(collection string, kind FunctionKind) string {
	for i := range d.Bindings {
		if b := &d.Bindings[i]; b.Kind == kind && b.Collection == collection {
			return b.Function
		}
	}
	return ""
}

// SecretIdentity returns the owner and credential kind with which a function secret is sealed. They
// bind the ciphertext to the application and the secret's name.
func SecretIdentity(app AppID, name string) (owner ID, kind byte) {
	return HashID([]byte("function-secret"), binary.BigEndian.AppendUint32(nil, uint32(app)), []byte(name)), CredentialSecret
}
